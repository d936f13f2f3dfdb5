//! Defers the operations of one connection that may not be sent yet, without delaying those of other connections.
//!
//! **Invariant:** no write is sent while an earlier read of the same connection and the same key is in flight. A read can
//! therefore always be repeated after a failover. A relay may return one operation and pass the next one on, so a relayed
//! operation waits for any earlier operation of its connection and its key.
//!
//! A write is also deferred while its [window](super::tags::Window) is full. All later operations of the connection on the
//! partition then wait behind the deferred one.

use crate::waiting::Parked;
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

/// What one connection has on one route.
#[derive(Debug, Default)]
struct Line {
    /// The claims of the operations in flight.
    claims: SmallVec<[Claim; 2]>,
    deferred: VecDeque<Deferred>,
}

/// The lines of one route, by connection. No line is empty.
#[derive(Debug, Default)]
pub(crate) struct Lines {
    all: HashedMap<Line>,
    /// The connections with deferred operations, in the order of their turns.
    turns: VecDeque<u64>,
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
        !self.turns.is_empty()
    }

    pub(super) fn deferred(&self) -> impl Iterator<Item = &Parked> {
        self.turns.iter().flat_map(|sink| &self.all[sink].deferred).map(|deferred| &deferred.parked)
    }

    /// Adds an operation behind the deferred operations of its connection.
    pub(super) fn defer(&mut self, sink: u64, deferred: Deferred) {
        let line: &mut Line = self.all.entry(sink).or_default();
        if line.deferred.is_empty() {
            self.turns.push_back(sink);
        }
        line.deferred.push_back(deferred);
    }

    /// Takes the deferred operations of each connection, in the order of the turns.
    pub(super) fn take_deferred(&mut self) -> Vec<(u64, VecDeque<Deferred>)> {
        let take = |sink: u64| {
            let Entry::Occupied(mut entry) = self.all.entry(sink) else { return None };
            let deferred: VecDeque<Deferred> = std::mem::take(&mut entry.get_mut().deferred);
            if entry.get().claims.is_empty() {
                entry.remove();
            }
            Some((sink, deferred))
        };
        self.turns.drain(..).filter_map(take).collect()
    }

    /// Returns what remains of the operations from [`Lines::take_deferred`]. The connection gets the last turn.
    pub(super) fn put_back(&mut self, sink: u64, deferred: VecDeque<Deferred>) {
        if !deferred.is_empty() {
            self.turns.push_back(sink);
            self.all.entry(sink).or_default().deferred = deferred;
        }
    }
}
