//! Continues a cluster with a new Raft log (as a new *incarnation*) after a restart, in cases where the old log can't
//! be used.
//!
//! This happens below protocol level 4, where no node uses its Raft log after a restart, and in a cluster of one or two
//! nodes whose only voter has lost its log. The rule is conservative: *every member that the newest partition table
//! lists as live must be present*, either still running or returned with its directory. Then none of them can have
//! acted on a newer table. Nothing is inferred about absent members; only an operator can give them up.
//!
//! The node that starts the incarnation is its *founder*. A member that kept running is preferred, since it has its
//! replicas in memory. Otherwise the node with the newest table is the founder. The founder first asks the returned
//! nodes for consent ([`Message::ProposeIncarnation`]), as version 0.1.1 does. Each returned node writes that consent
//! to its journal, and only starts or accepts higher incarnations afterwards.

use super::roll_call::RollCall;
use super::{ANSWER_WAIT_US, Context, MISSING_AFTER_US, Phase, Recovery, Restart};
use crate::lane::NodeView;
use crate::message::Message;
use crate::node::addresses::Addresses;
use crate::node::directories::{Directories, Returned};
use crate::node::loss::Survivors;
use crate::node::{Node, Output};
use crate::peers::Peers;
use ringdove_core::ids::{Incarnation, Level, NodeId, TableVersion, VoterId};
use ringdove_core::loss::AcceptLossError;
use ringdove_core::mutants::Mutant;
use ringdove_core::table::Table;
use ringdove_core::time::Now;
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

/// A consent is valid for this long after the founder asked for it.
const CONSENT_VALID_US: u64 = 1_000_000;
/// A node that has consented waits this long for the founder, before it consents to another founder or becomes one.
const FOUNDER_WAIT_US: u64 = 5_000_000;
/// How long forming the next incarnation may take before the node goes back to waiting.
const FORMING_US: u64 = 5_000_000;

/// The consents to a new incarnation that this node has collected as its founder, or has given to another founder.
#[derive(Debug, Default)]
pub(super) struct Reunion {
    /// The incarnation that this node would begin.
    proposed: Incarnation,
    /// The nodes that have consented: when this node asked them, and the incarnation that it proposed.
    agreed: BTreeMap<NodeId, (u64, Incarnation)>,
    /// The founder that this node has consented to, and when.
    founder: Option<(NodeId, u64)>,
}

/// Whether the cluster is small enough to have a single voter, which normally means at most two nodes.
fn is_small(table: &Table) -> bool {
    let nodes: BTreeSet<VoterId> = table.members.keys().map(|&node| table.voter_of(node)).collect();
    match table.level >= Level::DURABLE {
        true => nodes.len() <= 2 || table.stores.voters.len() == 1,
        false => !table.ever_three,
    }
}

impl Recovery {
    /// Records that this node has allowed `founder` to start the next incarnation.
    fn consent_to(&mut self, founder: NodeId, now: Now) {
        self.reunion.founder = Some((founder, now.mono_us));
    }

    /// The table in this returning node's directory, if a member at `incarnation` and `version` lacks it. Always `None`
    /// from level 4 on, where the table may contain uncommitted entries and only Raft distributes tables.
    pub(crate) fn stored_table_newer_than(
        &self,
        view: &NodeView,
        peers: &Peers,
        directories: &Directories,
        incarnation: Incarnation,
        version: TableVersion,
    ) -> Option<Arc<Table>> {
        let table = &self.restart.as_ref()?.stored.table;
        let is_newer = (table.incarnation, table.version) > (incarnation, version);
        (table.incarnation.same_lineage(incarnation)
            && is_newer
            && !directories.is_durable(view, peers, table))
        .then(|| table.clone())
    }

