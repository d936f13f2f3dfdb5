//! The exchange of [marks](crate::engine::journal::marks) between running nodes: this node's reports, and its notes about the
//! reports of others.

use super::directories::{Store, StoreNews};
use crate::engine::ids::{NodeId, VoterId};
use crate::engine::journal::marks::{Mark, OwnNote, PeerNote, Progress};
use crate::engine::journal::{Buffer, Item, Position};
use crate::engine::message::Message;
use crate::engine::peers::Peers;
use std::collections::{BTreeMap, BTreeSet};

/// A peer that gets no records or acknowledgements is sent a report at most this often.
const REPORT_EVERY_US: u64 = 100_000;
/// The number of notes about directories of former members that are kept.
const FORMER_NOTES_MAX: usize = 256;

/// This node's reports and notes.
#[derive(Debug, Default)]
pub struct Marks {
    /// The note about this node's own directory; `None` without one.
    own: Option<OwnNote>,
    journaling: Journaling,
    /// The peers that have checked this node's directory, each with the last report that it was sent, and when.
    reported: BTreeMap<NodeId, (Progress, u64)>,
    notes: BTreeMap<VoterId, PeerNote>,
    /// The notes that are not in the journal yet.
    unwritten: BTreeSet<VoterId>,
    /// The notes that came with a moved directory. The directories of a restored cluster were copied at different moments, so
    /// these notes say nothing against another moved directory.
    moved: BTreeSet<VoterId>,
}

/// What the journal says about this process.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Journaling {
    /// Nothing: the cluster's level has no notes.
    #[default]
    Off,
    /// That it waits for its cluster, or for a peer to check the directory.
    Waiting,
    /// That it is in the cluster; the note is about to be written.
    Entering,
    /// That it is in the cluster; the note is before this position.
    Entered(Position),
}

impl Marks {
    /// Continues with the notes of a journal. `is_journaled` says whether the journal's level has notes.
    pub fn resume(
        &mut self,
        own: OwnNote,
        notes: BTreeMap<VoterId, PeerNote>,
        is_moved: bool,
        is_journaled: bool,
    ) {
        self.own = Some(own);
        self.journaling = if is_journaled { Journaling::Waiting } else { Journaling::Off };
        self.moved = notes.keys().copied().filter(|_| is_moved).collect();
        self.notes = notes;
    }

    /// The node is in a cluster whose level has notes, under this voter id. Returns whether that is news for the journal.
    pub fn enter(&mut self, voter: VoterId) -> bool {
        let Some(own) = &mut self.own else { return false };
        let before = (*own, self.journaling);
        if own.voter != voter {
            (own.voter, own.log_writes, own.is_stale) = (voter, 0, false);
        }
        if matches!(self.journaling, Journaling::Off | Journaling::Waiting) {
            self.journaling = Journaling::Waiting;
            if !self.reported.is_empty() && !own.is_stale {
                (own.waits_with, self.journaling) = (None, Journaling::Entering);
            }
        }
        before != (*own, self.journaling)
    }

    /// A peer has found this node's directory stale. That holds until the directory has a new voter id.
    pub fn found_stale(&mut self) {
        self.own.iter_mut().for_each(|own| own.is_stale = true);
    }

    /// The Raft log of `voter` has synced this many changes. Returns whether that is news for the journal.
    pub fn log_written(&mut self, voter: VoterId, writes: u64) -> bool {
        let own = self.own.as_mut().filter(|own| own.voter == voter && own.log_writes < writes);
        own.map(|own| own.log_writes = writes).is_some()
    }

    /// Appends the note about this node's own directory.
    pub fn write_own(&self, journal: &mut Buffer) {
        if let Some(own) = self.own.filter(|_| self.journaling != Journaling::Off) {
            journal.push(&Item::Own(own));
        }
    }

    /// Appends all notes, for a new segment.
    pub fn write_all(&mut self, journal: &mut Buffer) {
        self.write_own(journal);
        self.unwritten.extend(self.notes.keys());
        self.write_notes(journal);
    }

