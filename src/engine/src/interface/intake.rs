//! Decides whether this node has room for a snapshot, and tells the controller about sizes and memory limits.
//!
//! **Invariant:** a snapshot begins only if the node's entries, all snapshots that have begun, and the new one together stay
//! within the node's limit, and below the usage at which eviction begins. A replica that is needed may also use the memory that
//! eviction can free. An old replica is kept until its successor is complete, so a full node could never replace one. The node
//! therefore goes beyond that limit for one such replica at a time.
//!
//! A node that cannot evict counts the reserved memory as used, so that the writes of clients do not take it.
//!
//! A cache does not evict keys for the replica of a member that may return with its data directory. It leaves the primary's requests
//! unanswered until `rebuild_after_us` has passed, and acknowledges new writes meanwhile.

use super::Engine;
use crate::controller::Report;
use crate::node::Node;
use crate::partition::Partition;
use crate::partition::snapshot::Growth;
use ringdove_core::ids::{Level, NodeId, PartitionId};
use ringdove_core::mutants::Mutant;
use ringdove_core::table::Assignment;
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
    /// The memory of the node's entries when the memory that is kept from clients was last updated.
    reserved_at_bytes: u64,
    warns_at_us: u64,
}

impl Intake {
    /// Whether a snapshot that has begun is incomplete.
    pub(super) fn is_receiving(&self) -> bool {
        self.growth.added > 0
    }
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
        let limit: u64 = view.replica_bytes_max(is_needed);
        let own: Growth = partition.growth_for(lane, bytes);
        let all: Growth = intake.growth.plus(own);
        let peak: u64 = intake.used_bytes + all.added;
        let fits: bool = peak.saturating_sub(all.freed + if is_needed { intake.evictable_bytes } else { 0 })
            <= limit
            || own.added <= own.freed
            || view.config.mutation.is(Mutant::ReserveWithoutRoom);
        if fits && peak > limit && intake.growth.freed > 0 && partition.reservation().is_none() {
            // Wait until the earlier old replicas have been freed.
            return;
        }
        let is_new: bool = own.added > 0 && partition.replica.is_none() && partition.reservation().is_none();
        // A cache that is filled to the brim would evict keys for the next writes.
        let would_evict: bool = view.config.eviction.evicts_any_key()
            && bytes_max > 0
            && peak.saturating_sub(all.freed) > bytes_max - bytes_max / 16;
        if is_needed && is_new && would_evict && self.awaits_return(partition, held) {
            if now_us >= self.intake.warns_at_us {
                self.intake.warns_at_us = now_us + WARN_US;
                tracing::warn!(
                    "this node would have to evict keys to rebuild the replicas of an absent member, so it waits up to \
                     --rebuild-after for that member; some partitions may have a single copy meanwhile"
                );
            }
            return self.node.shortages.note_refused_replica(now_us);
        }
        if !fits && is_needed {
            self.node.shortages.note_refused_replica(now_us);
        }
        if self.enter(id).is_some_and(|(partition, lane)| partition.reserve(lane, from, attempt, bytes, fits))
        {
            self.intake.growth = all;
            if own.freed > 0 && self.replaced_bytes() > 0 {
                self.node.cx.view.edit().allowance_bytes += own.freed;
            }
        } else if !fits && is_needed && now_us >= self.intake.warns_at_us {
            self.intake.warns_at_us = now_us + WARN_US;
            tracing::warn!(
                partition = %id, bytes,
                "this node has no room for a missing replica, which is built once some node has room: add nodes, raise \
                 maxmemory or delete keys"
            );
        }
    }

    /// Whether the replica that a partition lacks may still come back with another member's data directory.
    fn awaits_return(&self, partition: &Partition, held: &Assignment) -> bool {
        let Node { cx, controller, directories, .. } = &self.node;
        let is_recent = |since_us: u64| cx.view.now.mono_us < since_us + cx.view.config.rebuild_after_us;
        let may_return = |node: NodeId| {
            (cx.view.table.has_store(node) || directories.may_return(&cx.peers, node))
                && !held.isr.contains(&node)
                && !cx.view.is_own(node)
                && !controller.is_lost(cx.view.now, node)
        };
        let eligible = held.eligible.iter().map(|eligible| eligible.node);
        partition.absent_since_us().is_some_and(is_recent)
            && eligible.chain(controller.last_complete(partition.id).iter().copied()).any(may_return)
    }

    /// Estimates the memory that this node has to keep free for missing replicas whose snapshots have not begun.
    pub(super) fn bytes_to_rebuild(&self) -> u64 {
        let (view, table) = (&self.node.cx.view, &self.node.cx.view.table);
        let mut sizes: Vec<u64> =
            self.lanes.figures().filter(|it| it.has_replica).map(|it| it.bytes).collect();
        if sizes.is_empty() || view.config.eviction.evicts_any_key() {
            return 0;
        }
        // Unlike the mean, the median ignores a database that is kept in one partition.
        let middle: usize = (sizes.len() - 1) / 2;
        let size: u64 = *sizes.select_nth_unstable(middle).1;
        let (owners, wanted) = (table.owners().count(), table.replicas_wanted());
        let share_of = |id: PartitionId, held: &Assignment| -> Option<u64> {
            let (partition, lane) = self.lanes.get_with_state(id)?;
            if held.holds(view.me) {
                let Growth { added, freed } = partition.growth_for(lane, size);
                return partition.awaits_reservation().then_some(added.saturating_sub(freed));
            }
            // Each of the other owners is equally likely to receive a replica that has no learner yet.
            let holders: usize = held.ack_set().filter(|&node| table.is_live(node)).count();
            (size * wanted.checked_sub(holders)? as u64).checked_div((owners - holders) as u64)
        };
        let bytes: u64 =
            table.partition_ids().zip(&table.partitions).filter_map(|(id, held)| share_of(id, held)).sum();
        let margin: u64 = view.replica_bytes_max(true).saturating_sub(view.config.bytes_max);
        bytes.saturating_sub(margin + self.lanes.sum(|lane| lane.evictable_bytes(|_| true)))
    }

    /// The size of the old replicas that snapshots are replacing, if this node would otherwise evict keys on their account.
    pub(super) fn replaced_bytes(&self) -> u64 {
        let evicts: bool =
            self.config().eviction != EvictionPolicy::NoEviction && self.config().bytes_max > 0;
        if evicts { self.intake.growth.freed } else { 0 }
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

    /// Updates the memory that is kept from clients for the snapshots that have begun. Returns the usage that this node
    /// reports if its entries take `used` bytes. That usage leaves out what an old replica and its successor both hold.
    pub(super) fn update_reserved_bytes(&mut self, used: u64) -> u64 {
        if self.intake.growth.added + self.intake.growth.freed > 0 {
            self.intake.counts_at_us = 0;
            self.count_reservations();
        }
        let (Growth { added, freed }, evicts) =
            (self.intake.growth, self.config().eviction != EvictionPolicy::NoEviction);
        // The count is old while a lane is busy, and does not know what has arrived since.
        let added: u64 = added.saturating_sub(used.saturating_sub(self.intake.used_bytes));
        self.intake.reserved_at_bytes = used;
        self.lanes.incoming_bytes = if evicts { 0 } else { added.saturating_sub(freed) };
        (used + self.lanes.incoming_bytes).saturating_sub(freed.saturating_sub(added))
    }

    /// Frees memory for a write of `bytes`. The parts of snapshots that have arrived since the last tick count both as used and
    /// as reserved, so their reservations are released first.
    pub(super) fn free_memory_for_write(&mut self, partition: PartitionId, bytes: usize) {
        if self.lanes.incoming_bytes + self.node.cx.view.rebuild_bytes > 0
            && self.lanes.bytes_used() > self.intake.reserved_at_bytes + self.config().bytes_max / 1_024
        {
            self.update_reserved_bytes(self.lanes.bytes_used());
            self.update_ceilings();
        }
        self.lanes().free_memory_for_write(partition, bytes);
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
