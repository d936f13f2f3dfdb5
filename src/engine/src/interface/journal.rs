//! The engine's interface to the journal while the node runs: the driver takes the items to write, drives compaction,
//! and reports what has been synced. The engine also journals *notes*, which record the state of this node's directory
//! and how far the journals of its peers reach. The notes later reveal a stale directory: one that was set back to an
//! older state.

use super::installer::TableInstaller;
use super::journal_state::JournalState;
use super::{DiscardedData, EngineView};
use crate::journal::{Buffer, Item, Position, tables};
use crate::lane::Lanes;
use crate::node::{Marks, Node};
use crate::partition::Partition;
use crate::persistence::compaction::Turn;
use ringdove_core::ids::{Level, NodeId, PartitionId, TableVersion, VoterId};
use ringdove_core::mutants::Mutant;
use ringdove_core::table::Table;
use ringdove_core::time::Now;

/// The offset between the cluster's time and the wall clock is journaled again once it has changed by this many
/// milliseconds.
const TIME_MS_MIN: u64 = 100;

/// Access to the journal of an engine. [`Engine::journal`](super::Engine::journal) returns it.
pub struct JournalHandle<'a> {
    pub(super) node: &'a mut Node,
    pub(super) lanes: &'a mut Lanes,
    pub(super) installer: &'a TableInstaller,
    pub(super) journal_state: &'a mut JournalState,
}

