//! The bounded queue of pub/sub messages that have not yet been sent to a connection.

use parking_lot::Mutex;
use ringdove_core::pubsub::Delivery;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicUsize};

/// Maximum bytes queued for one connection. Beyond this limit the connection is closed, as Redis does with slow
/// subscribers. An empty queue accepts a message of any size.
const BYTES_MAX: usize = 32 << 20;

/// The messages that wait for one connection.
#[derive(Default)]
pub struct Messages {
    waiting: Mutex<VecDeque<Arc<Delivery>>>,
    /// This field and the next one change only while `waiting` is locked.
    bytes: AtomicUsize,
    has_overflowed: AtomicBool,
}

impl Messages {
    /// Queues a message. Returns false if the queue overflows; in that case all queued messages and all later ones are
    /// dropped.
    pub fn push(&self, message: Arc<Delivery>) -> bool {
        let mut waiting = self.waiting.lock();
        if self.has_overflowed.load(Relaxed) {
            return false;
        }
        let bytes = self.bytes.load(Relaxed);
        if bytes > 0 && bytes + message.bytes() > BYTES_MAX {
            self.has_overflowed.store(true, Relaxed);
            *waiting = VecDeque::new();
            self.bytes.store(0, Relaxed);
            return false;
        }
        self.bytes.store(bytes + message.bytes(), Relaxed);
        waiting.push_back(message);
        true
    }

    /// Takes the next message.
    pub fn next(&self) -> Option<Arc<Delivery>> {
        if self.bytes() == 0 {
            return None;
        }
        let mut waiting = self.waiting.lock();
        let next = waiting.pop_front()?;
        self.bytes.store(self.bytes.load(Relaxed) - next.bytes(), Relaxed);
        Some(next)
    }

    /// Total size of the queued messages. Messages shared with other connections count in full.
    pub fn bytes(&self) -> usize {
        self.bytes.load(Relaxed)
    }

    /// Whether messages were dropped because too many bytes waited.
    pub fn has_overflowed(&self) -> bool {
        self.has_overflowed.load(Relaxed)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use bytes::Bytes;
    use ringdove_core::pubsub::Kind;

    #[test]
    fn an_overflow_drops_all_messages() {
        let message = |bytes| {
            let payload = Bytes::from(vec![0; bytes]);
            Arc::new(Delivery { kind: Kind::Channel, pattern: None, channel: Bytes::new(), payload })
        };
        let messages = Messages::default();
        assert!(messages.push(message(BYTES_MAX * 2)), "one may be longer");
        assert!(messages.next().is_some() && messages.bytes() == 0);
        assert!(messages.push(message(BYTES_MAX / 2)) && messages.push(message(BYTES_MAX / 4)));
        assert!(!messages.push(message(BYTES_MAX / 2)) && !messages.push(message(1)));
        assert!(messages.has_overflowed() && messages.next().is_none() && messages.bytes() == 0);
    }
}
