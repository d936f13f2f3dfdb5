//! Defers the operations of one connection that may not be sent yet, without delaying those of other connections.
//!
//! **Invariant:** no write is sent while an earlier read of the same connection and the same key is in flight. A read can
//! therefore always be repeated after a failover. A relay may return one operation and pass the next one on, so a relayed
//! operation waits for any earlier operation of its connection and its key.
//!
//! A write is also deferred while its [window](super::tags::Window) is full. All later operations of the connection on the
//! partition then wait behind the deferred one.
//!
//! Other connections pass a deferred write, and a client that has given up its connection may use one of those. The writes of
//! such a connection therefore do not wait for its reads, which are then not repeated. If they find the window full, the whole
//! route waits with them.

use crate::waiting::{Gone, Parked};
use ringdove_commands::command::Flags;
use ringdove_commands::op::Op;
use ringdove_core::hashed_map::HashedMap;
use ringdove_core::ids::MapId;
use ringdove_core::key::KeyRef;
use smallvec::SmallVec;
use std::collections::VecDeque;
use std::collections::hash_map::Entry;

/// The keys of an operation that later operations may have to wait for: the hash of its only key, or else all keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Claim(Option<u64>);

impl Claim {
    pub fn of(op: &Op<'_>) -> Claim {
        let is_named: bool = !op.spec.flags.has(Flags::ANY_KEY) && op.spec.target_database(op.args).is_none();
        let mut keys = op.spec.keys.of(op.args).filter(|_| is_named);
        let only_key: Option<&[u8]> = keys.next().filter(|_| keys.next().is_none());
        // The hash leaves the map out, because SWAPDB may change it between two operations.
        let known: Option<u64> = op.key_hash.filter(|_| op.map == MapId(0));
        Claim(only_key.map(|key| known.unwrap_or_else(|| KeyRef::new(MapId(0), key).hash)))
    }

    fn overlaps(self, other: Claim) -> bool {
        self == other || self.0.is_none() || other.0.is_none()
    }
}

/// An operation that has not been sent.
#[derive(Debug)]
pub(crate) struct Deferred {
    pub parked: Parked,
    /// See [`Op::is_unordered`].
    pub is_unordered: bool,
}

/// What the first deferred operation of a connection waits for.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Awaited {
    /// The answer to an operation of the same connection.
    #[default]
    Answer,
    /// Room in the window.
    Window,
    /// Nothing: the connection is about to have its turn.
    Turn,
}

/// What one connection has on one route.
#[derive(Debug, Default)]
struct Line {
    /// The claims of the operations in flight.
    claims: SmallVec<[Claim; 2]>,
    deferred: VecDeque<Deferred>,
    awaited: Awaited,
}

/// The lines of one route, by connection. No line is empty.
#[derive(Debug, Default)]
pub(crate) struct Lines {
    all: HashedMap<Line>,
    /// The number of lines with deferred operations.
    deferring: usize,
    /// The connections whose answers have arrived.
    answered: VecDeque<u64>,
    /// The connections that wait for the window, in the order of their turns.
    at_window: VecDeque<u64>,
}

impl Lines {
    /// Whether a new operation of a connection has to wait. `claim` returns `None` if it may pass the operations in flight.
    #[inline]
    pub fn holds_back(&self, sink: u64, claim: impl FnOnce() -> Option<Claim>) -> bool {
        !self.all.is_empty()
            && self.all.get(&sink).is_some_and(|line| {
                !line.deferred.is_empty()
                    || claim().is_some_and(|claim| line.claims.iter().any(|other| other.overlaps(claim)))
            })
    }

    pub(super) fn claim(&mut self, sink: u64, claim: Claim) {
        self.all.entry(sink).or_default().claims.push(claim);
    }

    pub(super) fn release(&mut self, sink: u64, claim: Claim) {
        let Entry::Occupied(mut entry) = self.all.entry(sink) else { return };
        let line: &mut Line = entry.get_mut();
        if let Some(at) = line.claims.iter().position(|&other| other == claim) {
            line.claims.remove(at);
        }
        if line.claims.is_empty() && line.deferred.is_empty() {
            entry.remove();
        }
    }

    #[inline]
    pub(super) fn has_deferred(&self) -> bool {
        self.deferring > 0
    }

    pub(super) fn has_deferred_of(&self, sink: u64) -> bool {
        self.all.get(&sink).is_some_and(|line| !line.deferred.is_empty())
    }

    pub(super) fn deferred(&self) -> impl Iterator<Item = &Parked> {
        self.all.values().flat_map(|line| &line.deferred).map(|deferred| &deferred.parked)
    }

    /// Notes that an operation of a connection is no longer in flight.
    pub(super) fn note_answer(&mut self, sink: u64) {
        if let Some(line) = self.all.get_mut(&sink)
            && !line.deferred.is_empty()
            && line.awaited == Awaited::Answer
        {
            line.awaited = Awaited::Turn;
            self.answered.push_back(sink);
        }
    }

    /// Adds operations behind the deferred operations of their connection. If there are none, they wait for `awaited`.
    pub(super) fn defer(&mut self, sink: u64, mut deferred: VecDeque<Deferred>, awaited: Awaited) {
        let line: &mut Line = self.all.entry(sink).or_default();
        if !line.deferred.is_empty() {
            return line.deferred.append(&mut deferred);
        }
        (line.deferred, line.awaited) = (deferred, awaited);
        self.deferring += 1;
        self.at_window.extend((awaited == Awaited::Window).then_some(sink));
    }

    /// The next connection whose answer has arrived.
    pub fn next_answered(&mut self) -> Option<u64> {
        self.answered.pop_front()
    }

    /// The next connection that waits for the window.
    pub fn next_at_window(&mut self) -> Option<u64> {
        self.at_window.pop_front()
    }

    /// Gives the next turn at the window to the connection that has just been deferred.
    pub fn keep_turn(&mut self) {
        self.at_window.rotate_right(1);
    }

    /// Takes the deferred operations of a connection.
    pub(super) fn take(&mut self, sink: u64) -> VecDeque<Deferred> {
        let Entry::Occupied(mut entry) = self.all.entry(sink) else { return VecDeque::new() };
        let deferred: VecDeque<Deferred> = std::mem::take(&mut entry.get_mut().deferred);
        if entry.get().claims.is_empty() {
            entry.remove();
        }
        self.deferring -= usize::from(!deferred.is_empty());
        deferred
    }

    /// Takes the deferred operations of the connection `sink` that `gone` cancels.
    pub(super) fn take_cancelled(&mut self, sink: u64, gone: &Gone) -> Vec<Parked> {
        let is_cancelled = |deferred: &Deferred| deferred.parked.is_cancelled_by(gone);
        let Some(line) = self.all.get_mut(&sink) else { return Vec::new() };
        let cancelled: VecDeque<Deferred>;
        if line.deferred.iter().all(is_cancelled) {
            cancelled = self.take(sink);
        } else {
            (cancelled, line.deferred) =
                std::mem::take(&mut line.deferred).into_iter().partition(is_cancelled);
        }
        cancelled.into_iter().map(|deferred| deferred.parked).collect()
    }

    /// Takes all deferred operations. Those of each connection keep their order.
    pub(super) fn take_all(&mut self) -> Vec<Parked> {
        let mut taken: Vec<Parked> = Vec::new();
        self.all.retain(|_, line| {
            taken.extend(line.deferred.drain(..).map(|deferred| deferred.parked));
            !line.claims.is_empty()
        });
        self.deferring = 0;
        self.answered.clear();
        self.at_window.clear();
        taken
    }
}
