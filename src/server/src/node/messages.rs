//! The bounded queue of pub/sub messages that have not yet been sent to a connection.

use ringdove_core::pubsub::Delivery;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::sync::Arc;

/// Maximum bytes queued for one connection. Beyond this limit the connection is closed, as Redis does with slow
/// subscribers. An empty queue accepts a message of any size.
const BYTES_MAX: usize = 32 << 20;

/// The messages that wait for one connection.
#[derive(Default)]
pub struct Messages {
    waiting: RefCell<VecDeque<Arc<Delivery>>>,
    bytes: Cell<usize>,
    has_overflowed: Cell<bool>,
}

impl Messages {
    /// Queues a message. Returns false if the queue overflows; in that case all queued messages and all later ones are
    /// dropped.
    pub fn push(&self, message: Arc<Delivery>) -> bool {
        if self.has_overflowed.get() {
            return false;
        }
        let bytes = self.bytes.get();
        if bytes > 0 && bytes + message.bytes() > BYTES_MAX {
            self.has_overflowed.set(true);
            self.waiting.take();
            self.bytes.set(0);
            return false;
        }
        self.bytes.set(bytes + message.bytes());
        self.waiting.borrow_mut().push_back(message);
        true
    }

    /// Takes the next message.
    pub fn next(&self) -> Option<Arc<Delivery>> {
        let next = self.waiting.borrow_mut().pop_front()?;
        self.bytes.set(self.bytes.get() - next.bytes());
        Some(next)
    }

    /// Total size of the queued messages. Messages shared with other connections count in full.
    pub fn bytes(&self) -> usize {
        self.bytes.get()
    }

    /// Whether messages were dropped because too many bytes waited.
    pub fn has_overflowed(&self) -> bool {
        self.has_overflowed.get()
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
