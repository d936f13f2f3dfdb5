//! The connections whose clients have gone while operations were pending.
//!
//! **Invariant:** a write that may have run is not repeated once its client has gone. The client may have sent the write again
//! through another connection, and may have continued with later writes.

use crate::waiting::ReplyTo;
use std::collections::{BTreeMap, BTreeSet};

/// Maps the sink of each such connection to whether the connection has been closed. Until then, it may submit the
/// commands that it has already received.
#[derive(Debug, Default)]
pub(crate) struct Departures(BTreeMap<u64, bool>);

impl Departures {
    pub fn note(&mut self, sink: u64) {
        self.0.entry(sink).or_default();
    }

    /// Notes that a connection has been closed. `has_pending` is false if no operation waits at the node.
    pub fn close(&mut self, sink: u64, has_pending: bool) {
        _ = if has_pending { self.0.insert(sink, true) } else { self.0.remove(&sink) };
    }

    /// Whether the receiver of a reply has gone.
    pub fn includes(&self, reply_to: ReplyTo) -> bool {
        matches!(reply_to, ReplyTo::Local(request_id) if self.0.contains_key(&request_id.sink))
    }

    /// The closed connections that none of the `pending` operations belongs to.
    pub fn finished(&self, pending: &mut dyn Iterator<Item = ReplyTo>) -> BTreeSet<u64> {
        let mut closed: BTreeSet<u64> =
            self.0.iter().filter(|(_, is_closed)| **is_closed).map(|(&sink, _)| sink).collect();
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
        self.0.remove(&sink);
    }
}
