//! A lane is a group of partitions that share memory and an outbox. A lane is used by one thread at a time, and
//! that thread touches no other lane meanwhile.
//!
//! A lane and the node exchange only values. The lane receives [`NodeView`], and [`PeerViews`] about the other
//! nodes. Its messages, reports and replies leave through its [`Outbox`]. It has no access to links, membership or
//! the controller.
//!
//! - [`state`](LaneState): state that the partitions of a lane share.
//! - `eviction.rs`: freeing memory for writes.
//! - `victims.rs`: choosing the entries to evict.
//! - `timers.rs`: housekeeping, in bounded steps.
//! - `scripts.rs`: the Lua interpreter, and the turns of scripts.
//! - `snapshots.rs`: rate limits and scheduling for outgoing snapshots.

mod activity;
mod eviction;
mod memory;
mod node_view;
mod outbox;
mod peer_view;
mod scripts;
mod snapshots;
mod state;
mod timers;
mod victims;

pub use activity::Activity;
pub use memory::Memory;
pub use node_view::NodeView;
pub(crate) use outbox::forward_reply;
pub use outbox::{ForNode, Outbox, Parked, ToPeer};
pub use peer_view::{PeerView, PeerViews, Returns};
pub use scripts::Scripts;
pub use snapshots::SnapshotPace;
pub use state::LaneState;
pub use timers::Survey;

use crate::config::EngineConfig;
use crate::journal::Item;
use crate::partition::{Partition, Role};
use ringdove_core::ids::{Level, NodeId, PartitionId, TableVersion};
use ringdove_core::notifications::Classes;
use ringdove_core::table::Table;
use ringdove_store::Arena;
use std::ops::Index;
use std::sync::Arc;

/// Partitions and the state that they share.
pub struct Lane {
    partitions: Vec<Partition>,
    /// The state that the partitions share.
    pub state: LaneState,
    /// Round-robin index of the partition to visit for expiry or freeing.
    cursor: usize,
    /// The wall-clock second in which a search last found no expired entries left.
    nothing_due_at_s: u64,
    /// The index of the partition in which the memory of a range delete was last freed.
    lazy_free_cursor: usize,
    /// A lower bound on the wall-clock second of the next expiry, as of the last survey.
    next_due_s: u32,
    /// The partition and the index segment at which the timely sweep continues.
    timely_cursor: (usize, usize),
    digest_cursor: usize,
    digest_owed_us: u64,
}

impl Lane {
    fn new(me: NodeId, config: EngineConfig, entropy: u64) -> Lane {
        Lane {
            partitions: Vec::new(),
            state: LaneState::new(me, config, entropy),
            cursor: 0,
            nothing_due_at_s: 0,
            lazy_free_cursor: 0,
            next_due_s: u32::MAX,
            timely_cursor: (0, 0),
            digest_cursor: 0,
            digest_owed_us: 0,
        }
    }

    /// Visits the partitions, each with the shared state.
    pub fn each(&mut self, mut visit: impl FnMut(&mut Partition, &mut LaneState)) {
        for partition in &mut self.partitions {
            visit(partition, &mut self.state);
        }
    }

    /// The lane's partitions.
    pub fn partitions(&self) -> &[Partition] {
        &self.partitions
    }

    /// Sets which classes of keyspace notifications are published.
    fn observe(&mut self, classes: Classes) {
        let notifications = &mut self.state.notifications;
        // Messages of scripts wait in the same queue, whatever the classes.
        match classes.is_on() || notifications.as_ref().is_some_and(|queue| !queue.is_empty()) {
            true => notifications.get_or_insert_default().classes = classes,
            false => *notifications = None,
        }
    }

    /// Writes the current partition table to the journal, if there is one. Catalog entries that the table of version
    /// `since` already had are left out.
    pub fn journal_table(&mut self, since: TableVersion) {
        let LaneState { journal, view, .. } = &mut self.state;
        if let Some(journal) = journal
            && view.table.incarnation.0 != 0
            && let Ok(table) = crate::journal::tables::encode(&view.table, since)
        {
            journal.push(&Item::Table { node: view.me, table: &table });
        }
    }