    /// Returns the next incarnation if all `returned` nodes have recently consented to this node starting it. Otherwise
    /// asks them for consent, and returns `None`.
    fn collect_consents(
        &mut self,
        view: &NodeView,
        peers: &mut Peers,
        directories: &Directories,
        now: Now,
        returned: &BTreeSet<NodeId>,
    ) -> Option<Incarnation> {
        let former = self.former_incarnation(view);
        let latest = directories.latest_promised(former);
        if latest == former || latest > self.reunion.proposed {
            self.reunion.proposed = latest.successor(view.me);
        }
        let incarnation = self.reunion.proposed;
        let has_agreed = |node: &NodeId| {
            let agreed = self.reunion.agreed.get(node);
            agreed.is_some_and(|&(asked_us, proposed)| {
                proposed == incarnation && now.mono_us < asked_us + CONSENT_VALID_US
            })
        };
        if returned.iter().all(has_agreed) {
            return Some(incarnation);
        }
        let ask = Message::ProposeIncarnation { asked_us: now.mono_us, incarnation, agreed: false };
        returned.iter().for_each(|&node| peers.send_control(node, &ask));
        None
    }

    /// Records a returned node's consent to this node starting `incarnation`.
    pub(crate) fn record_consent(
        &mut self,
        view: &NodeView,
        from: NodeId,
        asked_us: u64,
        incarnation: Incarnation,
    ) {
        if asked_us <= view.now.mono_us {
            self.reunion.agreed.insert(from, (asked_us, incarnation));
        }
    }

    /// The founder that this node has just consented to.
    fn accepted_founder(
        &self,
        view: &NodeView,
        peers: &Peers,
        directories: &Directories,
        addresses: &Addresses,
    ) -> Option<NodeId> {
        let (node, agreed_us) = self.reunion.founder?;
        (view.now.mono_us < agreed_us + FOUNDER_WAIT_US && !directories.has_ended(peers, addresses, node))
            .then_some(node)
    }
}

impl Restart {
    /// Whether a small cluster can't elect a leader, because a Raft log is lost and no remaining log belongs to the
    /// only voter.
    fn lacks_voter(&self, cx: Context<'_>, roll: &RollCall) -> bool {
        let others = cx
            .directories
            .returned_peers(cx.peers)
            .filter_map(|(node, _)| cx.directories.of(node)?.store.map(|it| (node, it)));
        let (mut has_voter, mut lacks_log) = (self.stored.is_sole_voter(), self.stored.log.is_none());
        for (node, store) in others {
            has_voter |= store.is_sole_voter;
            lacks_log |= store.voter == node.as_voter();
        }
        !has_voter && (lacks_log || !roll.lost.is_empty())
    }

    /// Whether the restarted node `other` takes precedence over the local node as the founder. The newer table wins,
    /// and the lower node id breaks a tie.
    fn comes_before(&self, cx: Context<'_>, other: NodeId, returned: &Returned) -> bool {
        let Some(order) = self.stored.compare(returned.incarnation) else { return false };
        let order = order.then(returned.version.cmp(&self.stored.table.version)).then(cx.view.me.cmp(&other));
        order == Ordering::Greater
    }

    /// The address of a restarted node that takes precedence over the local node as the founder.
    pub(super) fn preferred_founder(&self, cx: Context<'_>) -> Option<SocketAddr> {
        let mut others = cx.directories.returned_peers(cx.peers);
        let (first, _) = others.find(|&(node, returned)| self.comes_before(cx, node, returned))?;
        cx.peers.get(first)?.quic
    }
}

impl Node {
    /// Starts the next incarnation if Raft can't continue the directory's incarnation, all members are present, and
    /// this node is first in line to be the founder.
    pub(super) fn try_reunion(&mut self, now: Now, roll: &RollCall) -> Option<Phase> {
        let restart = self.recovery.restart.as_ref()?;
        let table = &restart.latest;
        let cx = self.recovery_context();
        let mutation = self.view.config.mutation;
        let guesses = mutation.is(Mutant::ContinueWithoutOne) || mutation.is(Mutant::CountAddresses);
        let is_complete = match self.directories.is_durable(&self.view, &self.peers, table) {
            _ if mutation.is(Mutant::ReturnAlone) && !roll.missing.is_empty() => true,
            true => roll.missing.is_empty() && is_small(table) && restart.lacks_voter(cx, roll),
            false if guesses && table.ever_three && roll.absent().count() == 1 => {
                restart.has_lasted(now, MISSING_AFTER_US)
            }
            // Members without data directories lose their state when they restart. Such lost members must be a
            // minority, because a majority could have admitted other members.
            false => {
                let are_few = roll.lost.len() == roll.without_directory && roll.lost.len() <= roll.present;
                roll.missing.is_empty() && (is_small(table) || are_few)
            }
        };
        let may_begin = is_complete
            && !restart.stored.is_copy
            && restart.has_asked_all(cx, now, roll)
            && !restart.is_cluster_running(cx)
            && restart.preferred_founder(cx).is_none()
            && self
                .recovery
                .accepted_founder(&self.view, &self.peers, &self.directories, &self.addresses)
                .is_none();
        if !may_begin {
            return None;
        }
        let returned = self
            .directories
            .returned_peers(&self.peers)
            .filter(|(_, returned)| self.recovery.may_return_to(returned.incarnation));
        let returned = returned.map(|(node, _)| node).collect();
        let incarnation =
            self.recovery.collect_consents(&self.view, &mut self.peers, &self.directories, now, &returned)?;
        self.found_incarnation(now, incarnation, false)
    }

