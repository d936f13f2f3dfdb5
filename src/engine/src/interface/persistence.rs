//! The engine's interface to the journal. At startup, the driver passes in the frames that it reads from disk. While
//! the node runs, the driver takes the items to write, drives compaction, and reports what has been synced.

use super::Engine;
use crate::journal::{Buffer, Item, Position, ReplayError, tables};
use crate::node::Marks;
use crate::partition::Partition;
use ringdove_core::ids::{Level, NodeId, PartitionId, TableVersion};
use ringdove_core::mutants::Mutant;
use ringdove_core::table::Table;
use ringdove_core::time::Now;
use ringdove_store::PreparedBlock;

/// The offset between the cluster's time and the wall clock is journaled again once it has changed by this many
/// milliseconds.
const TIME_MS_MIN: u64 = 100;

impl Engine {
    // ---- At the start ----

    /// Prepares to replay the journal of a data directory. Clients are told to wait at least until [`Engine::resume`].
    /// If the journal shows that this node belongs to a cluster, they wait until the replicas are restored.
    pub fn begin_replay(&mut self) {
        self.journal_state.begin_replay()
    }

    /// Allows the replay to continue if parts of the journal are missing.
    pub fn accept_gaps(&mut self) {
        if let Some(replay) = self.journal_state.replay_mut() {
            replay.accepts_gaps = true;
        }
    }

    /// Applies the items of the journal's next frame, which is at this position.
    ///
    /// # Errors
    /// See [`ReplayError`]. The node can't start with this journal.
    pub fn replay(&mut self, now: Now, at: Position, items: &[u8]) -> Result<(), ReplayError> {
        self.node.view.set_now(now);
        match self.journal_state.replay_mut() {
            Some(replay) => replay.apply(&mut self.lanes, now, at, items),
            None => Ok(()),
        }
    }

    /// Gives a preallocated block from `prepared` to each lane whose arena has none in reserve.
    pub fn stock(&mut self, prepared: impl Fn() -> Option<PreparedBlock>) {
        self.lanes.lanes_mut().for_each(|lane| lane.state.memory.arena.stock(&prepared));
    }

    /// True if an earlier start found that the journal was copied, and the node has not been in a cluster since.
    pub fn is_copied(&self) -> bool {
        self.journal_state.replay().is_some_and(|replay| !replay.originals.is_empty())
    }

    /// True if the journal has no partition table, which makes its contents unusable.
    pub fn lacks_table(&self) -> bool {
        self.journal_state.replay().is_some_and(|replay| replay.table.is_none())
    }

    /// True if the journal's oldest segment begins at `first`, but earlier segments are still needed.
    pub fn lacks_segments(&self, first: Position) -> bool {
        let removed_before = self.journal_state.replay().and_then(|replay| replay.removed_before);
        removed_before.is_some_and(|before| first > before)
    }

    // ---- While the node runs ----

    /// Returns a buffer of journal items that are not written yet. The driver must write these items before it acts on
    /// any output that the engine produced after them. Call this until it returns `None`, and [clear](Buffer::clear)
    /// each buffer.
    #[inline]
    pub fn unwritten(&mut self) -> Option<&mut Buffer> {
        self.lanes.journal().filter(|buffer| !buffer.is_empty())
    }

    /// The buffer for items that concern the whole node; `None` if the node keeps no journal.
    pub(super) fn journal(&mut self) -> Option<&mut Buffer> {
        self.lanes.journal()
    }

    /// Writes a partition table to the journal, if there is one. Catalog entries that the table of version `since`
    /// already had are left out.
    pub(super) fn journal_table(&mut self, table: &Table, since: TableVersion) {
        self.lanes.journal();
        self.journal_table_ahead(table, since);
    }

    /// Like [`Engine::journal_table`], but the table precedes the items that are still in the lanes.
    fn journal_table_ahead(&mut self, table: &Table, since: TableVersion) {
        if let Some(journal) = self.lanes.journal_ahead()
            && table.incarnation.0 != 0
            && let Ok(table) = tables::encode(table, since)
        {
            journal.push(&Item::Table { node: self.node.view.me, table: &table });
        }
    }

    /// The number of journal bytes that are waiting to be written.
    #[inline]
    pub fn unwritten_bytes(&self) -> usize {
        self.lanes.unwritten_bytes()
    }

    /// Appends the items that start a new segment, so that the segment can be read without the earlier ones.
    pub fn begin_segment(&mut self, now: Now) {
        let omits_catalog = self.config().mutation.is(Mutant::SegmentWithoutCatalog);
        let since = if omits_catalog { self.table().version } else { TableVersion(0) };
        // Other threads may have added records since the last write, and a segment must begin with the table. The journal
        // may have the latest table already, and a replay of an older one would discard the records of new learners.
        self.journal_table_ahead(&self.latest_table().clone(), since);
        let is_member: bool = self.table().incarnation.0 != 0;
        let level: Level = if is_member { self.table().level } else { self.journal_state.level_at_start() };
        self.journal_identity(now, level);
    }

