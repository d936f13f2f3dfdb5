//! Recovers offline partitions, which have no live in-sync replica. Such a partition can continue from the data
//! directory of an in-sync replica that has restarted. It can also continue from an *eligible* replica (a former
//! in-sync replica), if that provably loses nothing. Once data loss is accepted, it continues from the best remaining
//! replica.
//!
//! **Why an eligible replica loses nothing.** Let X be a replica that was removed from the in-sync set
//! (`Assignment::eligible`) while P continued as primary. X has every write that was acknowledged before its
//! removal. Each later write needed `replicas_needed` replicas, more than were left in sync, so a learner has it
//! too. That learner is still listed, because removing a learner also removes X from `eligible`. Recovery makes all
//! listed learners promise the next epoch, so P can acknowledge nothing more. They also let their leases to P
//! expire, so P can serve no more reads (P needs the leases of all of them, see `Primary::leased`).
//!
//! A learner that attached at `after` and whose last record is `last` has all records in between. Every
//! acknowledged write is at or before the `last` of some learner, because P never attaches a learner before its
//! commit position, and waits for at least one learner. X's log is valid up to `shared_until`, so X alone is enough
//! if no `last` is beyond that. Otherwise X is extended with the records of a learner that attached no later than
//! the end of X's valid log. That step is repeated from the new end until no `last` is beyond it.
//!
//! **A complete learner** can take the place of X only if its log is known to reach as far as X's valid log. While X was
//! in sync, P could acknowledge writes without that learner, for example after their link had broken.
//!
//! **Returning with a data directory.** The directory of an in-sync replica has every acknowledged write, because
//! no write was acknowledged without that replica. A power cut may have lost its last seconds, though. Recovery
//! therefore waits for the other in-sync replicas, and continues from the longest log.

use super::draft::Draft;
use super::message::{Held, Order, Taken};
use super::observed::Observed;
use super::resender::{Resender, Unanswered};
use super::{ControllerConfig, ControllerOutput};
use ringdove_core::ids::{Epoch, Level, NodeId, PartitionId, Sequence};
use ringdove_core::mutants::Mutant;
use ringdove_core::table::{Assignment, EligibleReplica, Table, TableChange};
use ringdove_core::time::Now;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// An offline partition is logged as an error after this time. After a restart of all nodes, every partition is briefly
/// offline.
const OFFLINE_US: u64 = 5_000_000;

/// The offline partitions that are being recovered, with the members' reports of the data that they hold.
#[derive(Debug, Default)]
pub(super) struct OfflineRecovery {
    asked: BTreeMap<PartitionId, RecoveryRound>,
    resender: Resender,
}

#[derive(Debug)]
struct RecoveryRound {
    /// The dead primary's epoch.
    epoch: Epoch,
    since_us: u64,
    /// True if data loss was accepted, so that the best remaining replica is used even if it is incomplete.
    accepted: bool,
    answers: BTreeMap<NodeId, Held>,
    /// The orders to extend a replica with a learner's records, and whether each is done.
    merges: Vec<Merge>,
    /// True once it was found, and logged, that no remaining replica is certain to be complete.
    is_stuck: bool,
    /// Whether it was logged that the partition is offline.
    is_logged: bool,
}

#[derive(Clone, Copy, Debug)]
struct Merge {
    from: NodeId,
    to: NodeId,
    sent_us: Option<u64>,
    done: bool,
}

/// What to do with a partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Verdict {
    /// Wait for more answers, or for a node to return.
    Wait,
    /// Recover from this node, which has the best replica.
    Recover(NodeId),
    /// `to` is complete once it has applied the records of `from`.
    Merge { from: NodeId, to: NodeId },
    /// No replica is certain to be complete or, if the loss was accepted, no replica exists.
    Nothing,
}

impl RecoveryRound {
    fn new(epoch: Epoch, since_us: u64, accepted: bool) -> RecoveryRound {
        RecoveryRound {
            epoch,
            since_us,
            accepted,
            answers: BTreeMap::new(),
            merges: Vec::new(),
            is_stuck: false,
            is_logged: false,
        }
    }