impl<'a> JournalHandle<'a> {
    /// Returns a buffer of journal items that are not written yet. The driver must write these items before it acts on
    /// any output that the engine produced after them. Call this until it returns `None`, and [clear](Buffer::clear)
    /// each buffer.
    #[inline]
    pub fn unwritten(self) -> Option<&'a mut Buffer> {
        self.lanes.journal().filter(|buffer| !buffer.is_empty())
    }

    /// The buffer for items that concern the whole node; `None` if the node keeps no journal.
    pub(super) fn buffer(&mut self) -> Option<&mut Buffer> {
        self.lanes.journal()
    }

    /// Writes a partition table to the journal, if there is one. Catalog entries that the table of version `since`
    /// already had are left out.
    pub(super) fn write_table(&mut self, table: &Table, since: TableVersion) {
        self.lanes.journal();
        self.write_table_ahead(table, since);
    }

    /// Like [`JournalHandle::write_table`], but the table precedes the items that are still in the lanes.
    fn write_table_ahead(&mut self, table: &Table, since: TableVersion) {
        if let Some(journal) = self.lanes.journal_ahead()
            && table.incarnation.0 != 0
            && let Ok(table) = tables::encode(table, since)
        {
            journal.push(&Item::Table { node: self.node.view.me, table: &table });
        }
    }

    /// Appends the items that start a new segment, so that the segment can be read without the earlier ones.
    pub fn begin_segment(&mut self, now: Now) {
        let omits_catalog = self.node.view.config.mutation.is(Mutant::SegmentWithoutCatalog);
        let since = if omits_catalog { self.node.view.table.version } else { TableVersion(0) };
        // Other threads may have added records since the last write, and a segment must begin with the table. The journal
        // may have the latest table already, and a replay of an older one would discard the records of new learners.
        self.write_table_ahead(&self.installer.table().unwrap_or(&self.node.view.table).clone(), since);
        let is_member: bool = self.node.view.table.incarnation.0 != 0;
        let level: Level =
            if is_member { self.node.view.table.level } else { self.journal_state.level_at_start() };
        self.write_identity(now, level);
    }

    /// Appends everything that the journal knows about this directory and its peers, as far as `level` has items for it.
    ///
    /// **Invariant:** any segment may become the oldest one, so every segment has these items. That includes the segment
    /// that a start begins, which gets its partition table when the node has rejoined its cluster.
    pub(super) fn write_identity(&mut self, now: Now, level: Level) {
        // A node that has not rejoined its cluster yet has no table, and any of its processes may still be listed.
        let table: &Table = &self.node.view.table;
        let may_be_listed =
            |process: &&NodeId| table.incarnation.0 == 0 || table.members.contains_key(process);
        let earlier = self.node.directories.processes().iter().filter(may_be_listed);
        for node in earlier.copied().chain([self.node.view.me]).collect::<Vec<_>>() {
            if let Some(journal) = self.buffer() {
                journal.push(&Item::Process { node });
            }
        }
        if level >= Level::ANCESTRY {
            self.with_marks(Marks::write_ancestry);
        }
        self.with_marks(Marks::write_all);
        self.write_promise();
        self.write_time(now, 0);
    }

    /// Journals this node's consent to another node starting a new incarnation of the cluster. Does nothing if the
    /// local node has already reached that incarnation or a later one.
    pub(super) fn write_promise(&mut self) {
        let (incarnation, present) =
            (self.node.directories.promised(), self.node.recovery.former_incarnation(&self.node.view));
        if incarnation > present
            && incarnation.same_lineage(present)
            && let Some(journal) = self.buffer()
        {
            journal.push(&Item::Promised { incarnation });
        }
    }

    /// Journals that the segments before this position are no longer needed. The driver may remove them once this item
    /// is synced.
    pub fn write_removed(&mut self, before: Position) {
        if let Some(journal) = self.buffer() {
            journal.push(&Item::Removed { before });
        }
    }

    /// Journals the offset between the cluster's time and the wall clock, if it has changed by at least `ms_min`
    /// milliseconds.
    pub(super) fn write_time(&mut self, now: Now, ms_min: u64) {
        let ahead_ms = self.node.time_ahead_ms(now);
        if let Some(journal) = self.lanes.journal() {
            self.journal_state.write_time(journal, ahead_ms, ms_min);
        }
    }

    /// Appends an item with no new information, so that the driver writes a frame. That frame records how much of the
    /// journal is synced.
    pub fn write_mark(&mut self, now: Now) {
        self.write_time(now, 0);
    }

    pub(super) fn tick(&mut self, now: Now) {
        self.write_time(now, TIME_MS_MIN);
    }

    /// Runs one step of compaction: appends about `bytes_max` bytes of the partition whose turn it is. `at` is the
    /// current end of the journal. Returns false if compaction has to wait for a paused script or a job.
    pub fn rewrite(&mut self, at: Position, bytes_max: usize) -> bool {
        self.journal_state.compact(self.lanes, at, bytes_max)
    }

    /// Drops from the journal the data that keeps the oldest segments alive (see `needs_segments`), because disk space
    /// is more important.
    pub fn release_segments(&mut self) {
        let Some(index) = self.journal_state.compaction().earliest() else { return };
        if let Some((partition, lane)) = self.lanes.enter(PartitionId(index as u16)) {
            partition.release_segments(lane);
        }
    }

    /// Tells the engine that the journal is synced up to this position.
    pub fn synced(&mut self, synced: Position) {
        self.journal_state.synced(self.lanes, synced)
    }

    /// Tells the other nodes whether this node's disk is falling behind with the journal. Returns true if the disk is
    /// behind but replies need not wait for it, because each write soon reaches the disk of another node.
    pub fn set_disk_late(&mut self, is_late: bool) -> bool {
        self.node.directories.set_disk_late(&mut self.node.peers, is_late);
        is_late && self.node.directories.others_keep_up(&self.node.view, &self.node.peers)
    }

    /// Journals that the node is stopping cleanly. No operation may be executed after this call.
    pub fn write_stop(&mut self) {
        self.lanes.lanes_mut().for_each(|lane| lane.each(Partition::journal_commit));
        if let Some(journal) = self.buffer() {
            journal.push(&Item::Stopped);
        }
    }

    /// Makes [`JournalHandle::rewrite`] continue with the partition that needs the oldest segments, unless it is in the middle
    /// of another one. Returns false if there are no partitions.
    pub fn turn_to_oldest(&mut self) -> bool {
        self.journal_state.turn_to_oldest(self.lanes)
    }

    /// Returns the notice of discarded data, if there has been one since the last call. A driver must call this before
    /// it writes the [unwritten](JournalHandle::unwritten) items, because those items delete the data from the journal.
    #[inline]
    pub fn take_discarded_data(&mut self) -> Option<DiscardedData> {
        self.journal_state.take_discarded_data()
    }

    /// Records that the Raft log of `voter` has synced this many changes.
    pub fn log_written(&mut self, voter: VoterId, writes: u64) {
        if self.node.directories.marks_mut().log_written(voter, writes) {
            self.with_marks(|marks, journal| marks.write_own(journal));
        }
    }

    /// Journals that this process has entered a cluster of level 4 or later. Does nothing until that is the case.
    pub(super) fn write_entry(&mut self) {
        let (table, voter) = (&self.node.view.table, self.node.voting.voter());
        if table.incarnation.0 != 0
            && table.level >= Level::DURABLE
            && self.node.directories.marks_mut().enter(voter)
        {
            self.with_marks(Marks::write_all);
        }
    }

    /// Journals the progress that peers have reported since the last call.
    pub(super) fn write_notes(&mut self) {
        self.with_marks(Marks::write_notes);
        if self.node.view.table.level >= Level::ANCESTRY {
            self.with_marks(Marks::write_peer_ancestries);
        }
    }

    pub(super) fn with_marks(&mut self, write: impl FnOnce(&mut Marks, &mut Buffer)) {
        if let Some(journal) = self.lanes.journal() {
            write(self.node.directories.marks_mut(), journal);
        }
    }

    /// Tells the peers how far this node's journal has been written and synced.
    pub(super) fn report_progress(&mut self) {
        let Some(buffer) = self.lanes.journal() else { return };
        let (written, synced, is_written) = (buffer.changed_until(), buffer.synced(), buffer.is_empty());
        let node = &mut self.node;
        node.directories.marks_mut().report(
            &mut node.peers,
            node.view.now.mono_us,
            written,
            synced,
            is_written,
        );
    }
}