    /// Applies a newer partition table to the partitions. `before` is the table that it replaces.
    pub fn install(&mut self, before: &Table, table: &Arc<Table>) {
        // Release committed notifications first, because a demoted primary discards its notifications.
        self.release_notifications();
        self.observe(table.notifications);
        self.state.view.set_table(table.clone());
        // Skipped tables matter only below protocol level `STAND_INS`. From that level on, a primary lets no new
        // replica complete until it has reattached the learners of earlier epochs.
        let is_known = table.version == before.version.next() || before.level >= Level::STAND_INS;
        self.state.may_have_missed_rebuilds = !is_known || before.incarnation != table.incarnation;
        self.journal_table(if before.incarnation == table.incarnation {
            before.version
        } else {
            TableVersion(0)
        });
        self.state.outbox.incarnation = table.incarnation;
        for partition in &mut self.partitions {
            let Some(assignment) = table.partitions.get(partition.id.index()) else { continue };
            let is_unchanged = before.incarnation == table.incarnation
                && before.partitions.get(partition.id.index()) == Some(assignment);
            // An old replica may have become unnecessary through a change elsewhere in the table.
            let is_kept = matches!(partition.role, Role::Unassigned) && partition.replica.is_some();
            if !is_unchanged || is_kept {
                partition.install(&mut self.state, assignment);
                self.state.outbox.wake(partition.id);
            }
            if before.map_slots != table.map_slots {
                partition.clear_destroyed_maps(&mut self.state);
            }
        }
    }
}

/// All lanes of a node. For reading, they can be indexed like a single list of partitions.
pub struct Lanes {
    lanes: Vec<Lane>,
    partition_count: usize,
}

impl Lanes {
    /// Creates `config.lanes` lanes, which have no partitions yet.
    pub fn new(me: NodeId, config: EngineConfig, entropy: u64) -> Lanes {
        let lane = |number| Lane::new(me, config, entropy.wrapping_add(number));
        Lanes { lanes: (0..config.lanes.max(1) as u64).map(lane).collect(), partition_count: 0 }
    }

    /// Returns the index of a partition's lane, and the partition's index within that lane.
    #[inline(always)]
    fn locate(&self, index: usize) -> (usize, usize) {
        match self.lanes.len() {
            1 => (0, index),
            count => (index % count, index / count),
        }
    }

    /// Replaces all partitions with `count` empty ones. The existing partitions must have been reset.
    pub fn replace_partitions(&mut self, count: u16) {
        self.partition_count = usize::from(count);
        let lanes = self.lanes.len();
        for (number, lane) in self.lanes.iter_mut().enumerate() {
            lane.state.forget_partitions();
            let own = (0..count).filter(|&id| usize::from(id) % lanes == number);
            lane.partitions = own.map(|id| Partition::new(PartitionId(id))).collect();
        }
    }

    /// How many partitions there are.
    pub fn len(&self) -> usize {
        self.partition_count
    }

    /// Whether there are no partitions.
    pub fn is_empty(&self) -> bool {
        self.partition_count == 0
    }

    /// The partition with this index, if it exists.
    #[inline(always)]
    pub fn get(&self, index: usize) -> Option<&Partition> {
        let (lane, at) = self.locate(index);
        self.lanes[lane].partitions.get(at)
    }

    /// All partitions.
    pub fn iter(&self) -> impl ExactSizeIterator<Item = &Partition> {
        (0..self.partition_count).map(|index| &self[index])
    }

    /// A partition and its lane's shared state, for reading.
    pub fn get_with_state(&self, id: PartitionId) -> Option<(&Partition, &LaneState)> {
        let (lane, at) = self.locate(id.index());
        let Lane { partitions, state, .. } = &self.lanes[lane];
        Some((partitions.get(at)?, state))
    }

    /// A partition and its lane's shared state.
    #[inline(always)]
    pub fn enter(&mut self, id: PartitionId) -> Option<(&mut Partition, &mut LaneState)> {
        let (lane, at) = self.locate(id.index());
        let Lane { partitions, state, .. } = &mut self.lanes[lane];
        Some((partitions.get_mut(at)?, state))
    }

    /// The lane of a partition.
    #[inline(always)]
    pub fn lane_of(&mut self, id: PartitionId) -> &mut Lane {
        let (lane, _) = self.locate(id.index());
        &mut self.lanes[lane]
    }

    /// The memory that holds the entries of a partition.
    #[inline(always)]
    pub fn arena_of(&self, id: PartitionId) -> &Arena {
        let (lane, _) = self.locate(id.index());
        &self.lanes[lane].state.memory.arena
    }

    /// The lanes.
    pub fn lanes(&self) -> &[Lane] {
        &self.lanes
    }

    /// The lanes, for mutable access.
    pub fn lanes_mut(&mut self) -> &mut [Lane] {
        &mut self.lanes
    }

    /// Sums `of` over all lanes.
    pub fn sum(&self, of: impl Fn(&Lane) -> u64) -> u64 {
        self.lanes.iter().map(of).sum()
    }
}

impl Index<usize> for Lanes {
    type Output = Partition;

    fn index(&self, index: usize) -> &Partition {
        let (lane, at) = self.locate(index);
        &self.lanes[lane].partitions[at]
    }
}