    /// The members that may hold data of the partition, and must be asked to report what they hold.
    fn concerned(&self, table: &Table, assignment: &Assignment, observed: &Observed) -> Vec<NodeId> {
        if self.accepted {
            return table.members.keys().copied().filter(|&node| table.is_live(node)).collect();
        }
        let back: Vec<NodeId> = returned(table, assignment, observed).collect();
        if !back.is_empty() {
            return back;
        }
        let eligible = assignment.eligible.iter().map(|eligible| eligible.node);
        let processes = eligible.chain(assignment.learners.iter().copied());
        let nodes: BTreeSet<NodeId> =
            processes.filter_map(|process| holder(table, observed, process)).collect();
        nodes.into_iter().collect()
    }

    /// Compares the nodes that have restarted with in-sync replicas. Returns the nodes with the longest log, and
    /// the last sequence number of that log. Returns `None` if no such node has restarted, or while recovery waits
    /// for other in-sync replicas.
    fn longest_returned_logs(
        &self,
        now: Now,
        config: &ControllerConfig,
        table: &Table,
        assignment: &Assignment,
        observed: &Observed,
    ) -> Option<(Vec<NodeId>, Sequence)> {
        let replica_of =
            |node: &NodeId| self.answers.get(node)?.replica.filter(|(epoch, _)| *epoch >= assignment.origin);
        let back: BTreeSet<NodeId> = returned(table, assignment, observed).collect();
        let is_known = |process: &NodeId| match observed.returns().get(process) {
            Some(node) => self.answers.contains_key(node),
            None => observed.is_lost(now, *process),
        };
        let is_complete = assignment.isr.iter().all(is_known);
        let is_whole = |node: &NodeId| replica_of(node).is_some() && !observed.is_shortened(*node);
        let patience_ms =
            if back.iter().any(is_whole) { config.return_ms } else { config.shortened_return_ms };
        if !is_complete && now.mono_us < self.since_us + patience_ms * 1_000 {
            return None;
        }
        let best = back.iter().filter_map(replica_of).max()?;
        Some((back.into_iter().filter(|node| replica_of(node) == Some(best)).collect(), best.1))
    }

    /// Whether all in-sync replicas ended before they learned of the partition's assignment, so that nothing was
    /// written to it.
    fn has_never_begun(&self, assignment: &Assignment, observed: &Observed) -> bool {
        let knew_nothing = |process: &NodeId| {
            let node = observed.returns().get(process).filter(|&&node| !observed.is_shortened(node));
            node.and_then(|node| self.answers.get(node)).is_some_and(|held| held.replica.is_none())
        };
        assignment.epoch == assignment.origin && assignment.isr.iter().all(knew_nothing)
    }

