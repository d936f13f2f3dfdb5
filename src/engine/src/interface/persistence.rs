//! The engine's interface to the journal. At startup, the driver passes in the frames that it reads from disk. While
//! the node runs, the driver takes the items to write, drives compaction, and reports what has been synced.

use super::Engine;
use crate::journal::{Buffer, Compaction, Item, Position, ReplayError};
use crate::node::Marks;
use crate::partition::Partition;
use ringdove_core::ids::{Level, PartitionId};
use ringdove_core::time::Now;
use ringdove_store::PreparedBlock;

/// The offset between the cluster's time and the wall clock is journaled again once it has changed by this many
/// milliseconds.
const TIME_MS_MIN: u64 = 100;

impl Engine {
    // ---- At the start ----

    /// Prepares to replay the journal of a data directory. Clients are told to wait at least until
    /// [`Engine::resume`], and until the replicas are restored if the journal belongs to a cluster.
    pub fn begin_replay(&mut self) {
        self.replay = Some(Box::default());
    }

    /// Allows the replay to continue if parts of the journal are missing.
    pub fn accept_gaps(&mut self) {
        self.replay.iter_mut().for_each(|replay| replay.accepts_gaps = true);
    }

    /// Applies the items of the journal's next frame, which is at this position.
    ///
    /// # Errors
    /// See [`ReplayError`]. The node can't start with this journal.
    pub fn replay(&mut self, now: Now, at: Position, items: &[u8]) -> Result<(), ReplayError> {
        self.node.view.now = now;
        match &mut self.replay {
            Some(replay) => replay.apply(&mut self.lanes, now, at, items),
            None => Ok(()),
        }
    }

    /// Gives a preallocated block from `prepared` to each lane whose arena has none in reserve.
    pub fn stock(&mut self, prepared: impl Fn() -> Option<PreparedBlock>) {
        self.lanes.lanes_mut().iter_mut().for_each(|lane| lane.state.memory.arena.stock(&prepared));
    }

    /// True if an earlier start found that the journal was copied, and the node has not been in a cluster since.
    pub fn is_copied(&self) -> bool {
        self.replay.as_ref().is_some_and(|replay| !replay.originals.is_empty())
    }

    /// True if the journal has no partition table, which makes its contents unusable.
    pub fn lacks_table(&self) -> bool {
        self.replay.as_ref().is_some_and(|replay| replay.table.is_none())
    }

    /// True if the journal's oldest segment begins at `first`, but earlier segments are still needed.
    pub fn lacks_segments(&self, first: Position) -> bool {
        let removed_before = self.replay.as_ref().and_then(|replay| replay.removed_before);
        removed_before.is_some_and(|before| first > before)
    }

    // ---- While the node runs ----

    /// Returns a buffer of journal items that are not written yet. The driver must write these items before it acts on
    /// any output that the engine produced after them. Call this until it returns `None`, and [clear](Buffer::clear)
    /// each buffer.
    #[inline]
    pub fn unwritten(&mut self) -> Option<&mut Buffer> {
        let mut buffers =
            self.lanes.lanes_mut().iter_mut().filter_map(|lane| lane.state.journal.as_deref_mut());
        buffers.find(|buffer| !buffer.is_empty())
    }

    /// The buffer for items that concern the whole node; `None` if the node keeps no journal.
    pub(super) fn journal(&mut self) -> Option<&mut Buffer> {
        self.lanes.lanes_mut().first_mut()?.state.journal.as_deref_mut()
    }

    /// The number of journal bytes that are waiting to be written.
    #[inline]
    pub fn unwritten_bytes(&self) -> usize {
        let buffers = self.lanes.lanes().iter().filter_map(|lane| lane.state.journal.as_deref());
        buffers.map(Buffer::len).sum()
    }

    /// Appends the items that start a new segment, so that the segment can be read without the earlier ones.
    pub fn begin_segment(&mut self, now: Now) {
        for lane in self.lanes.lanes_mut() {
            lane.journal_table();
        }
        let members = &self.node.view.table.members;
        let earlier = self.node.processes().iter().filter(|process| members.contains_key(process));
        for node in earlier.copied().collect::<Vec<_>>() {
            if let Some(journal) = self.journal() {
                journal.push(&Item::Process { node });
            }
        }
        self.with_marks(Marks::write_all);
        self.journal_promise();
        self.journal_time(now, 0);
    }

    /// Journals the incarnation that this node has allowed another node to start, unless this node already knows that
    /// incarnation or a later one.
    pub(super) fn journal_promise(&mut self) {
        let (incarnation, present) = (self.node.directories.promised(), self.node.former_incarnation());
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
        if (ahead_ms - self.journaled_ahead_ms).unsigned_abs() < ms_min {
            return;
        }
        if let Some(journal) = self.journal() {
            journal.push(&Item::Time { ahead_ms });
            self.journaled_ahead_ms = ahead_ms;
        }
    }

    /// Appends an item with no new information, so that the driver writes a frame. That frame records how much of the
    /// journal is synced.
    pub fn journal_mark(&mut self, now: Now) {
        self.journal_time(now, 0);
    }

