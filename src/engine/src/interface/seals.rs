//! Executes the orders of the controller, in particular seals. A seal is a replica's promise to accept no more records
//! of an epoch. It is reported to the controller once the leases that this node granted to the old primary have
//! expired.
//!
//! A primary seals its own partition for `SWAPDB` or a recovery, which must also end the reads at its followers.
//! **Invariant:** that seal waits only for the grants that were given before it, because later grants leave the partition
//! out. The node therefore recalls its grants once, however often the order is repeated, and gives none until they have ended.
//!
//! Orders and reports for the partitions of a busy lane wait for that lane. The controller's repetitions would not be
//! enough, because a long script keeps its lane busy nearly all the time.

use super::Engine;
use crate::controller::{Order, Report, Sealed, SealedPartition};
use crate::lane::{LaneId, LaneInput};
use crate::message::Message;
use ringdove_core::ids::{Epoch, NodeId, PartitionId};
use ringdove_core::mutants::Mutant;
use ringdove_core::small_map::SmallMap;
use std::collections::BTreeSet;

/// A seal that is reported to the controller once a lease has run out.
struct PendingSeal {
    controller: NodeId,
    deposed: NodeId,
    /// True for an offline partition (`Order::SealEligible`), whose seal is answered with `Report::Held`.
    recovery: bool,
    partitions: Vec<(PartitionId, Epoch)>,
    ready_us: u64,
}

/// The seals that are not reported yet, because the old primary may still hold a lease from this node.
#[derive(Default)]
pub(super) struct PendingSeals {
    pending: Vec<PendingSeal>,
    /// Whether this node has sealed a partition of its own, and followers may still read that partition under a grant.
    pub(super) awaits_readers: bool,
}

impl PendingSeals {
    /// Adds a seal. For its partitions, it replaces earlier seals of the same kind, from the same controller, for the same
    /// old primary.
    fn insert(&mut self, seal: PendingSeal) {
        let key = |seal: &PendingSeal| (seal.deposed, seal.controller, seal.recovery);
        let named: BTreeSet<PartitionId> = seal.partitions.iter().map(|&(id, _)| id).collect();
        self.pending.retain_mut(|pending| {
            key(pending) != key(&seal) || {
                pending.partitions.retain(|(id, _)| !named.contains(id));
                !pending.partitions.is_empty()
            }
        });
        self.pending.push(seal);
    }
}

impl Engine {
    pub(super) fn order(&mut self, from: NodeId, order: Order) {
        match order {
            Order::Seal { ref partitions, .. } | Order::SealEligible { ref partitions, .. }
                if partitions.len() > self.lanes.len() =>
            {
                self.node.cx.stats.refused.oversize += 1;
            }
            Order::Seal { deposed, partitions } => self.seal(from, deposed, partitions, false),
            Order::SealEligible { deposed, partitions } => self.seal(from, deposed, partitions, true),
            Order::Merge { partition, .. } | Order::Handover { partition, .. }
                if let Some(absence) = self.lanes.absence_of(partition) =>
            {
                absence.queue(LaneInput::Order(from, order));
            }
            Order::Merge { partition, epoch, to } => match self.enter(partition) {
                Some((partition, lane)) => partition.send_delta(lane, epoch, to),
                None => self.node.cx.stats.refused.partition += 1,
            },
            Order::Forecast(number, forecast) => self.node.take_forecast(number, &forecast),
            Order::Stop(version) => self.node.shutdown.confirm(&self.node.cx, from, version),
            Order::Handover { partition, epoch, to } => match self.enter(partition) {
                Some((partition, lane)) => partition.begin_handover(lane, epoch, to),
                None => self.node.cx.stats.refused.partition += 1,
            },
        }
    }

    fn seal(
        &mut self,
        controller: NodeId,
        deposed: NodeId,
        mut partitions: Vec<(PartitionId, Epoch)>,
        recovery: bool,
    ) {
        let mut busy: SmallMap<LaneId, Vec<(PartitionId, Epoch)>> = SmallMap::new();
        for sealed in partitions.extract_if(.., |(id, _)| self.lanes.is_busy(*id)) {
            if let Some(lane) = self.lanes.lane_id(sealed.0) {
                busy.entry(lane).or_default().push(sealed);
            }
        }
        for (lane, partitions) in busy {
            let order: Order = match recovery {
                true => Order::SealEligible { deposed, partitions },
                false => Order::Seal { deposed, partitions },
            };
            self.tell_lane(lane, LaneInput::Order(controller, order));
        }
        let Engine { lanes, node, .. } = self;
        // Promise at most the next epoch, because a promise of an epoch that is never reached would close the partition
        // forever. If this node's table is outdated, it requests the newer table and receives the order again.
        let before = partitions.len();
        partitions.retain(|&(id, epoch)| {
            lanes.get(id.index()).is_some_and(|partition| epoch <= partition.epoch.next())
        });
        if partitions.len() < before {
            node.cx.stats.refused.epoch += (before - partitions.len()) as u64;
            node.cx.queues.pull_table(controller);
        }
        let (me, mut ends_reads) = (node.cx.view.me, false);
        for &(id, epoch) in &partitions {
            let Some((partition, lane)) = self.enter(id) else { continue };
            if epoch <= partition.epoch {
                continue;
            }
            ends_reads |= partition.promised < epoch && (deposed == me || partition.is_primary());
            partition.seal(lane, epoch);
            if deposed != me && !self.config().mutation.is(Mutant::LeaseDespiteSeal) {
                self.node.cx.peers.seal(deposed, id, epoch);
            }
        }
        // The promise is reported once the lease that was granted to the old primary has run out.
        let node = &self.node;
        let ready_us = node.cx.peers.granted_until_us(deposed).max(node.cx.view.now.mono_us);
        let ready_us = ready_us.max(node.directories.earlier_leases_end_us(&node.cx));
        if ends_reads {
            self.node.cx.peers.recall_grants(self.node.cx.view.now.mono_us);
            self.seals.awaits_readers = !self.config().mutation.is(Mutant::SwapUnderReaders);
        }
        self.seals.insert(PendingSeal { controller, deposed, recovery, partitions, ready_us });
        self.tick_seals();
    }