    /// Starts `incarnation` from the directory's table. If `are_given_up` is true, writes no longer need replicas on
    /// the missing members.
    fn found_incarnation(&mut self, now: Now, incarnation: Incarnation, are_given_up: bool) -> Option<Phase> {
        let Restart { stored, latest, .. } = self.recovery.restart.as_ref()?;
        let former = Table { ever_three: latest.ever_three && !are_given_up, ..(**latest).clone() };
        self.clock.resume(now, incarnation, stored.ahead_ms, stored.latest_ms);
        self.view.set_now(self.clock.cluster_now(now));
        self.joining.record_founding(&self.view, incarnation);
        self.join_log(incarnation, former.level);
        let is_own = |node: &NodeId| self.directories.processes().contains(node);
        let mut members =
            former.members.keys().filter(|&&node| former.requires_majority() || former.is_live(node));
        let is_alone = members.all(is_own)
            && former.partitions.iter().all(|held| held.epoch.0 == 0 || held.isr.iter().any(is_own));
        let table = match is_alone {
            true => former.resumed_by(incarnation, self.process.member().clone(), self.voting.voter()),
            false => former.reunited_by(incarnation, self.process.member().clone(), self.voting.voter()),
        };
        tracing::info!(%incarnation, members = former.members.len(), "continuing the cluster of the data directory");
        self.queues.emit(Output::Form(Box::new(table)));
        Some(Phase::Founding { until_us: now.mono_us + FORMING_US })
    }

    /// Handles an operator's decision to give up the missing members. Returns the number of those members, or `None` if
    /// this node is not returning.
    pub(crate) fn continue_without_missing(&mut self) -> Option<Result<usize, AcceptLossError>> {
        let (now, restart) = (self.view.now, self.recovery.restart.as_ref()?);
        let cx = self.recovery_context();
        // A member that kept running has replicas in memory. That member must decide, so that those replicas are kept.
        let running =
            self.directories.linked_members(&self.peers).find(|&(_, stated)| restart.stored.is_in(stated));
        let running = running.and_then(|(node, _)| self.peers.get(node)?.quic);
        let elects = self.directories.is_durable(&self.view, &self.peers, &restart.latest)
            && restart.has_voters(cx)
            && (restart.phase == Phase::Voting && !restart.has_lasted(now, MISSING_AFTER_US));
        // Just after its start, this node may not have discovered the running members yet.
        if !restart.has_lasted(now, ANSWER_WAIT_US)
            || elects
            || !matches!(restart.phase, Phase::Waiting | Phase::Voting)
        {
            return Some(Err(AcceptLossError::TooEarly));
        }
        if let Some(quic) = running.or_else(|| restart.preferred_founder(cx)) {
            return Some(Err(AcceptLossError::Another { resp: None, quic }));
        }
        let missing = restart.roll_call(cx, now).absent().count();
        tracing::warn!(missing, "an operator accepted the loss of the members that have not returned");
        // If a missing member returns and restarts the cluster before it finds this node, the higher incarnation wins.
        let incarnation = self
            .directories
            .latest_promised(self.recovery.former_incarnation(&self.view))
            .decided_by(self.view.me);
        let phase = self.found_incarnation(now, incarnation, missing > 0)?;
        self.recovery.set_phase(phase);
        Some(Ok(missing))
    }

