//! The journal: what a driver writes to disk, and reads at the next start.

use super::Engine;
use crate::engine::ids::{Level, PartitionId};
use crate::engine::journal::{Buffer, Item, Position, ReplayError, Rewriting};
use crate::engine::node::Marks;
use crate::engine::partition::Partition;
use crate::engine::store::PreparedBlock;
use crate::engine::time::Now;

/// Smaller changes of the cluster's time against the machine's wall clock aren't written, in milliseconds.
const TIME_MS_MIN: u64 = 100;

impl Engine {
    // ---- At the start ----

    /// The node has a data folder, which is about to be read: until [`Engine::resume`], clients are told to wait.
    pub fn begin_replay(&mut self) {
        self.replay = Some(Box::default());
    }

    /// Parts of the journal may be missing: the node continues with the rest.
    pub fn accept_gaps(&mut self) {
        self.replay.iter_mut().for_each(|replay| replay.accepts_gaps = true);
    }

    /// Applies the items of the journal's next frame, which is at this position.
    ///
    /// # Errors
    /// See [`ReplayError`]. The node can't start with this journal.
    pub fn replay(&mut self, now: Now, at: Position, items: &[u8]) -> Result<(), ReplayError> {
        self.node.facts.now = now;
        match &mut self.replay {
            Some(replay) => replay.apply(&mut self.lanes, now, at, items),
            None => Ok(()),
        }
    }

    /// Takes memory for the next entries from `prepared`, as far as it lacks some.
    pub fn stock(&mut self, prepared: impl Fn() -> Option<PreparedBlock>) {
        self.lanes.lanes_mut().iter_mut().for_each(|lane| lane.state.memory.arena.stock(&prepared));
    }

    /// Whether the journal is a copy, as an earlier start has found, and the node has been in no cluster since.
    pub fn is_copied(&self) -> bool {
        self.replay.as_ref().is_some_and(|replay| !replay.originals.is_empty())
    }

    /// Whether the journal has no partition table: nothing in it can be used.
    pub fn lacks_table(&self) -> bool {
        self.replay.as_ref().is_some_and(|replay| replay.table.is_none())
    }

    /// Whether segments are missing in a journal whose first one begins at this position.
    pub fn lacks_segments(&self, first: Position) -> bool {
        let removed_before = self.replay.as_ref().and_then(|replay| replay.removed_before);
        removed_before.is_some_and(|before| first > before)
    }

    // ---- While the node runs ----

    /// Items that have to be written before anything that the engine has put out since they were added. Call it until
    /// it returns `None`, and [clear](Buffer::clear) each buffer.
    #[inline]
    pub fn unwritten(&mut self) -> Option<&mut Buffer> {
        let mut buffers =
            self.lanes.lanes_mut().iter_mut().filter_map(|lane| lane.state.journal.as_deref_mut());
        buffers.find(|buffer| !buffer.is_empty())
    }

    /// The buffer for items of the whole node, if there is a journal.
    pub(super) fn journal(&mut self) -> Option<&mut Buffer> {
        self.lanes.lanes_mut().first_mut()?.state.journal.as_deref_mut()
    }

    /// Bytes that are to be written.
    #[inline]
    pub fn unwritten_bytes(&self) -> usize {
        let buffers = self.lanes.lanes().iter().filter_map(|lane| lane.state.journal.as_deref());
        buffers.map(Buffer::len).sum()
    }

