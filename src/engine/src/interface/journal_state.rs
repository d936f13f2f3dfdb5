//! The engine's state for the journal: the replay at startup, compaction, and the replicas that wait for a sync.

use crate::interface::DiscardedData;
use crate::journal::{Buffer, Item, Position};
use crate::lane::Lanes;
use crate::persistence::{Compaction, ReplayState};
use ringdove_core::ids::{Level, PartitionId};
use ringdove_core::mutants::Mutant;

/// What the engine has read from the journal, and what it still has to write or sync.
#[derive(Default)]
pub(super) struct JournalState {
    /// The state replayed from the journal. It exists from the start of the replay until its replicas have been moved
    /// into the partitions.
    replay: Option<Box<ReplayState>>,
    compaction: Compaction,
    /// Describes data that this node has discarded, until the driver takes the notice and preserves the old journal for
    /// an operator.
    discarded_data: Option<DiscardedData>,
    /// Replicas that were received from other nodes and written to the journal, but are not synced yet. Each item has
    /// the journal position before the last write, the partition, and the snapshot attempt that built the replica.
    written: Vec<(Position, PartitionId, u64)>,
    /// The position up to which the journal is known to be synced.
    synced: Position,
    /// The offset of the cluster's time from the machine's wall clock, as last written to the journal.
    journaled_ahead_ms: i64,
    /// The level of the last partition table that the replay has found, if the node returns to that cluster.
    level_at_start: Option<Level>,
}

impl JournalState {
    /// The level of the segments that begin before the node has entered a cluster. The Raft log may propose a higher level.
    pub(super) fn level_at_start(&self) -> Level {
        self.level_at_start.unwrap_or(Level::FIRST)
    }

    pub(super) fn set_level_at_start(&mut self, level: Level) {
        self.level_at_start = Some(level);
    }

    /// The state that was replayed from the journal, until its replicas are moved into the partitions.
    #[inline]
    pub(super) fn replay(&self) -> Option<&ReplayState> {
        self.replay.as_deref()
    }

    pub(super) fn replay_mut(&mut self) -> Option<&mut ReplayState> {
        self.replay.as_deref_mut()
    }

    /// Drops the replayed state, because the journal records no cluster that this node belongs to.
    pub(super) fn discard_replay(&mut self) {
        self.replay = None;
    }

    /// Takes the replayed state, and makes compaction keep the segments that its replicas were read from.
    pub(super) fn finish_replay(&mut self) -> Option<Box<ReplayState>> {
        let replay = self.replay.take()?;
        self.compaction = Compaction::new(replay.needed_from());
        Some(replay)
    }

    pub(super) fn compaction(&self) -> &Compaction {
        &self.compaction
    }

    /// Keeps a notice of discarded data until the driver takes it.
    pub(super) fn record_discarded(&mut self, notice: DiscardedData) {
        self.discarded_data.get_or_insert(notice);
    }

    /// Appends the offset of the cluster's time, if it differs by at least `ms_min` from the offset last written.
    pub(super) fn write_time(&mut self, journal: &mut Buffer, ahead_ms: i64, ms_min: u64) {
        if (ahead_ms - self.journaled_ahead_ms).unsigned_abs() >= ms_min {
            journal.push(&Item::Time { ahead_ms });
            self.journaled_ahead_ms = ahead_ms;
        }
    }

    /// See [`Engine::begin_replay`](super::Engine::begin_replay).
    pub(super) fn begin_replay(&mut self) {
        self.replay = Some(Box::default());
    }

    /// See [`JournalHandle::turn_to_oldest`](super::JournalHandle::turn_to_oldest).
    pub(super) fn turn_to_oldest(&mut self, lanes: &Lanes) -> bool {
        if lanes.is_empty() {
            return false;
        }
        if self.compaction.partitions() != lanes.len() {
            // The node has joined its first cluster, or one with another number of partitions.
            self.compaction = Compaction::new(vec![Position::default(); lanes.len()]);
        }
        self.compaction.turn_to_oldest();
        true
    }