    /// Appends everything that the journal knows about this directory and its peers, as far as `level` has items for it.
    ///
    /// **Invariant:** any segment may become the oldest one, so every segment has these items. That includes the segment
    /// that a start begins, which gets its partition table when the node has rejoined its cluster.
    pub(super) fn journal_identity(&mut self, now: Now, level: Level) {
        // A node that has not rejoined its cluster yet has no table, and any of its processes may still be listed.
        let table: &Table = self.table();
        let may_be_listed =
            |process: &&NodeId| table.incarnation.0 == 0 || table.members.contains_key(process);
        let earlier = self.node.directories.processes().iter().filter(may_be_listed);
        for node in earlier.copied().chain([self.me()]).collect::<Vec<_>>() {
            if let Some(journal) = self.journal() {
                journal.push(&Item::Process { node });
            }
        }
        if level >= Level::ANCESTRY {
            self.with_marks(Marks::write_ancestry);
        }
        self.with_marks(Marks::write_all);
        self.journal_promise();
        self.journal_time(now, 0);
    }

    /// Journals this node's consent to another node starting a new incarnation of the cluster. Does nothing if the
    /// local node has already reached that incarnation or a later one.
    pub(super) fn journal_promise(&mut self) {
        let (incarnation, present) =
            (self.node.directories.promised(), self.node.recovery.former_incarnation(&self.node.view));
        if incarnation > present
            && incarnation.same_lineage(present)
            && let Some(journal) = self.journal()
        {
            journal.push(&Item::Promised { incarnation });
        }
    }

    /// Journals that the segments before this position are no longer needed. The driver may remove them once this item
    /// is synced.
    pub fn journal_removed(&mut self, before: Position) {
        if let Some(journal) = self.journal() {
            journal.push(&Item::Removed { before });
        }
    }

    /// Journals the offset between the cluster's time and the wall clock, if it has changed by at least `ms_min`
    /// milliseconds.
    pub(super) fn journal_time(&mut self, now: Now, ms_min: u64) {
        let ahead_ms = self.node.time_ahead_ms(now);
        if let Some(journal) = self.lanes.journal() {
            self.journal_state.write_time(journal, ahead_ms, ms_min);
        }
    }

    /// Appends an item with no new information, so that the driver writes a frame. That frame records how much of the
    /// journal is synced.
    pub fn journal_mark(&mut self, now: Now) {
        self.journal_time(now, 0);
    }

    /// The cluster level (the set of protocol features) recorded in the journal, or else the level at which this node
    /// would form a cluster.
    pub fn journaled_level(&self) -> Level {
        let table = self.journal_state.replay().and_then(|replay| replay.table.as_ref());
        table.map_or_else(|| self.node.first_level(), |table| table.level)
    }

    pub(super) fn tick_journal(&mut self, now: Now) {
        self.journal_time(now, TIME_MS_MIN);
    }

    /// Runs one step of compaction: appends about `bytes_max` bytes of the partition whose turn it is. `at` is the
    /// current end of the journal. Returns false if compaction has to wait for a paused script or a job.
    pub fn rewrite(&mut self, at: Position, bytes_max: usize) -> bool {
        self.journal_state.compact(&mut self.lanes, at, bytes_max)
    }

    /// True if the oldest segments hold data that compaction cannot rewrite, such as records that a learner has
    /// received. Further compaction would not free these segments.
    pub fn needs_segments(&self) -> bool {
        let partition = self.journal_state.compaction().earliest().and_then(|index| self.lanes.get(index));
        partition.is_some_and(Partition::needs_segments)
    }

    /// Drops from the journal the data that keeps the oldest segments alive (see `needs_segments`), because disk space
    /// is more important.
    pub fn release_segments(&mut self) {
        let Some(index) = self.journal_state.compaction().earliest() else { return };
        if let Some((partition, lane)) = self.lanes.enter(PartitionId(index as u16)) {
            partition.release_segments(lane);
        }
    }

    /// True if replicas that were received from other nodes have yet to be written to the journal. Their senders wait
    /// for that.
    #[inline]
    pub fn has_unsaved(&self) -> bool {
        self.lanes.active_lanes().any(|lane| !lane.state.unsaved.is_empty())
            || self.journal_state.is_saving(&self.lanes)
    }

    /// True if replicas that were received from other nodes have been written, but may not be synced yet.
    pub fn has_unsynced(&self) -> bool {
        self.journal_state.has_unsynced()
    }

    /// Tells the engine that the journal is synced up to this position.
    pub fn synced(&mut self, synced: Position) {
        self.journal_state.synced(&mut self.lanes, synced)
    }

    /// The oldest journal position that is still needed once everything written so far is synced.
    pub fn needed_from(&self) -> Position {
        self.journal_state.compaction().needed_from()
    }

    /// Tells the other nodes whether this node's disk is falling behind with the journal. Returns true if the disk is
    /// behind but replies need not wait for it, because each write soon reaches the disk of another node.
    pub fn set_disk_late(&mut self, is_late: bool) -> bool {
        self.node.directories.set_disk_late(&mut self.node.peers, is_late);
        is_late && self.node.directories.others_keep_up(&self.node.view, &self.node.peers)
    }

    /// Journals that the node is stopping cleanly. No operation may be executed after this call.
    pub fn end_journal(&mut self) {
        self.lanes().lanes_mut().for_each(|lane| lane.each(Partition::journal_commit));
        if let Some(journal) = self.journal() {
            journal.push(&Item::Stopped);
        }
    }

    /// The number of keys replayed from the journal, including keys that have expired since.
    pub fn loaded_keys(&self) -> usize {
        self.journal_state.replay().map_or(0, |replay| replay.keys())
    }

    /// True while the journal is being read, and afterwards until this node has rejoined its cluster.
    pub fn is_loading(&self) -> bool {
        self.journal_state.replay().is_some()
    }

    /// Whether the journal is still being read.
    pub fn is_reading(&self) -> bool {
        self.journal_state.replay().is_some_and(|replay| !replay.is_read)
    }
}
