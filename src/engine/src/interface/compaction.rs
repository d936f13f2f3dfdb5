//! The engine's part in managing disk space. It reports the remaining compaction work, from which the driver works out
//! how much disk space compaction needs, and it restricts writes when the disk of this node or of a replica is full.

use super::Engine;
use crate::journal::Position;
use crate::journal::compaction::Turn;
use crate::message::Message;
use ringdove_core::ids::NodeId;

/// The approximate number of journal bytes that a partition takes in addition to its entries.
const PARTITION_BYTES: u64 = 128;
/// Another node's disk counts as full for this long after its last report. The state has to expire, because the message
/// that clears it may be lost when a link fails.
const FULL_FOR_US: u64 = 2_000_000;

impl Engine {
    /// The partitions, in the order in which compaction rewrites them if the driver calls [`Engine::turn_to_oldest`].
    pub fn compaction_turns(&self) -> Vec<Turn> {
        self.journal_state.compaction().turns(self.lanes.figures().map(|figures| match figures.has_replica {
            true => (figures.bytes + PARTITION_BYTES, !figures.is_unsaved),
            false => (0, true),
        }))
    }

    /// Makes [`Engine::rewrite`] continue with the partition that needs the oldest segments, unless it is in the middle
    /// of another one. Returns false if there are no partitions.
    pub fn turn_to_oldest(&mut self) -> bool {
        self.journal_state.turn_to_oldest(&self.lanes)
    }

    /// The bytes of entries that remain of a rewrite that the previous process did not finish. `None` if there is no such
    /// rewrite, or if the node has rejoined its cluster. The time of a call grows with the result.
    pub fn interrupted_rewrite_bytes(&self) -> Option<u64> {
        self.journal_state.replay()?.interrupted_rewrite_bytes(&self.lanes)
    }

    /// Appends about `bytes_max` bytes of the interrupted rewrite. `at` is the current end of the journal. Returns false if
    /// there is nothing to append.
    ///
    /// Call this directly after [`Engine::resume`]. Afterwards the driver must begin a new segment before it passes any other
    /// event to the engine: the appended items follow no partition table, so their segment must never become the first.
    pub fn continue_interrupted_rewrite(&mut self, at: Position, bytes_max: usize) -> bool {
        let now = self.node.view.now;
        let replay = self.journal_state.replay_mut();
        replay.is_some_and(|replay| replay.continue_rewrite(&mut self.lanes, now, at, bytes_max))
    }

    /// The number of bytes that compaction has written for its current partition.
    pub fn compacted_of_partition(&self) -> u64 {
        self.journal_state.compaction().done_bytes()
    }

    /// Sets whether the disk is full. While it is full, only commands that need no space are executed, both by this
    /// node and by the primaries of this node's replicas.
    pub fn set_disk_full(&mut self, is_full: bool) {
        if self.node.view.is_disk_full != is_full {
            self.node.view.edit().is_disk_full = is_full;
            self.send_disk_full();
        }
    }

    /// Sets whether the Raft log lacks the disk space to grow. While it does, this node adds nothing to a large catalog.
    pub fn set_raft_log_full(&mut self, is_full: bool) {
        self.node.view.edit().is_raft_log_full = is_full;
    }

    fn send_disk_full(&mut self) {
        let (view, peers) = (&self.node.view, &mut self.node.peers);
        for &member in view.table.members.keys() {
            peers.send_control(member, &Message::DiskFull(view.is_disk_full));
        }
    }

    /// Handles another node's report on whether its disk is full.
    pub(super) fn handle_disk_full(&mut self, from: NodeId, is_full: bool) {
        let view = self.node.view.edit();
        view.full_disks.retain(|(node, _)| *node != from);
        if is_full {
            view.full_disks.push((from, view.now.mono_us + FULL_FOR_US));
        }
    }

    /// Repeats the report that this node's disk is full, and expires the reports that other nodes have not repeated.
    pub(super) fn tick_full_disks(&mut self) {
        if self.node.view.is_disk_full {
            self.send_disk_full();
        }
        self.node.view.expire_full_disks();
    }

    /// Sets the length of the longest write for which the disk has room; `None` if it has room for any.
    pub fn set_disk_free_bytes(&mut self, bytes: Option<u64>) {
        if self.node.view.disk_free_bytes != bytes {
            self.node.view.edit().disk_free_bytes = bytes;
        }
    }
}
