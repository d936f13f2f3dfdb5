//! The memory that a node holds on behalf of slow clients, and its one limit.
//!
//! The bytes that the ledger sets aside and the requests that are read ahead each own a part of the limit, so neither ever waits for
//! the other. Messages for subscribers and replies beyond their predictions cannot be slowed down. They borrow whatever is unused, and
//! their largest holders are closed while the buffers [are full](Buffers::is_full).

use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

/// The bytes of slow clients are set aside up to this sum. Further bytes stay in the budget for work in progress.
pub const SET_ASIDE_BYTES_MAX: usize = 128 << 20;

/// The sums of a node's buffers for clients. All threads share them.
#[derive(Debug)]
pub struct Buffers {
    /// Unread replies, unfinished commands and surplus, as the [`Ledger`](super::Ledger) has counted them.
    pub(super) slow: AtomicUsize,
    /// The requests that have been read ahead of clients that do not read.
    pub read_ahead: AtomicUsize,
    /// The messages for subscribers, with their queues.
    pub messages: AtomicUsize,
    limit: usize,
}

impl Default for Buffers {
    /// Buffers that are never full.
    fn default() -> Buffers {
        Buffers::new(usize::MAX, 0)
    }
}

impl Buffers {
    /// Empty buffers, of which the read-ahead owns `read_ahead_bytes`. The rest is large enough for `message_bytes`.
    pub fn new(read_ahead_bytes: usize, message_bytes: usize) -> Buffers {
        let limit: usize = read_ahead_bytes.saturating_add(message_bytes.max(SET_ASIDE_BYTES_MAX));
        let [slow, read_ahead, messages] = Default::default();
        Buffers { slow, read_ahead, messages, limit }
    }

    /// Whether the sum exceeds the limit.
    #[inline]
    pub fn is_full(&self) -> bool {
        self.slow.load(Relaxed) + self.read_ahead.load(Relaxed) + self.messages.load(Relaxed) > self.limit
    }
}
