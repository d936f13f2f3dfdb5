//! Resumes a node from its data directory after the journal has been replayed. Also journals *notes*, which record the
//! state of this node's directory and how far the journals of its peers reach. The notes later reveal a stale
//! directory: one that was set back to an older state.

use super::Engine;
use crate::journal::marks::{Mark, OwnNote, Standing};
use crate::journal::{Buffer, Condition, Item, Position, Replay, Replayed};
use crate::node::directories::{DirectoryMessage, SUPERSEDED};
use crate::node::recovery::{StoredCluster, StoredLog};
use crate::node::{DiscardedData, Marks};
use ringdove_core::ids::{Level, NodeId, VoterId};
use ringdove_core::table::Table;
use ringdove_core::time::Now;
use std::collections::BTreeSet;
use std::sync::Arc;

/// What a driver has found in a data directory, apart from the items of its journal.
#[derive(Clone, Debug)]
pub struct Arrival {
    /// The condition of the directory.
    pub condition: Condition,
    /// The end of the journal.
    pub end: Position,
    /// The Raft log, if the directory has a readable one.
    pub log: Option<StoredLog>,
    /// Whether the node was started with `--data-moved`.
    pub is_moved: bool,
}

/// Whether a Raft log belongs to this journal, and has every vote that was cast under its voter id.
fn is_intact(log: &StoredLog, replay: &Replay, table: &Table, is_moved: bool) -> bool {
    let is_own = match replay.own {
        // A backup of a running node copies the files one at a time, so the Raft log of a moved directory may be older
        // than its journal.
        Some(own) => own.voter == log.voter && (log.writes >= own.log_writes || is_moved),
        // Below cluster level 4, the voter id is the node id of the last process that used the directory.
        None => table.members.contains_key(&log.voter.first_process()),
    };
    // A node that was killed while it started a later incarnation (a continuation of the cluster with a new Raft group)
    // has left the old Raft group, but has no table of the new group. Such a log is unusable.
    // So is a log that has voters but lacks the group's first table, because no entry can be applied to it.
    is_own && (log.table.is_some() || (log.incarnation <= table.incarnation && log.voters.all().is_empty()))
}

impl Engine {
    /// Finishes the replay of the journal. If the journal records a cluster that this node belongs to, the node
    /// continues or rejoins that cluster, and the result is true. Otherwise the node looks for a cluster as usual.
    pub fn resume(&mut self, now: Now, arrival: Arrival) -> bool {
        self.node.view.set_now(now);
        let Arrival { condition, end, log, is_moved } = arrival;
        let Some(replay) = self.journal_state.replay_mut() else { return false };
        replay.is_read = true;
        let node = self.node.view.me;
        let processes = [&replay.originals[..], &replay.processes].concat();
        let is_whole = condition == Condition::Whole || replay.is_stopped;
        let mark = replay.own.map_or(Mark::default(), |own| Mark::at(own.run, end));
        let standing = match replay.own.and_then(|own| own.waits_with) {
            Some(kept) => Standing { is_whole: is_whole && kept.is_whole, ..kept },
            None => Standing { mark, is_whole },
        };
        let is_stale = replay.own.is_some_and(|own| own.is_stale) && !is_moved;
        let condition = if is_stale { Condition::Copied } else { condition };
        let voter = replay.own.map(|own| own.voter).or(log.as_ref().map(|log| log.voter));
        let own = OwnNote {
            voter: voter.unwrap_or(node.as_voter()),
            run: replay.own.map_or(1, |own| own.run.saturating_add(1)),
            log_writes: replay.own.map_or(0, |own| own.log_writes).min(match &log {
                Some(log) if is_moved => log.writes,
                _ => u64::MAX,
            }),
            waits_with: Some(standing),
            is_stale,
        };
        self.node.directories.marks_mut().resume(
            own,
            std::mem::take(&mut replay.ancestry),
            std::mem::take(&mut replay.peers),
            std::mem::take(&mut replay.peer_ancestries),
            is_moved,
            replay.own.is_some(),
        );
        // A node that has left its cluster looks for a new one.
        let lists_own = |table: &Table| processes.iter().any(|node| table.members.contains_key(node));
        let left = replay.table.as_ref().filter(|table| !lists_own(table)).map(|table| table.incarnation);
        if left.is_some() {
            self.node.joining.record_departure();
        }
        let Some(mut table) = replay.table.take().filter(lists_own) else {
            let keys = replay.keys() as u64;
            if let Some(former) = left.filter(|_| keys > 0) {
                let reason = "this node has left its cluster without handing over all its data";
                self.journal_state.record_discarded(DiscardedData { former, next: former, keys, reason });
            }
            self.journal_state.discard_replay();
            // Keep the node ids of the processes that used this directory before, because a cluster may have admitted
            // one of them without that process learning of it.
            self.node.start_without_cluster(
                if condition == Condition::Copied { Vec::new() } else { processes },
                standing,
            );
            self.journal_identity(now, Level::FIRST);
            return false;
        };
        // The segment has the level of the journal's table, whatever the Raft log proposes.
        let level: Level = table.level;
        let log =
            log.filter(|log| condition != Condition::Copied && is_intact(log, replay, &table, is_moved));
        if log.is_none()
            && condition != Condition::Copied
            && table.level >= Level::DURABLE
            && replay.own.is_some()
        {
            tracing::warn!(
                "the Raft log of the data directory is missing, damaged or older than the journal: this node keeps its data, \
                 and votes again once the others have admitted it"
            );
        }
        // The Raft log is always synced, whatever the journal's sync policy is, so it may be ahead of the journal.
        let logged = log.as_ref().and_then(|log| log.table.as_deref());
        if let Some(logged) =
            logged.filter(|it| it.level >= Level::DURABLE && it.supersedes(&table) && lists_own(it))
        {
            table = logged.clone();
        }
        // If the node ran alone, the copied directory is the only data that it can use. However, other nodes may have
        // joined the original after it was copied. The copy therefore continues as a separate cluster, so that those
        // nodes don't mistake it for a continuation of their own cluster.
        let is_alone = !is_stale
            && !self.node.joining.has_seeds()
            && table.members.keys().all(|member| processes.contains(member));
        if condition == Condition::Copied && is_alone {
            table.incarnation = table.incarnation.offshoot(node);
        }
        let is_copy = condition == Condition::Copied && !is_alone;
        let (ahead_ms, latest_ms, promised) = (replay.ahead_ms, replay.latest_ms(), replay.promised);
        if is_copy && let Some(journal) = self.journal() {
            journal.push(&Item::Copied);
        }
        let table = Arc::new(table);
        let met = BTreeSet::new();
        let stored = StoredCluster {
            table,
            log,
            voter,
            promised,
            ahead_ms,
            latest_ms,
            standing,
            is_copy,
            is_moved,
            met,
        };
        self.node.start_recovery(stored, processes);
        self.journal_state.set_level_at_start(level);
        self.journal_identity(now, level);
        true
    }

