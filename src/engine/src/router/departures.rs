//! The connections whose clients have gone while operations were pending.
//!
//! **Invariant:** a write that may have run is not repeated once its client has gone. The client may have sent the write again
//! through another connection, and may have continued with later writes. The waiting operations that follow such a write are
//! dropped with it, because they may depend on it.

use crate::waiting::ReplyTo;
use std::collections::{BTreeMap, BTreeSet};

/// On average, the search for finished connections visits at most this many operations in a slow tick.
const VISITS_PER_TICK: usize = 4_096;

#[derive(Debug, Default)]
struct Departure {
    /// Until the connection is closed, it may submit the commands that it has already received.
    is_closed: bool,
    /// The number of its first operation that was not repeated.
    dropped_from: Option<u64>,
}

/// Such connections, by their sinks.
#[derive(Debug, Default)]
pub(crate) struct Departures {
    all: BTreeMap<u64, Departure>,
    /// The slow ticks since the last search.
    ticks: usize,
}

impl Departures {
    pub fn note(&mut self, sink: u64) {
        self.all.entry(sink).or_default();
    }

    /// Notes that a connection has been closed. `has_pending` is false if no operation waits at the node.
    pub fn close(&mut self, sink: u64, has_pending: bool) {
        match has_pending {
            true => self.all.entry(sink).or_default().is_closed = true,
            false => self.forget(sink),
        }
    }

    /// Whether the receiver of a reply has gone.
    pub fn includes(&self, reply_to: ReplyTo) -> bool {
        matches!(reply_to, ReplyTo::Local(request_id) if self.all.contains_key(&request_id.sink))
    }

    /// Decides whether an operation that has waited is dropped.
    pub fn drops(&mut self, reply_to: ReplyTo, may_have_run: bool) -> bool {
        let ReplyTo::Local(request_id) = reply_to else { return false };
        let Some(Departure { dropped_from, .. }) = self.all.get_mut(&request_id.sink) else { return false };
        if may_have_run && dropped_from.is_none_or(|first| request_id.number < first) {
            *dropped_from = Some(request_id.number);
        }
        dropped_from.is_some_and(|first| request_id.number >= first)
    }

    /// Counts a slow tick, and returns whether a search among `operations` is due. A late search only costs memory.
    pub fn is_search_due(&mut self, operations: usize) -> bool {
        self.ticks += 1;
        let is_due: bool = self.ticks * VISITS_PER_TICK >= operations;
        if is_due {
            self.ticks = 0;
        }
        is_due
    }

    /// The closed connections that none of the `pending` operations belongs to.
    pub fn finished(&self, pending: &mut dyn Iterator<Item = ReplyTo>) -> BTreeSet<u64> {
        let mut closed: BTreeSet<u64> =
            self.all.iter().filter(|(_, it)| it.is_closed).map(|(&sink, _)| sink).collect();
        while !closed.is_empty()
            && let Some(reply_to) = pending.next()
        {
            if let ReplyTo::Local(request_id) = reply_to {
                closed.remove(&request_id.sink);
            }
        }
        closed
    }

    pub fn forget(&mut self, sink: u64) {
        self.all.remove(&sink);
    }
}