    /// The cluster level recorded in the journal, or else the level at which this node would form a cluster.
    pub fn journaled_level(&self) -> Level {
        let table = self.replay.as_ref().and_then(|replay| replay.table.as_ref());
        table.map_or_else(|| self.node.first_level(), |table| table.level)
    }

    pub(super) fn tick_journal(&mut self, now: Now) {
        self.journal_time(now, TIME_MS_MIN);
    }

    /// Runs one step of compaction: appends about `bytes_max` bytes of the partition whose turn it is. `at` is the
    /// current end of the journal.
    pub fn rewrite(&mut self, at: Position, bytes_max: usize) {
        if self.compaction.turn().is_none() {
            self.compaction = Compaction::new(vec![Position::default(); self.lanes.len()]);
        }
        if !self.is_saving()
            && let Some(unsaved) =
                self.lanes.lanes_mut().iter_mut().find_map(|lane| lane.state.unsaved.pop_front())
        {
            self.compaction.turn_to(unsaved);
        }
        let Some(turn) = self.compaction.turn() else { return };
        let Some((partition, lane)) = self.lanes.enter(PartitionId(turn as u16)) else { return };
        let Some(journal) = &mut lane.journal else { return };
        if lane.rewritten != Some(partition.id) {
            self.compaction.start_again();
        }
        self.compaction.add(lane.shared.drain(..));
        let is_written = self.compaction.step(partition, &lane.memory.arena, at, bytes_max, journal);
        lane.rewritten = self.compaction.reads().then_some(partition.id);
        if let Some(replica) = partition.replica.as_mut().filter(|replica| is_written && !replica.is_saved) {
            replica.kept = None;
            self.written.push((at, partition.id, replica.attempt));
        }
    }

    /// True if the oldest segments hold data that compaction cannot rewrite, such as records that a learner has
    /// received. Further compaction would not free these segments.
    pub fn needs_segments(&self) -> bool {
        let partition = self.compaction.earliest().and_then(|index| self.lanes.get(index));
        partition.is_some_and(Partition::needs_segments)
    }

    /// Drops from the journal the data that keeps the oldest segments alive (see `needs_segments`), because disk space
    /// is more important.
    pub fn let_segments_go(&mut self) {
        let Some(index) = self.compaction.earliest() else { return };
        if let Some((partition, lane)) = self.lanes.enter(PartitionId(index as u16)) {
            partition.let_segments_go(lane);
        }
    }

    /// True if compaction is writing a replica that was received from another node.
    fn is_saving(&self) -> bool {
        let turn = self.compaction.turn().filter(|_| self.compaction.reads());
        let partition = turn.and_then(|turn| self.lanes.get(turn));
        partition.is_some_and(|partition| partition.replica.as_ref().is_some_and(|replica| !replica.is_saved))
    }

    /// True if replicas that were received from other nodes have yet to be written to the journal. Their senders wait
    /// for that.
    #[inline]
    pub fn has_unsaved(&self) -> bool {
        self.lanes.lanes().iter().any(|lane| !lane.state.unsaved.is_empty()) || self.is_saving()
    }

    /// True if replicas that were received from other nodes have been written, but may not be synced yet.
    pub fn has_unsynced(&self) -> bool {
        !self.written.is_empty()
    }

    /// Tells the engine that the journal is synced up to this position.
    pub fn synced(&mut self, synced: Position) {
        for (_, id, attempt) in self.written.extract_if(.., |(at, ..)| *at < synced) {
            let replica = self.lanes.enter(id).and_then(|(partition, _)| partition.replica.as_mut());
            replica
                .filter(|replica| replica.attempt == attempt)
                .into_iter()
                .for_each(|replica| replica.is_saved = true);
        }
    }

    /// The oldest journal position that is still needed once everything written so far is synced.
    pub fn needed_from(&self) -> Position {
        self.compaction.needed_from()
    }

    /// Tells the other nodes whether this node's disk is falling behind with the journal. Returns true if the disk is
    /// behind but replies need not wait for it, because each write soon reaches the disk of another node.
    pub fn set_disk_late(&mut self, is_late: bool) -> bool {
        self.node.set_disk_late(is_late);
        is_late && self.node.others_keep_up()
    }

    /// Journals that the node is stopping cleanly. No operation may be executed after this call.
    pub fn end_journal(&mut self) {
        if let Some(journal) = self.journal() {
            journal.push(&Item::Stopped);
        }
    }

    /// The number of keys replayed from the journal, including keys that have expired since.
    pub fn loaded_keys(&self) -> usize {
        self.replay.as_ref().map_or(0, |replay| replay.keys())
    }

    /// True while the journal is being read, or while its data waits for the rest of the cluster.
    pub fn is_loading(&self) -> bool {
        self.replay.is_some()
    }

    /// Whether the journal is still being read.
    pub fn is_reading(&self) -> bool {
        self.replay.as_ref().is_some_and(|replay| !replay.is_read)
    }
}