    fn verdict(
        &self,
        now: Now,
        config: &ControllerConfig,
        table: &Table,
        assignment: &Assignment,
        observed: &Observed,
    ) -> Verdict {
        let has_lasted = |ms: u64| now.mono_us >= self.since_us + ms * 1_000;
        let before_timeout = !has_lasted(config.seal_timeout_ms);
        let concerned = self.concerned(table, assignment, observed);
        let complete = concerned.iter().all(|node| self.answers.contains_key(node));
        if self.accepted {
            let best = self
                .answers
                .iter()
                .filter(|(node, _)| table.is_live(**node))
                .filter_map(|(&node, held)| held.replica.map(|replica| (held.current, replica, node)))
                .max();
            return match best {
                _ if !complete && before_timeout => Verdict::Wait,
                Some((_, _, node)) => Verdict::Recover(node),
                None => Verdict::Nothing,
            };
        }
        // A replica that may lack its last writes only counts after a delay, because a better one may still return.
        let counts = |node| !observed.is_shortened(node) || has_lasted(config.shortened_return_ms);
        // Every listed learner must have promised the next epoch, or its process must have ended. Otherwise the old
        // primary might still get writes acknowledged by that learner.
        let taken_by = |&learner: &NodeId| match holder(table, observed, learner) {
            // A learner that has not restarted has its records in memory, so the state of its directory doesn't
            // matter.
            Some(node) => self
                .answers
                .get(&node)
                .filter(|_| node == learner || counts(node))
                .map(|held| (node, held.taken)),
            None => observed.is_lost(now, learner).then_some((learner, Taken::Lost)),
        };
        let Some(taken) = assignment.learners.iter().map(taken_by).collect::<Option<Vec<_>>>() else {
            return Verdict::Wait;
        };
        if !complete && before_timeout {
            return Verdict::Wait;
        }
        if taken.iter().any(|(_, taken)| *taken == Taken::Lost) {
            return Verdict::Nothing;
        }
        let records = |taken: &Taken| match *taken {
            Taken::Records { after, last } => Some((after, last)),
            Taken::Nothing | Taken::Lost => None,
        };
        let reach = taken.iter().filter_map(|(_, taken)| records(taken)).map(|(_, last)| last).max();
        let eligible = assignment.eligible.iter().filter_map(|eligible| {
            let node = holder(table, observed, eligible.node).filter(|&node| counts(node))?;
            let (epoch, last) = self.answers.get(&node)?.replica?;
            // A primary that returns with its data directory commits its whole log at once, including final records
            // that the absent replicas may never have received. The recovered log must therefore extend at least to
            // `shared_until`.
            let has_store = node != eligible.node || table.has_store(node);
            let needed = Some(eligible.shared_until).filter(|&until| has_store && until != Sequence::MAX);
            (epoch >= assignment.origin).then_some((last.min(eligible.shared_until), node, needed))
        });
        let mut replicas: Vec<(Sequence, NodeId, Option<Sequence>)> = eligible.collect();
        // A learner whose replica was already complete can also become the primary. It may have been detached while an
        // eligible replica was still in sync, so it must reach the end of such a replica's valid log.
        let reported = replicas.iter().map(|&(clean, _, needed)| needed.unwrap_or(clean));
        let needed: Option<Sequence> =
            assignment.eligible.iter().map(|eligible| eligible.shared_until).chain(reported).min();
        replicas.extend(taken.iter().filter_map(|&(node, _)| {
            let held = self.answers.get(&node).filter(|held| held.current)?;
            held.replica.map(|(_, last)| (last, node, needed))
        }));
        replicas.sort_unstable();
        for &(clean, node, needed) in replicas.iter().rev() {
            let mut reached = clean;
            loop {
                if reach.max(needed).is_none_or(|reach| reach <= reached) {
                    return Verdict::Recover(node);
                }
                let further =
                    taken.iter().filter_map(|&(learner, ref taken)| Some((records(taken)?, learner)));
                let further = further.filter(|&((after, last), _)| after <= reached && last > reached);
                let Some(((_, last), from)) = further.max_by_key(|&((_, last), _)| last) else { break };
                if !self.merges.iter().any(|merge| merge.done && (merge.from, merge.to) == (from, node)) {
                    return Verdict::Merge { from, to: node };
                }
                reached = last;
            }
        }
        // A member that is down may come back with a better replica.
        let is_back = |eligible: &EligibleReplica| holder(table, observed, eligible.node).is_some_and(counts);
        if assignment.eligible.iter().all(is_back) { Verdict::Nothing } else { Verdict::Wait }
    }
}

/// The live nodes that have returned with the data directories of in-sync replicas.
fn returned<'a>(
    table: &'a Table,
    assignment: &'a Assignment,
    observed: &'a Observed,
) -> impl Iterator<Item = NodeId> + 'a {
    let nodes = assignment.isr.iter().filter_map(|process| observed.returns().get(process).copied());
    nodes.filter(|&node| table.is_live(node))
}

/// The live node that has the replicas of `process`: the process itself, or the node that has returned with its data
/// directory.
fn holder(table: &Table, observed: &Observed, process: NodeId) -> Option<NodeId> {
    let node = if table.is_live(process) { process } else { *observed.returns().get(&process)? };
    table.is_live(node).then_some(node)
}

