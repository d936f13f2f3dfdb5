//! The identity of a data directory: continuing with it after the journal has been read, and the notes that keep it checkable.

use super::Engine;
use crate::engine::ids::{Level, NodeId, VoterId};
use crate::engine::journal::marks::{Mark, OwnNote, Standing};
use crate::engine::journal::{Buffer, Condition, Item, Position, Replay, Rewriting};
use crate::engine::node::directories::StoreNews;
use crate::engine::node::recovery::{Home, StoredLog};
use crate::engine::node::{GivingWay, Marks};
use crate::engine::table::Table;
use crate::engine::time::Now;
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
        // The files of a running node's backup are copied one after the other.
        Some(own) => own.voter == log.voter && (log.writes >= own.log_writes || is_moved),
        // Below level 4, a voter id is that of the last process.
        None => table.members.contains_key(&log.voter.first_process()),
    };
    // A node that was killed while it began a later incarnation has left the earlier group, and has no table of the new one.
    is_own && (log.incarnation <= table.incarnation || log.table.is_some())
}

impl Engine {
    /// The whole journal has been read. The node continues or joins the cluster that was in it. Returns whether there was
    /// any; if not, the node looks for a cluster as usual.
    pub fn resume(&mut self, now: Now, arrival: Arrival) -> bool {
        self.node.facts.now = now;
        let Arrival { condition, end, log, is_moved } = arrival;
        let Some(replay) = self.replay.as_deref_mut() else { return false };
        replay.is_read = true;
        let node = self.node.facts.me;
        let originals = replay.originals.clone();
        let processes = [&originals[..], &replay.processes].concat();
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
        self.node.marks.resume(own, std::mem::take(&mut replay.peers), is_moved, replay.own.is_some());
        // A node that has left its cluster looks for a new one.
        let lists_own = |table: &Table| processes.iter().any(|node| table.members.contains_key(node));
        let Some(mut table) = replay.table.take().filter(lists_own) else {
            self.replay = None;
            // A cluster may have admitted one of them that never heard of it.
            self.journal_processes([node]);
            self.node
                .begins_folder(if condition == Condition::Copied { Vec::new() } else { processes }, standing);
            return false;
        };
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
        // The Raft log is synced under every policy, so it may be ahead of the journal.
        let logged = log.as_ref().and_then(|log| log.table.as_deref());
        if let Some(logged) =
            logged.filter(|it| it.level >= Level::DURABLE && it.supersedes(&table) && lists_own(it))
        {
            table = logged.clone();
        }
        // A node that runs alone has no other data than the copy. But other nodes may have joined the original later.
        // The copy continues as another cluster, so that they don't take it for a later incarnation of theirs.
        let is_alone = !is_stale
            && !self.node.is_given_seeds()
            && table.members.keys().all(|member| processes.contains(member));
        if condition == Condition::Copied && is_alone {
            table.incarnation = table.incarnation.offshoot(node);
        }
        let is_copy = condition == Condition::Copied && !is_alone;
        let (ahead_ms, latest_ms, promised) = (replay.ahead_ms, replay.latest_ms(), replay.promised);
        if is_copy && let Some(journal) = self.journal() {
            journal.push(&Item::Copied);
        }
        self.journal_processes(originals.into_iter().filter(|_| !is_copy).chain([node]));
        let table = Arc::new(table);
        let met = BTreeSet::new();
        let home =
            Home { table, log, voter, promised, ahead_ms, latest_ms, standing, is_copy, is_moved, met };
        self.node.returns(home, processes);
        true
    }

    /// Notes that these processes have used the directory, the last of which is this one.
    fn journal_processes(&mut self, processes: impl IntoIterator<Item = NodeId>) {
        self.with_marks(|marks, journal| {
            processes.into_iter().for_each(|node| journal.push(&Item::Process { node }));
            marks.write_own(journal);
        });
    }