    /// See [`JournalHandle::rewrite`](super::JournalHandle::rewrite).
    pub(super) fn compact(&mut self, lanes: &mut Lanes, at: Position, bytes_max: usize) -> bool {
        if self.compaction.turn().is_none() {
            self.compaction = Compaction::new(vec![Position::default(); lanes.len()]);
        }
        // A received replica in a busy lane keeps its turn, because its sender would otherwise wait forever.
        let busy = self.compaction.turn().and_then(|turn| lanes.busy_figures(PartitionId(turn as u16)));
        let keeps_turn = self.compaction.reads() && busy.is_some_and(|figures| figures.is_unsaved);
        if !keeps_turn
            && !self.is_saving(lanes)
            && let Some(unsaved) = lanes.lanes_mut().find_map(|lane| lane.state.unsaved.pop_front())
        {
            self.compaction.turn_to(unsaved);
        }
        let Some(turn) = self.compaction.turn() else { return true };
        let id = PartitionId(turn as u16);
        if lanes.is_busy(id) {
            return false;
        }
        let Some((partition, lane)) = lanes.enter(id) else { return true };
        let Some(journal) = &mut lane.journal else { return true };
        if partition.paused_script().is_some() && !lane.view.config.mutation.is(Mutant::CompactDuringScript) {
            if !self.compaction.reads() && partition.replica.as_ref().is_some_and(|replica| !replica.is_saved)
            {
                lane.unsaved.push_back(partition.id);
            }
            return false;
        }
        if lane.compacting != Some(partition.id) {
            self.compaction.start_again();
        }
        self.compaction.add(lane.shared.drain(..));
        let is_written = self.compaction.step(partition, &lane.memory.arena, at, bytes_max, journal);
        lane.compacting = self.compaction.reads().then_some(partition.id);
        if is_written {
            partition.journal_after_rewrite(lane);
        }
        if let Some(replica) = partition.replica.as_mut().filter(|replica| is_written && !replica.is_saved) {
            replica.kept = None;
            self.written.push((at, partition.id, replica.attempt));
        }
        true
    }

    /// See [`EngineView::has_unsynced`](super::EngineView::has_unsynced).
    pub(super) fn has_unsynced(&self) -> bool {
        !self.written.is_empty()
    }

    /// See [`JournalHandle::synced`](super::JournalHandle::synced).
    pub(super) fn synced(&mut self, lanes: &mut Lanes, synced: Position) {
        self.synced = synced;
        self.apply_sync(lanes);
    }

    /// Marks the replicas as saved that the last sync has covered, except for those in busy lanes.
    pub(super) fn apply_sync(&mut self, lanes: &mut Lanes) {
        let is_due =
            |&mut (at, id, _): &mut (Position, PartitionId, u64)| at < self.synced && !lanes.is_busy(id);
        for (_, id, attempt) in self.written.extract_if(.., is_due).collect::<Vec<_>>() {
            let replica = lanes.enter(id).and_then(|(partition, _)| partition.replica.as_mut());
            replica
                .filter(|replica| replica.attempt == attempt)
                .into_iter()
                .for_each(|replica| replica.is_saved = true);
        }
    }

    /// See [`JournalHandle::take_discarded_data`](super::JournalHandle::take_discarded_data).
    #[inline]
    pub(super) fn take_discarded_data(&mut self) -> Option<DiscardedData> {
        self.discarded_data.take()
    }

    /// True if compaction is writing a replica that was received from another node.
    pub(super) fn is_saving(&self, lanes: &Lanes) -> bool {
        let turn = self.compaction.turn().filter(|_| self.compaction.reads());
        let partition = turn.and_then(|turn| lanes.get(turn));
        partition.is_some_and(|partition| partition.replica.as_ref().is_some_and(|replica| !replica.is_saved))
    }
}