    /// Reports to the controller each seal whose wait for the old primary's lease has ended.
    pub(super) fn tick_seals(&mut self) {
        let (me, now) = (self.node.cx.view.me, self.node.cx.view.now);
        let awaits_readers: bool =
            self.seals.awaits_readers && self.node.cx.peers.grant_holders(now.mono_us).next().is_some();
        self.seals.awaits_readers = awaits_readers;
        let is_ready =
            |seal: &mut PendingSeal| seal.ready_us <= now.mono_us && !(seal.deposed == me && awaits_readers);
        let ready = self.seals.pending.extract_if(.., is_ready);
        for mut seal in ready.collect::<Vec<PendingSeal>>() {
            let PendingSeal { controller, deposed, recovery, .. } = seal;
            let partitions: Vec<(PartitionId, Epoch)> =
                seal.partitions.extract_if(.., |(id, _)| !self.lanes.is_busy(*id)).collect();
            if !seal.partitions.is_empty() {
                self.seals.pending.push(seal);
                if partitions.is_empty() {
                    continue;
                }
            }
            if recovery {
                let mut held = Vec::new();
                for (id, epoch) in partitions {
                    let Some((partition, lane)) = self.enter(id) else { continue };
                    held.extend(partition.recovery(lane, epoch));
                }
                let report = Report::Held(held);
                if controller == me {
                    self.node.controller.report(now, me, report);
                } else {
                    let report = Message::Report { from: me, report: Box::new(report), relayed: true };
                    self.node.cx.peers.send_control(controller, &report);
                }
                continue;
            }
            let mut sealed = Vec::new();
            for (id, epoch) in partitions {
                let Some((partition, lane)) = self.enter(id) else { continue };
                match partition.seal(lane, epoch) {
                    Some(last) => sealed.push(SealedPartition { partition: id, epoch, last }),
                    None => tracing::debug!(partition = %id, %epoch, "this replica can't become primary yet"),
                }
            }
            let sealed = Sealed { deposed, partitions: sealed };
            if controller == me {
                self.node.controller.sealed(now, me, sealed);
            } else {
                self.node.cx.peers.send_control(controller, &Message::Sealed(sealed));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{Engine, NodeId, Order};
    use crate::config::{EngineConfig, PeerConfig};
    use crate::membership::MembershipConfig;
    use ringdove_core::failure_timeout::FailureTimeout;
    use ringdove_core::table::Member;
    use ringdove_core::time::Now;

    #[test]
    fn a_promise_waits_for_the_leases_of_an_earlier_process() {
        promises_wait(EngineConfig::default());
        // The earlier process may have granted leases to nodes with a longer timeout.
        let peers = PeerConfig { timeout: FailureTimeout::MIN, ..PeerConfig::default() };
        promises_wait(EngineConfig { peers, ..EngineConfig::default() });
    }

    #[test]
    #[cfg(any(debug_assertions, feature = "mutants"))]
    #[should_panic(expected = "µs")]
    fn a_promise_that_does_not_wait_is_noticed() {
        use ringdove_core::mutants::{Mutant, Mutation};
        promises_wait(EngineConfig {
            mutation: Mutation::of(Mutant::ForgetEarlierLeases),
            ..EngineConfig::default()
        });
    }

    /// A process doesn't know which leases the previous process granted, so it has to wait for a full lease period.
    fn promises_wait(config: EngineConfig) {
        let me = NodeId(1);
        let start = Now { mono_us: 100_000_000, wall_ms: 1_700_000_000_000 };
        let sealed = |earlier: Vec<NodeId>| {
            let member = Member::up(me, "n1".to_owned(), ([127, 0, 0, 1], 7_000).into());
            let mut engine = Engine::new(member, config, MembershipConfig::default(), 1);
            engine.tick(start);
            engine.node.start_without_cluster(earlier, Default::default());
            engine.order(me, Order::Seal { deposed: NodeId(2), partitions: Vec::new() });
            engine
        };
        assert!(sealed(Vec::new()).seals.pending.is_empty(), "the first process reports at once");
        let mut engine = sealed(vec![NodeId(3)]);
        for (after_us, pending) in
            [(FailureTimeout::DEFAULT.lease_us() - 1, 1), (FailureTimeout::DEFAULT.lease_us(), 0)]
        {
            engine.node.cx.view.set_now(start.plus_us(after_us));
            engine.tick_seals();
            assert_eq!(engine.seals.pending.len(), pending, "after {after_us} µs");
        }
    }
}