    /// Puts the copies from the journal into the partitions, which are new, before they get their roles.
    pub(super) fn restore_copies(&mut self, table: &Table) {
        if table.incarnation.0 == 0 || self.node.facts.table.incarnation.0 != 0 {
            return;
        }
        let loss = self.node.has_entered(table);
        let Some(replay) = self.replay.take() else { return };
        self.rewriting = Rewriting::new(replay.needed_from());
        if let Some((former, reason)) = loss.filter(|_| replay.keys() > 0) {
            let keys = replay.keys() as u64;
            tracing::warn!(%former, now = %table.incarnation, keys, "this node gives way, and its own writes may be lost: {reason}");
            self.giving_way = Some(GivingWay { former, next: table.incarnation, keys, reason });
        }
        let now = self.node.facts.now;
        for (id, mut copy, is_whole, learnt) in replay.into_copies() {
            let Some((partition, lane)) = self.lanes.enter(id) else { continue };
            (partition.learnt, partition.learnt_since) = learnt;
            match is_whole {
                true => {
                    // Their last uses before the stop are unknown, also by the clock.
                    lane.memory.arena.begin_uses(now);
                    copy.is_back = true;
                    partition.copy = Some(copy);
                }
                // It was on its way from another node.
                false => lane.condemn(copy.shard),
            }
        }
    }

    /// Another node has news about its data directory, or about this node's.
    pub(super) fn store_news(&mut self, from: NodeId, news: StoreNews) {
        match news {
            // The notes to check it against are in the journal. The sender asks again.
            StoreNews::Opened(_) if self.is_reading() => {}
            StoreNews::Opened(store) => self.node.check_store(from, *store),
            StoreNews::Checked { is_stale } => {
                if self.node.was_checked(from, is_stale) {
                    let incarnation = self.table().incarnation;
                    self.gives_way(
                        incarnation,
                        incarnation,
                        "the data directory had been set back to an older state",
                    );
                    self.node.marks.found_stale();
                    self.with_marks(|marks, journal| marks.write_own(journal));
                }
                self.journal_entry();
                self.node.tick_recovery(self.node.facts.now);
            }
            StoreNews::IsSeed => self.node.is_seed_of(from),
            StoreNews::Reached(progress) => {
                // A note is written with the records that it came with. Alone, it waits for the next tick: a write of its own
                // would delay replies.
                if self.node.told_progress(from, progress) && self.unwritten_bytes() > 0 {
                    self.journal_notes();
                }
            }
        }
    }

    /// The Raft log of `voter` has synced this many changes.
    pub fn log_written(&mut self, voter: VoterId, writes: u64) {
        if self.node.marks.log_written(voter, writes) {
            self.with_marks(|marks, journal| marks.write_own(journal));
        }
    }

    /// Notes that this process is in a cluster of level 4 or later, once it is.
    pub(super) fn journal_entry(&mut self) {
        let (table, voter) = (self.table(), self.voter());
        if table.incarnation.0 != 0 && table.level >= Level::DURABLE && self.node.marks.enter(voter) {
            self.with_marks(Marks::write_all);
        }
    }

    /// Appends the notes about other directories that have changed.
    pub(super) fn journal_notes(&mut self) {
        self.with_marks(Marks::write_notes);
    }

    pub(super) fn with_marks(&mut self, write: impl FnOnce(&mut Marks, &mut Buffer)) {
        if let Some(journal) =
            self.lanes.lanes_mut().first_mut().and_then(|lane| lane.state.journal.as_deref_mut())
        {
            write(&mut self.node.marks, journal);
        }
    }

    /// Tells the peers how far the journal has come.
    pub(super) fn report_progress(&mut self) {
        let (mut written, mut synced, mut is_written) = (Position(0), Position(0), true);
        for buffer in self.lanes.lanes().iter().filter_map(|lane| lane.state.journal.as_deref()) {
            (written, synced) = (written.max(buffer.changed_until()), synced.max(buffer.synced()));
            is_written &= buffer.is_empty();
        }
        let node = &mut self.node;
        node.marks.report(&mut node.peers, node.facts.now.mono_us, written, synced, is_written);
    }
}