impl OfflineRecovery {
    /// Accepts the loss without an operator where waiting can't help: the partition can't be recovered without loss,
    /// and all its in-sync replicas were in processes that are `gone` for good.
    pub(super) fn accept_permanent_losses(&mut self, now: Now, table: &Table, gone: impl Fn(NodeId) -> bool) {
        let is_unrecoverable = |id: PartitionId, assignment: &Assignment| {
            let eligible = || assignment.eligible.iter().map(|eligible| eligible.node);
            table.is_dead(id)
                && assignment.isr.iter().all(|&node| gone(node))
                && eligible().all(|node| gone(node) || table.is_live(node))
                && (eligible().all(&gone) || self.asked.get(&id).is_some_and(|asked| asked.is_stuck))
                && self.asked.get(&id).is_some_and(|asked| !asked.accepted)
        };
        let partitions = table.partition_ids().zip(&table.partitions);
        let lost: BTreeSet<PartitionId> = partitions
            .filter(|(id, assignment)| is_unrecoverable(*id, assignment))
            .map(|(id, _)| id)
            .collect();
        if !lost.is_empty() {
            tracing::error!(
                partitions = lost.len(),
                "data loss: every process with a complete replica of these partitions was restarted; they continue from \
                 the best remaining replica, or start empty"
            );
            self.accept(now, table, |id| lost.contains(&id));
        }
    }

    /// Accepts data loss for the `chosen` partitions that are offline now. They continue from the best remaining
    /// replica.
    pub(super) fn accept(&mut self, now: Now, table: &Table, chosen: impl Fn(PartitionId) -> bool) {
        for partition in table.partition_ids().filter(|&id| table.is_dead(id) && chosen(id)) {
            let Some(assignment) = table.assignment(partition) else { continue };
            let asked = self
                .asked
                .entry(partition)
                .or_insert_with(|| RecoveryRound::new(assignment.epoch, now.mono_us, true));
            if !asked.accepted || asked.epoch != assignment.epoch {
                *asked = RecoveryRound::new(assignment.epoch, now.mono_us, true);
            }
        }
        self.resender.restart();
    }

    /// Starts and ends recoveries according to `table`, and sends the orders that are due.
    pub(super) fn follow(
        &mut self,
        now: Now,
        config: &ControllerConfig,
        table: &Table,
        observed: &Observed,
        outputs: &mut VecDeque<ControllerOutput>,
    ) {
        let now_us = now.mono_us;
        let mut orders = Unanswered::new();
        let (mut died, mut stuck, mut revived) = (Vec::new(), Vec::new(), 0);
        for (partition, assignment) in table.partition_ids().zip(&table.partitions) {
            if !table.is_dead(partition) {
                revived += usize::from(self.asked.remove(&partition).is_some());
                continue;
            }
            let epoch = assignment.epoch;
            let asked = self.asked.entry(partition).or_insert_with(|| {
                tracing::debug!(%partition, %epoch, eligible = ?assignment.eligible, "partition offline");
                RecoveryRound::new(epoch, now_us, false)
            });
            if asked.epoch != epoch {
                *asked = RecoveryRound::new(epoch, now_us, false);
            }
            if now_us >= asked.since_us + OFFLINE_US && !std::mem::replace(&mut asked.is_logged, true) {
                died.push(partition);
            }
            let away: Vec<NodeId> =
                asked.answers.keys().copied().filter(|&node| !table.is_live(node)).collect();
            for node in away {
                asked.answers.remove(&node);
            }
            let has_returned = returned(table, assignment, observed).next().is_some();
            if !asked.accepted && assignment.eligible.is_empty() && !has_returned {
                continue;
            }
            for node in asked.concerned(table, assignment, observed) {
                if !asked.answers.contains_key(&node) {
                    orders.entry((node, assignment.primary)).or_default().push((partition, epoch.next()));
                }
            }
            if has_returned && !asked.accepted {
                continue;
            }
            match asked.verdict(now, config, table, assignment, observed) {
                Verdict::Merge { from, to } => {
                    let known = asked.merges.iter().position(|merge| (merge.from, merge.to) == (from, to));
                    let index = known.unwrap_or_else(|| {
                        asked.merges.push(Merge { from, to, sent_us: None, done: false });
                        asked.merges.len() - 1
                    });
                    let merge = &mut asked.merges[index];
                    let due = merge.sent_us.is_none_or(|sent| now_us >= sent + config.resend_ms * 1_000);
                    if due {
                        merge.sent_us = Some(now_us);
                        let order = Order::Merge { partition, epoch: epoch.next(), to };
                        outputs.push_back(ControllerOutput::Send { to: from, order });
                    }
                }
                Verdict::Nothing if !std::mem::replace(&mut asked.is_stuck, true) => {
                    tracing::debug!(%partition, answers = ?asked.answers, "partition stays offline");
                    stuck.push(partition);
                }
                Verdict::Nothing | Verdict::Wait | Verdict::Recover(_) => {}
            }
        }
        if let [first, ..] = died[..] {
            tracing::error!(
                partitions = died.len(),
                %first,
                "partitions offline: no node with a complete replica is up; if none returns, see \
                 `ringdove accept-loss --help`"
            );
        }
        if let [first, ..] = stuck[..] {
            tracing::error!(
                partitions = stuck.len(),
                %first,
                answers = ?self.asked[&first].answers,
                "partitions stay offline: no remaining replica is certain to be complete; reconnect a node that held one, \
                 or see `ringdove accept-loss --help`"
            );
        }
        if revived > 0 {
            tracing::info!(partitions = revived, "partitions online again");
        }
        let order = |deposed, partitions| Order::SealEligible { deposed, partitions };
        self.resender.send(now, config, orders, order, outputs);
    }