    /// Moves the replayed replicas into the newly created partitions, before the partitions are given their roles.
    pub(super) fn restore_replicas(&mut self, table: &Table) {
        if table.incarnation.0 == 0 || self.node.view.table.incarnation.0 != 0 {
            return;
        }
        let loss = self.node.finish_recovery(table);
        let Some(replay) = self.journal_state.finish_replay() else { return };
        if let Some((former, reason)) = loss.filter(|_| replay.keys() > 0) {
            let keys = replay.keys() as u64;
            tracing::warn!(%former, now = %table.incarnation, keys, "this node adopts the cluster's data, and its own writes may be lost: {reason}");
            self.journal_state.record_discarded(DiscardedData {
                former,
                next: table.incarnation,
                keys,
                reason,
            });
        }
        let now = self.node.view.now;
        for Replayed { id, mut replica, is_whole, is_reverted, known_loss, learner: (state, since) } in
            replay.into_replicas(&mut self.lanes)
        {
            let Some((partition, lane)) = self.lanes.enter(id) else { continue };
            if let Some(journal) = lane.journal.as_mut().filter(|_| is_reverted) {
                journal.push(&Item::Reverted { partition: id });
            }
            partition.restore_attachment(since, state);
            partition.known_loss = known_loss;
            match is_whole {
                true => {
                    // It is unknown when the entries were last used before the restart, so idle times count from now.
                    lane.memory.arena.reset_idle_times(now);
                    replica.is_back = true;
                    partition.replica = Some(replica);
                }
                // The replica is incomplete, because it was still being received from another node.
                false => lane.free_lazily(replica.shard),
            }
        }
    }

    /// Handles a peer's message about the peer's data directory, or about the local node's.
    pub(super) fn handle_directory_message(&mut self, from: NodeId, message: DirectoryMessage) {
        match message {
            // The check needs the sender's earlier progress reports. They are in the journal, which is still being
            // read. The sender will ask again.
            DirectoryMessage::Opened(_) if self.is_reading() => {}
            DirectoryMessage::Opened(store) => {
                if self.node.check_store(from, *store) {
                    let incarnation = self.table().incarnation;
                    self.record_data_loss(incarnation, incarnation, SUPERSEDED);
                }
            }
            DirectoryMessage::Witnessed(peer_ancestry) => self.node.check_witnessed(from, &peer_ancestry),
            DirectoryMessage::Descends(ancestry) => {
                self.node.directories.record_ancestry(&self.node.view, from, *ancestry);
            }
            DirectoryMessage::Checked { is_stale } => {
                if self.node.handle_check_result(from, is_stale) {
                    let incarnation = self.table().incarnation;
                    self.record_data_loss(
                        incarnation,
                        incarnation,
                        "the data directory had been set back to an older state",
                    );
                    self.node.directories.marks_mut().found_stale();
                    self.with_marks(|marks, journal| marks.write_own(journal));
                }
                self.journal_entry();
                self.node.tick_recovery(self.node.view.now);
            }
            DirectoryMessage::IsSeed => {
                self.node.joining.add_reverse_seed(&self.node.view, &self.node.directories, from)
            }
            DirectoryMessage::Reached(progress) => {
                // Journal the peer's progress now only if other items are waiting to be written. Otherwise it waits for
                // the next tick, because a separate write would delay replies.
                let is_member = !self.node.recovery.is_returning();
                if self.node.directories.record_progress(self.node.view.now, from, progress, is_member)
                    && self.unwritten_bytes() > 0
                {
                    self.journal_notes();
                }
            }
        }
    }

    /// Records that the Raft log of `voter` has synced this many changes.
    pub fn log_written(&mut self, voter: VoterId, writes: u64) {
        if self.node.directories.marks_mut().log_written(voter, writes) {
            self.with_marks(|marks, journal| marks.write_own(journal));
        }
    }

    /// Journals that this process has entered a cluster of level 4 or later. Does nothing until that is the case.
    pub(super) fn journal_entry(&mut self) {
        let (table, voter) = (self.table(), self.voter());
        if table.incarnation.0 != 0
            && table.level >= Level::DURABLE
            && self.node.directories.marks_mut().enter(voter)
        {
            self.with_marks(Marks::write_all);
        }
    }

    /// Journals the progress that peers have reported since the last call.
    pub(super) fn journal_notes(&mut self) {
        self.with_marks(Marks::write_notes);
        if self.table().level >= Level::ANCESTRY {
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