    /// Continues a cluster below level 4 in which too few members kept running to elect a leader. Once all other
    /// members have restarted, a running member starts the next incarnation and admits them. Returns whether such a
    /// reunion has begun or is pending.
    pub(crate) fn tick_reunion(&mut self, now: Now) -> bool {
        let table = self.view.table.clone();
        if !self.lacks_leader() || self.directories.is_durable(&self.view, &self.peers, &table) {
            return false;
        }
        let silent = table.live_members().map(|member| member.node).filter(|&node| !self.answers(node));
        let mut returned: BTreeSet<NodeId> = BTreeSet::new();
        for process in silent {
            match self.directories.holder_of(&self.peers, process) {
                Some((node, _)) if table.members.contains_key(&node) => {}
                Some((node, _)) => drop(returned.insert(node)),
                None if self.directories.processes().contains(&process) => {}
                // The member had no directory, and was restarted.
                None if self.addresses.is_replaced(process)
                    && !self.directories.may_return(&self.peers, process) => {}
                None => return false,
            }
        }
        // Include returned members that the table lists as down. Don't proceed if a member runs 0.1.0, which would drop
        // its replicas in a new incarnation.
        let waiting = self
            .directories
            .returned_peers(&self.peers)
            .filter(|(_, returned)| returned.incarnation.same_lineage(table.incarnation));
        returned.extend(waiting.map(|(node, _)| node));
        let is_outdated = |&node: &NodeId| self.peers.linked(node) && self.peers.level(node) == Level::FIRST;
        if returned.is_empty() || table.members.keys().any(is_outdated) {
            return false;
        }
        let own = (table.incarnation, table.version);
        let is_newer = |node: &&NodeId| {
            self.directories.of(**node).is_some_and(|it| (it.returned.incarnation, it.returned.version) > own)
        };
        if let Some(&node) = returned.iter().find(is_newer) {
            self.queues.pull_table(node);
            return true;
        }
        let Survivors { reachable, .. } = match self.remaining() {
            Ok(remaining) => remaining,
            Err(refusal) => {
                return matches!(refusal, AcceptLossError::Another { .. } | AcceptLossError::TooEarly);
            }
        };
        let Some(incarnation) =
            self.recovery.collect_consents(&self.view, &mut self.peers, &self.directories, now, &returned)
        else {
            return true;
        };
        tracing::warn!(
            %incarnation, members = reachable.len(), returned = returned.len(),
            "too few members run to form a quorum, and the others have returned with their data: continuing with these as a \
             new incarnation of the cluster"
        );
        self.takeover.begin_incarnation(
            &self.view,
            &mut self.queues,
            (*table).clone().continued_by(incarnation, self.view.me, |node| reachable.contains(&node)),
        );
        true
    }

    /// Handles another node's request for consent to start `incarnation`. Returns whether this node consents. The
    /// consent must be in the journal before the answer is sent.
    pub(crate) fn incarnation_proposed(
        &mut self,
        from: NodeId,
        asked_us: u64,
        incarnation: Incarnation,
    ) -> bool {
        let Some(stated) = self.peers.get(from).and_then(|peer| peer.stated) else { return false };
        let cx = self.recovery_context();
        let is_founder = match &self.recovery.restart {
            // A new node's consent doesn't matter, but version 0.1.1 asks for it anyway.
            None => self.view.table.incarnation.0 == 0,
            Some(Restart { phase: Phase::Entering { .. } | Phase::Founding { .. }, .. }) => false,
            Some(restart) if stated.0 != 0 => restart.stored.is_in(stated),
            Some(restart) => {
                let comes_before = |returned: &Returned| restart.comes_before(cx, from, returned);
                !restart.is_cluster_running(cx)
                    && (restart.stored.is_copy
                        || self.directories.of(from).is_some_and(|it| comes_before(&it.returned)))
            }
        };
        if !is_founder
            || self
                .recovery
                .accepted_founder(&self.view, &self.peers, &self.directories, &self.addresses)
                .is_some_and(|founder| founder != from)
        {
            return false;
        }
        if !self.directories.promise(incarnation) {
            // The local node has already consented to a higher incarnation. Announce that, so that the founder raises
            // its proposal.
            self.directories.send_announcement(&mut self.peers, from);
            return false;
        }
        self.recovery.consent_to(from, self.view.now);
        self.peers.send_control(from, &Message::ProposeIncarnation { asked_us, incarnation, agreed: true });
        true
    }
}
