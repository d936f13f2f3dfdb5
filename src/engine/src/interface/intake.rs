//! Decides whether this node has room for a snapshot, and tells the controller about sizes and memory limits.
//!
//! **Invariant:** a snapshot begins only if the node's entries, all snapshots that have begun, and the new one together stay
//! within [`NodeView::replica_bytes_max`](crate::context::NodeView::replica_bytes_max). An old replica is kept until its
//! successor is complete, so a full node could never replace one. The node therefore goes beyond that limit for one such
//! replica at a time.

use super::Engine;
use crate::controller::Report;
use crate::partition::Partition;
use ringdove_core::ids::{Level, NodeId, PartitionId};
use ringdove_core::mutants::Mutant;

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
    /// The memory that the node will use when the snapshots that have begun are complete.
    promised_bytes: u64,
    /// Whether any snapshot has begun.
    is_receiving: bool,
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
    /// Handles a primary's request to reserve `bytes` for a snapshot. The primary repeats a request that a busy lane misses.
    pub(super) fn reserve(&mut self, from: NodeId, id: PartitionId, attempt: u64, bytes: u64) {
        self.count_reservations();
        let (view, intake) = (&self.node.view, &self.intake);
        let (Some((partition, lane)), Some(held)) =
            (self.lanes.get_with_state(id), view.table.assignment(id))
        else {
            return self.node.stats.refused.partition += u64::from(!self.lanes.is_busy(id));
        };
        let (bytes_max, now_us) = (view.config.bytes_max, view.now.mono_us);
        let is_needed: bool = view.table.needs_replica(held);
        let growth: u64 = partition.growth_for(lane, bytes);
        let credit: u64 = if intake.is_receiving { 0 } else { partition.replaced_bytes() };
        let excess: u64 =
            (intake.promised_bytes + growth).saturating_sub(view.replica_bytes_max(bytes_max, is_needed));
        let evictable = || if is_needed { self.lanes.sum(|lane| lane.evictable_bytes(|_| true)) } else { 0 };
        let fits: bool = bytes_max == 0
            || excess <= credit
            || (is_needed && growth <= credit)
            || excess <= evictable()
            || view.config.mutation.is(Mutant::ReserveWithoutRoom);
        if self.enter(id).is_some_and(|(partition, lane)| partition.reserve(lane, from, attempt, bytes, fits))
        {
            self.intake.promised_bytes += growth;
            self.intake.is_receiving = true;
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
        let now_us: u64 = self.node.view.now.mono_us;
        if now_us < self.intake.counts_at_us || self.lanes.has_busy() && self.intake.is_receiving {
            return;
        }
        let (mut promised_bytes, mut is_receiving) = (self.lanes.bytes_used(), false);
        for lane in self.lanes.lanes() {
            let growth =
                |partition: &Partition| Some(partition.growth_for(&lane.state, partition.reservation()?));
            for bytes in lane.partitions().iter().filter_map(growth) {
                (promised_bytes, is_receiving) = (promised_bytes + bytes, true);
            }
        }
        self.intake = Intake { counts_at_us: now_us + COUNT_US, promised_bytes, is_receiving, ..self.intake };
    }

    /// Tells the controller the members' memory, and the sizes of the partitions of which this node is the primary.
    pub(super) fn report_sizes(&mut self) {
        let (node, last) = (&mut self.node, &mut self.reported_sizes);
        let now_us: u64 = node.view.now.mono_us;
        if now_us < last.measures_at_us {
            return;
        }
        last.measures_at_us = now_us + MEASURE_US;
        node.note_memory();
        if node.view.table.level < Level::PLACEMENT_BY_BYTES || node.view.table.members.len() < 2 {
            return;
        }
        let led = node
            .view
            .table
            .partition_ids()
            .zip(self.lanes.figures())
            .filter(|(_, figures)| figures.is_primary);
        let sizes: Vec<(PartitionId, u64)> =
            led.map(|(id, it)| (id, if it.keys > 0 { it.bytes } else { 0 })).collect();
        let is_similar = |(old, new): (&(PartitionId, u64), &(PartitionId, u64))| {
            old.0 == new.0 && old.1.abs_diff(new.1) <= old.1 / CHANGE_PART
        };
        let leader: (Option<NodeId>, u64) = (node.peers.leader, node.peers.term);
        let is_known: bool = leader == last.leader
            && now_us < last.reported_us + REPORT_US_MAX
            && sizes.len() == last.sizes.len()
            && last.sizes.iter().zip(&sizes).all(is_similar);
        let has_data: bool = sizes.iter().chain(&last.sizes).any(|&(_, bytes)| bytes > 0);
        if !is_known && has_data && leader.0.is_some() {
            node.queues.report(Report::Sizes(sizes.clone()));
            *last = ReportedSizes { sizes, leader, reported_us: now_us, ..*last };
        }
    }
}