    /// Appends the notes about peers that have changed.
    pub fn write_notes(&mut self, journal: &mut Buffer) {
        if self.journaling == Journaling::Off {
            return;
        }
        while let Some(voter) = self.unwritten.pop_first() {
            self.notes.get(&voter).into_iter().for_each(|&note| journal.push(&Item::Peer(note)));
        }
    }

    /// Sends the peers this node's progress, if it has changed. `written` is the end of its changes in the journal once the
    /// buffers are written, which happens before any message leaves; `is_written` says whether they are empty already.
    ///
    /// The report travels in the same frame as records and acknowledgements. So a peer that has those also knows that this
    /// node's journal must have them.
    pub fn report(
        &mut self,
        peers: &mut Peers,
        now_us: u64,
        written: Position,
        synced: Position,
        is_written: bool,
    ) {
        if self.journaling == Journaling::Entering && is_written {
            self.journaling = Journaling::Entered(written);
        }
        let synced = match self.journaling {
            Journaling::Off | Journaling::Waiting => return,
            Journaling::Entered(entered) if synced >= entered => Some(synced.min(written)),
            // After a power cut, the journal may not know that this process was in the cluster.
            Journaling::Entering | Journaling::Entered(_) => None,
        };
        let Some(OwnNote { run, .. }) = self.own else { return };
        let synced = synced.map_or(Mark::default(), |synced| Mark::at(run, synced));
        let progress = Progress { written: Mark::at(run, written), synced };
        for (&node, (reported, sent_us)) in &mut self.reported {
            if *reported != progress && (peers.has_mail_for(node) || now_us >= *sent_us + REPORT_EVERY_US) {
                (*reported, *sent_us) = (progress, now_us);
                peers.send(node, &Message::Store(StoreNews::Reached(progress)));
            }
        }
    }

    /// Notes the report of `process`, whose directory has this voter id.
    pub(super) fn note(&mut self, process: NodeId, voter: VoterId, progress: Progress) {
        let note = self.notes.entry(voter).or_insert(PeerNote { voter, process, progress });
        // Frames may overtake each other.
        if note.process != process
            || (note.progress.written, note.progress.synced) <= (progress.written, progress.synced)
        {
            *note = PeerNote { voter, process, progress };
        }
        self.moved.remove(&voter);
        self.unwritten.insert(voter);
    }

    /// Whether the directory that `node` announces, and that the `earlier` processes have used, lacks anything that one of
    /// its processes had reported here.
    pub(super) fn finds_stale(&self, node: NodeId, earlier: &[NodeId], store: &Store) -> bool {
        self.notes.values().any(|note| {
            (note.voter == store.voter || earlier.contains(&note.process))
                && note.process != node
                && !(store.is_moved && self.moved.contains(&note.voter))
                && store.standing.lacks(&note.progress)
        })
    }

    /// Drops notes about directories that are no members any more, once there are too many of them.
    pub(super) fn retain_notes(&mut self, is_member: impl Fn(VoterId) -> bool) {
        if self.notes.len() > FORMER_NOTES_MAX {
            let former: Vec<VoterId> =
                self.notes.keys().copied().filter(|&voter| !is_member(voter)).collect();
            for voter in former.into_iter().skip(FORMER_NOTES_MAX) {
                self.notes.remove(&voter);
                self.moved.remove(&voter);
            }
        }
    }

    /// A peer has checked this node's directory.
    pub(super) fn answered(&mut self, node: NodeId) {
        self.reported.entry(node).or_default();
    }

    /// A peer has yet to check this node's directory.
    pub(super) fn awaits_answer(&mut self, node: NodeId) {
        self.reported.remove(&node);
    }

    pub(super) fn has_answered(&self, node: NodeId) -> bool {
        self.reported.contains_key(&node)
    }

    pub(super) fn retain_peers(&mut self, is_linked: impl Fn(NodeId) -> bool) {
        self.reported.retain(|&node, _| is_linked(node));
    }
}