impl EngineView<'_> {
    /// The number of journal bytes that are waiting to be written.
    #[inline]
    pub fn unwritten_bytes(&self) -> usize {
        self.lanes.unwritten_bytes()
    }

    /// True if the oldest segments hold data that compaction cannot rewrite, such as records that a learner has
    /// received. Further compaction would not free these segments.
    pub fn needs_segments(&self) -> bool {
        let partition = self.journal_state.compaction().earliest().and_then(|index| self.lanes.get(index));
        partition.is_some_and(Partition::needs_segments)
    }

    /// True if replicas that were received from other nodes have yet to be written to the journal. Their senders wait
    /// for that.
    #[inline]
    pub fn has_unsaved(&self) -> bool {
        self.lanes.active_lanes().any(|lane| !lane.state.unsaved.is_empty())
            || self.journal_state.is_saving(self.lanes)
    }

    /// True if replicas that were received from other nodes have been written, but may not be synced yet.
    pub fn has_unsynced(&self) -> bool {
        self.journal_state.has_unsynced()
    }

    /// The oldest journal position that is still needed once everything written so far is synced.
    pub fn needed_from(&self) -> Position {
        self.journal_state.compaction().needed_from()
    }

    /// True while the journal is being read, and afterwards until this node has rejoined its cluster.
    pub fn is_loading(&self) -> bool {
        self.journal_state.replay().is_some()
    }

    /// Whether the journal is still being read.
    pub fn is_reading(&self) -> bool {
        self.journal_state.replay().is_some_and(|replay| !replay.is_read)
    }

    /// The partitions, in the order in which compaction rewrites them if the driver calls [`JournalHandle::turn_to_oldest`].
    pub fn compaction_turns(&self) -> Vec<Turn> {
        self.journal_state.compaction().turns(self.lanes.figures().map(|figures| match figures.has_replica {
            true => (figures.bytes + PARTITION_BYTES, !figures.is_unsaved),
            false => (0, true),
        }))
    }

    /// The number of bytes that compaction has written for its current partition.
    pub fn compacted_of_partition(&self) -> u64 {
        self.journal_state.compaction().done_bytes()
    }
}

/// The approximate number of journal bytes that a partition takes in addition to its entries.
const PARTITION_BYTES: u64 = 128;