    /// Records a member's answer to `Order::SealEligible`.
    pub(super) fn held(&mut self, from: NodeId, held: &[Held]) {
        for held in held {
            if let Some(asked) = self.asked.get_mut(&held.partition)
                && held.epoch == asked.epoch.next()
            {
                tracing::debug!(%from, ?held, "member reported its data of an offline partition");
                asked.answers.insert(from, *held);
            }
        }
    }

    /// Records that `to` has applied the writes that the learner `from` has sent to it.
    pub(super) fn merged(&mut self, to: NodeId, from: NodeId, partition: PartitionId, epoch: Epoch) {
        if let Some(asked) = self.asked.get_mut(&partition)
            && epoch == asked.epoch.next()
            && let Some(merge) = asked.merges.iter_mut().find(|merge| (merge.from, merge.to) == (from, to))
        {
            tracing::debug!(%partition, %from, %to, "eligible replica applied the learner's records");
            merge.done = true;
        }
    }

    /// Adds changes to `draft` for the partitions that can be recovered. Returns the partitions that must start empty,
    /// because they never had data, or because their loss was accepted and no replica exists.
    pub(super) fn conclude(
        &self,
        now: Now,
        config: &ControllerConfig,
        observed: &Observed,
        draft: &mut Draft,
    ) -> Vec<(PartitionId, Epoch)> {
        let mut lost = Vec::new();
        let (mut returned, mut recovered) = (0, 0);
        for (&partition, asked) in &self.asked {
            let Some(assignment) = draft.table.assignment(partition) else { continue };
            let epoch = asked.epoch;
            if assignment.epoch != epoch || !draft.table.is_dead(partition) {
                continue;
            }
            if !asked.accepted
                && let Some((isr, last)) =
                    asked.longest_returned_logs(now, config, &draft.table, assignment, observed)
                && let [primary, ..] = *isr
            {
                let is_absent = |process: &NodeId| match observed.returns().get(process) {
                    Some(node) => !isr.contains(node),
                    None => !observed.is_lost(now, *process) && !config.mutation.is(Mutant::ForgetAbsent),
                };
                let absent: Vec<NodeId> = assignment.isr.iter().copied().filter(is_absent).collect();
                returned += usize::from(draft.push(match draft.table.level {
                    Level::FIRST => TableChange::Recover { partition, epoch, primary, accepted: true },
                    Level(3) => TableChange::Return { partition, epoch, isr },
                    _ => TableChange::Resume { partition, epoch, isr, last, absent },
                }));
                continue;
            }
            if !asked.accepted && asked.has_never_begun(assignment, observed) {
                lost.push((partition, epoch));
                continue;
            }
            if !asked.accepted && assignment.eligible.is_empty() {
                continue;
            }
            let accepted = asked.accepted;
            let primary = match asked.verdict(now, config, &draft.table, assignment, observed) {
                Verdict::Recover(node) => node,
                Verdict::Nothing if accepted => {
                    lost.push((partition, epoch));
                    continue;
                }
                Verdict::Nothing | Verdict::Wait | Verdict::Merge { .. } => continue,
            };
            let is_listed = assignment.eligible.iter().any(|eligible| eligible.node == primary)
                || assignment.learners.contains(&primary);
            let change = match accepted || is_listed || draft.table.level < Level(3) {
                true => TableChange::Recover { partition, epoch, primary, accepted: accepted || !is_listed },
                // The node has restarted, and the partition still lists its old node id. A lossless `Recover` for the
                // new id would not apply.
                false => TableChange::Return { partition, epoch, isr: vec![primary] },
            };
            if draft.push(change) {
                tracing::debug!(%partition, %primary, accepted, "recovering an offline partition");
                recovered += 1;
            }
        }
        if recovered > 0 {
            tracing::warn!(partitions = recovered, "recovering offline partitions from remaining replicas");
        }
        if returned > 0 {
            tracing::info!(partitions = returned, "nodes have returned with the data of offline partitions");
        }
        lost
    }

