//! Decides whether this node has room for a snapshot, and tells the controller about sizes and memory limits.
//!
//! **Invariant:** a snapshot begins only if the node's entries, all snapshots that have begun, and the new one together stay
//! within [`NodeView::replica_bytes_max`](crate::context::NodeView::replica_bytes_max). A replica that is needed may also use the memory that
//! eviction can free. An old replica is kept until its successor is complete, so a full node could never replace one. The node
//! therefore goes beyond that limit for one such replica at a time.
//!
//! A node that cannot evict counts the reserved memory as used, so that the writes of clients do not take it.

use super::Engine;
use crate::controller::Report;
use crate::partition::Partition;
use crate::partition::snapshot::Growth;
use ringdove_core::ids::{Level, NodeId, PartitionId};
use ringdove_core::mutants::Mutant;
use ringdove_store::EvictionPolicy;

/// The reservations are added up at most this often, because that takes a pass over the partitions.
const COUNT_US: u64 = 20_000;
/// The sizes of the partitions are compared with the last report this often.
const MEASURE_US: u64 = 500_000;
/// Unchanged sizes are reported again after this time, in case a report was lost.
const REPORT_US_MAX: u64 = 10_000_000;
/// A size has changed once it differs by this fraction.
const CHANGE_PART: u64 = 32;
/// A node logs at most this often that it has no room.
const WARN_US: u64 = 60_000_000;

/// The memory that this node has promised to snapshots.
#[derive(Default)]
pub(super) struct Intake {
    counts_at_us: u64,
    /// The memory of the node's entries at the last count.
    used_bytes: u64,
    /// The part of that memory which eviction could free.
    evictable_bytes: u64,
    /// The sum over the snapshots that have begun.
    growth: Growth,
    warns_at_us: u64,
}

/// The sizes that this node has last reported as a primary.
#[derive(Default)]
pub(super) struct ReportedSizes {
    sizes: Vec<(PartitionId, u64)>,
    /// The Raft leader and the term at that time.
    leader: (Option<NodeId>, u64),
    reported_us: u64,
    measures_at_us: u64,
}

impl Engine {
    /// Handles a primary's request to reserve `bytes` for a snapshot. The primary repeats a request that gets no answer.
    pub(super) fn reserve(&mut self, from: NodeId, id: PartitionId, attempt: u64, bytes: u64) {
        self.count_reservations();
        let (view, intake) = (&self.node.cx.view, &self.intake);
        let (Some((partition, lane)), Some(held)) =
            (self.lanes.get_with_state(id), view.table.assignment(id))
        else {
            return self.node.cx.stats.refused.partition += u64::from(!self.lanes.is_busy(id));
        };
        let (bytes_max, now_us) = (view.config.bytes_max, view.now.mono_us);
        let is_needed: bool = view.table.needs_replica(held, view.me, view.config.eviction.evicts_any_key());
        let (own, limit) = (partition.growth_for(lane, bytes), view.replica_bytes_max(bytes_max, is_needed));
        let all: Growth = intake.growth.plus(own);
        let peak: u64 = intake.used_bytes + all.added;
        let fits: bool = peak.saturating_sub(all.freed + if is_needed { intake.evictable_bytes } else { 0 })
            <= limit
            || (is_needed && own.added <= own.freed)
            || view.config.mutation.is(Mutant::ReserveWithoutRoom);
        if fits && peak > limit && intake.growth.freed > 0 && partition.reservation().is_none() {
            // Wait until the earlier old replicas have been freed.
            return;
        }
        if self.enter(id).is_some_and(|(partition, lane)| partition.reserve(lane, from, attempt, bytes, fits))
        {
            self.intake.growth = all;
        } else if !fits && is_needed && now_us >= self.intake.warns_at_us {
            self.intake.warns_at_us = now_us + WARN_US;
            tracing::warn!(
                partition = %id, bytes,
                "this node has no room for a missing replica, which is built once some node has room: add nodes, raise \
                 maxmemory or delete keys"
            );
        }
    }

    fn count_reservations(&mut self) {
        let now_us: u64 = self.node.cx.view.now.mono_us;
        if now_us < self.intake.counts_at_us || (self.lanes.has_busy() && self.intake.growth.added > 0) {
            return;
        }
        let mut growth = Growth::default();
        for lane in self.lanes.lanes() {
            let of =
                |partition: &Partition| Some(partition.growth_for(&lane.state, partition.reservation()?));
            growth = lane.partitions().iter().filter_map(of).fold(growth, Growth::plus);
        }
        let (used_bytes, evictable_bytes) =
            (self.lanes.bytes_used(), self.lanes.sum(|lane| lane.evictable_bytes(|_| true)));
        self.intake =
            Intake { counts_at_us: now_us + COUNT_US, used_bytes, evictable_bytes, growth, ..self.intake };
    }

    /// Updates and returns the memory that is kept from clients for the snapshots that have begun.
    pub(super) fn update_reserved_bytes(&mut self) -> u64 {
        if self.intake.growth.added > 0 {
            self.count_reservations();
        }
        let (Growth { added, freed }, evicts) =
            (self.intake.growth, self.config().eviction != EvictionPolicy::NoEviction);
        self.lanes.incoming_bytes = if evicts { 0 } else { added.saturating_sub(freed) };
        self.lanes.incoming_bytes
    }

    /// Tells the controller the members' memory, and the sizes of the partitions of which this node is the primary.
    pub(super) fn report_sizes(&mut self) {
        let (node, last) = (&mut self.node, &mut self.reported_sizes);
        let now_us: u64 = node.cx.view.now.mono_us;
        if now_us < last.measures_at_us {
            return;
        }
        last.measures_at_us = now_us + MEASURE_US;
        node.note_memory();
        if node.cx.view.table.level < Level::PLACEMENT_BY_BYTES || node.cx.view.table.members.len() < 2 {
            return;
        }
        let figures = node.cx.view.table.partition_ids().zip(self.lanes.figures());
        let led = figures.filter(|(_, figures)| figures.is_primary);
        let sizes: Vec<(PartitionId, u64)> =
            led.map(|(id, it)| (id, if it.keys > 0 { it.bytes } else { 0 })).collect();
        let is_similar = |(old, new): (&(PartitionId, u64), &(PartitionId, u64))| {
            old.0 == new.0 && old.1.abs_diff(new.1) <= old.1 / CHANGE_PART
        };
        let leader: (Option<NodeId>, u64) = (node.cx.peers.leader, node.cx.peers.term);
        let is_known: bool = leader == last.leader
            && now_us < last.reported_us + REPORT_US_MAX
            && sizes.len() == last.sizes.len()
            && last.sizes.iter().zip(&sizes).all(is_similar);
        let has_data: bool = sizes.iter().chain(&last.sizes).any(|&(_, bytes)| bytes > 0);
        if !is_known && has_data && leader.0.is_some() {
            node.cx.queues.report(Report::Sizes(sizes.clone()));
            *last = ReportedSizes { sizes, leader, reported_us: now_us, ..*last };
        }
    }
}