    /// A segment begins at this position: it can be read without those before it.
    pub fn begin_segment(&mut self, now: Now) {
        for lane in self.lanes.lanes_mut() {
            lane.journal_table();
        }
        let members = &self.node.facts.table.members;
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

    /// Notes which incarnation another node may have begun with this one's consent, unless a later one is known.
    pub(super) fn journal_promise(&mut self) {
        let (incarnation, present) = (self.node.directories.promised(), self.node.former_incarnation());
        if incarnation > present
            && incarnation.same_lineage(present)
            && let Some(journal) = self.journal()
        {
            journal.push(&Item::Promised { incarnation });
        }
    }

    /// Notes that the segments before this position are no longer needed. They may be removed once that is on the disk.
    pub fn journal_removed(&mut self, before: Position) {
        if let Some(journal) = self.journal() {
            journal.push(&Item::Removed { before });
        }
    }

    /// Notes the cluster's time against the machine's wall clock, if they have moved by this many milliseconds.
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

    /// Adds an item without news: its frame records what is on the disk.
    pub fn journal_mark(&mut self, now: Now) {
        self.journal_time(now, 0);
    }

    /// The level of the cluster that the journal has, or of the one that this node would form.
    pub fn journaled_level(&self) -> Level {
        let table = self.replay.as_ref().and_then(|replay| replay.table.as_ref());
        table.map_or_else(|| self.node.first_level(), |table| table.level)
    }

    pub(super) fn tick_journal(&mut self, now: Now) {
        self.journal_time(now, TIME_MS_MIN);
    }

    /// Appends about `bytes_max` bytes of a partition that was written long ago. `at` is the end of what has been
    /// written.
    pub fn rewrite(&mut self, at: Position, bytes_max: usize) {
        if self.rewriting.turn().is_none() {
            self.rewriting = Rewriting::new(vec![Position::default(); self.lanes.len()]);
        }
        if !self.is_saving()
            && let Some(unsaved) =
                self.lanes.lanes_mut().iter_mut().find_map(|lane| lane.state.unsaved.pop_front())
        {
            self.rewriting.turn_to(unsaved);
        }
        let Some(turn) = self.rewriting.turn() else { return };
        let Some((partition, lane)) = self.lanes.enter(PartitionId(turn as u16)) else { return };
        let Some(journal) = &mut lane.journal else { return };
        if lane.rewritten != Some(partition.id) {
            self.rewriting.start_again();
        }
        self.rewriting.add(lane.shared.drain(..));
        let is_written = self.rewriting.step(partition, &lane.memory.arena, at, bytes_max, journal);
        lane.rewritten = self.rewriting.reads().then_some(partition.id);
        if let Some(copy) = partition.copy.as_mut().filter(|copy| is_written && !copy.is_saved) {
            copy.kept = None;
            self.written.push((at, partition.id, copy.attempt));
        }
    }

    /// Whether earlier segments are needed for records that a learner has received. To write partitions again would not help
    /// then.
    pub fn needs_segments(&self) -> bool {
        let partition = self.rewriting.earliest().and_then(|index| self.lanes.get(index));
        partition.is_some_and(Partition::needs_segments)
    }

    /// Gives up the records for which segments are needed: the disk is more important.
    pub fn let_segments_go(&mut self) {
        let Some(index) = self.rewriting.earliest() else { return };
        if let Some((partition, lane)) = self.lanes.enter(PartitionId(index as u16)) {
            partition.let_segments_go(lane);
        }
    }

    /// Whether a copy that came from another node is being written.
    fn is_saving(&self) -> bool {
        let turn = self.rewriting.turn().filter(|_| self.rewriting.reads());
        let partition = turn.and_then(|turn| self.lanes.get(turn));
        partition.is_some_and(|partition| partition.copy.as_ref().is_some_and(|copy| !copy.is_saved))
    }

    /// Whether copies came from other nodes that are yet to be written. Their senders wait for that.
    #[inline]
    pub fn has_unsaved(&self) -> bool {
        self.lanes.lanes().iter().any(|lane| !lane.state.unsaved.is_empty()) || self.is_saving()
    }

    /// Whether such copies are written and may not be on the disk yet.
    pub fn has_unsynced(&self) -> bool {
        !self.written.is_empty()
    }

    /// Everything in the journal before this position is on the disk.
    pub fn synced(&mut self, synced: Position) {
        for (_, id, attempt) in self.written.extract_if(.., |(at, ..)| *at < synced) {
            let copy = self.lanes.enter(id).and_then(|(partition, _)| partition.copy.as_mut());
            copy.filter(|copy| copy.attempt == attempt).into_iter().for_each(|copy| copy.is_saved = true);
        }
    }

    /// The position in the journal before which nothing is needed once everything written so far is on the disk.
    pub fn needed_from(&self) -> Position {
        self.rewriting.needed_from()
    }

    /// Tells the other nodes whether this node's disk falls behind with the journal. Returns whether replies needn't wait for
    /// it, as each write is soon on another node's disk.
    pub fn set_disk_late(&mut self, is_late: bool) -> bool {
        self.node.set_disk_late(is_late);
        is_late && self.node.others_keep_up()
    }

    /// The node stops on purpose: nothing is executed any more.
    pub fn end_journal(&mut self) {
        if let Some(journal) = self.journal() {
            journal.push(&Item::Stopped);
        }
    }

    /// Keys that the journal had, those that have expired since included.
    pub fn loaded_keys(&self) -> usize {
        self.replay.as_ref().map_or(0, |replay| replay.keys())
    }

    /// Whether the data in the journal is still being read, or waits for the rest of the cluster.
    pub fn is_loading(&self) -> bool {
        self.replay.is_some()
    }

    /// Whether the journal is still being read.
    pub fn is_reading(&self) -> bool {
        self.replay.as_ref().is_some_and(|replay| !replay.is_read)
    }
}