    /// The deadlines for resending orders and for receiving answers.
    pub(super) fn alarms_us(&self, config: &ControllerConfig) -> impl Iterator<Item = u64> {
        let resend_us = config.resend_ms * 1_000;
        let timeout_us = config.seal_timeout_ms * 1_000;
        let (return_us, shortened_us) = (config.return_ms * 1_000, config.shortened_return_ms * 1_000);
        let merges = self.asked.values().flat_map(|asked| &asked.merges).filter(|merge| !merge.done);
        let merges = merges.filter_map(|merge| merge.sent_us).map(move |sent_us| sent_us + resend_us);
        self.resender
            .alarms_us(config)
            .chain(merges)
            .chain(self.asked.values().map(move |asked| asked.since_us + timeout_us))
            .chain(self.asked.values().map(|asked| asked.since_us + OFFLINE_US))
            .chain(self.asked.values().map(move |asked| asked.since_us + return_us))
            .chain(self.asked.values().map(move |asked| asked.since_us + shortened_us))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controller::tests::cluster::{member, settings};
    use ringdove_core::ids::{Incarnation, TableVersion};
    use ringdove_core::table::MemberStatus;

    const P: PartitionId = PartitionId(0);
    const X: NodeId = NodeId(2);
    const L: NodeId = NodeId(3);
    const M: NodeId = NodeId(4);

    /// Node 1 is dead, 2 is the eligible replica, the others are learners.
    fn verdict(shared_until: u64, learners: &[NodeId], answers: &[(NodeId, Option<u64>, Taken)]) -> Verdict {
        let mut table = Table::new(Incarnation(1), settings(1, 2));
        for id in 1..=4 {
            table.apply(&[TableChange::PutMember(member(id))]);
        }
        table.apply(&[TableChange::SetStatus(NodeId(1), MemberStatus::Down)]);
        let assignment = Assignment {
            epoch: Epoch(5),
            origin: Epoch(1),
            primary: NodeId(1),
            isr: vec![NodeId(1)],
            learners: learners.to_vec(),
            since: learners.iter().map(|&node| (node, TableVersion(1))).collect(),
            eligible: vec![EligibleReplica { node: X, shared_until: Sequence(shared_until) }],
        };
        let mut asked = RecoveryRound::new(Epoch(5), 0, false);
        for &(node, last, taken) in answers {
            let replica = last.map(|last| (Epoch(5), Sequence(last)));
            let held = Held {
                partition: P,
                epoch: Epoch(6),
                replica,
                current: node != X && replica.is_some(),
                taken,
            };
            asked.answers.insert(node, held);
        }
        let config = ControllerConfig::new(NodeId(1));
        let now = Now { mono_us: config.seal_timeout_ms * 1_000, ..Now::default() };
        asked.verdict(now, &config, &table, &assignment, &Observed::default())
    }

    fn took(after: u64, last: u64) -> Taken {
        Taken::Records { after: Sequence(after), last: Sequence(last) }
    }

    fn merge(from: NodeId) -> Verdict {
        Verdict::Merge { from, to: X }
    }

    #[test]
    fn every_learner_has_to_promise_first() {
        let x = (X, Some(10), Taken::Nothing);
        assert_eq!(verdict(u64::MAX, &[L, M], &[x, (L, None, Taken::Nothing)]), Verdict::Wait);
        assert_eq!(verdict(u64::MAX, &[L], &[(L, None, Taken::Nothing)]), Verdict::Nothing, "no copy");
    }

    #[test]
    fn an_up_to_date_eligible_replica_is_recovered() {
        let x = (X, Some(10), Taken::Nothing);
        assert_eq!(verdict(u64::MAX, &[L], &[x, (L, None, Taken::Nothing)]), Verdict::Recover(X));
        assert_eq!(verdict(u64::MAX, &[L], &[x, (L, None, took(8, 10))]), Verdict::Recover(X));
    }

    #[test]
    fn the_delta_of_a_learner_is_merged() {
        let x = (X, Some(10), Taken::Nothing);
        assert_eq!(verdict(u64::MAX, &[L], &[x, (L, None, took(10, 15))]), merge(L));
        let both = [x, (L, None, took(9, 12)), (M, None, took(10, 15))];
        assert_eq!(verdict(u64::MAX, &[L, M], &both), merge(M), "the furthest has all of it");
        assert_eq!(verdict(9, &[L], &[x, (L, None, took(9, 9))]), Verdict::Recover(X));
        assert_eq!(verdict(9, &[L], &[x, (L, None, took(9, 10))]), merge(L), "its own 10 is another");
    }

    #[test]
    fn a_gap_is_a_loss() {
        let x = (X, Some(10), Taken::Nothing);
        assert_eq!(verdict(u64::MAX, &[L], &[x, (L, None, took(11, 15))]), Verdict::Nothing);
        assert_eq!(verdict(8, &[L], &[x, (L, None, took(9, 15))]), Verdict::Nothing, "it is clean to 8");
        assert_eq!(verdict(u64::MAX, &[L], &[x, (L, None, Taken::Lost)]), Verdict::Nothing);
        let gone_on = [x, (L, None, took(9, 12)), (M, None, took(12, 15))];
        assert_eq!(verdict(u64::MAX, &[L, M], &gone_on), merge(L), "M's follow");
    }

    #[test]
    fn a_complete_learner_is_recovered_without_a_merge() {
        let learner = (L, Some(15), took(15, 15));
        assert_eq!(verdict(u64::MAX, &[L], &[(X, Some(10), Taken::Nothing), learner]), Verdict::Recover(L));
        let beyond = [(X, Some(10), Taken::Nothing), learner, (M, None, took(15, 16))];
        assert_eq!(verdict(u64::MAX, &[L, M], &beyond), Verdict::Merge { from: M, to: L });
    }

    /// Regression: the learner became the primary, although writes had been acknowledged while it was detached.
    #[test]
    fn a_complete_learner_must_reach_the_end_of_a_silent_eligible_replica() {
        let learner = [(L, Some(15), took(15, 15))];
        assert_eq!(verdict(15, &[L], &learner), Verdict::Recover(L));
        assert_eq!(verdict(16, &[L], &learner), Verdict::Nothing);
        assert_eq!(verdict(u64::MAX, &[L], &learner), Verdict::Nothing, "the end is unknown");
    }
}
