//! Counts the memory of the messages that wait for a node's subscribers. A message counts once, however many subscribers share it.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;

/// The default limit on the unread messages of one subscriber.
pub const SUBSCRIBER_BYTES_DEFAULT: usize = 32 << 20;
/// Memory is scarce once all messages take this multiple of one subscriber's limit.
const SCARCE: usize = 4;
/// Beyond this multiple, the limit of each subscriber is divided by [`SHRINKAGE`].
const FULL: usize = 8;
const SHRINKAGE: usize = 32;

/// The memory of all messages at one node.
#[derive(Debug)]
pub struct MessageMemory {
    bytes: AtomicUsize,
    subscriber_bytes_max: usize,
}

impl Default for MessageMemory {
    fn default() -> MessageMemory {
        MessageMemory::new(SUBSCRIBER_BYTES_DEFAULT)
    }
}

impl MessageMemory {
    /// Allows each subscriber this many bytes of unread messages.
    pub fn new(subscriber_bytes_max: usize) -> MessageMemory {
        MessageMemory { bytes: AtomicUsize::new(0), subscriber_bytes_max }
    }

    /// Counts these bytes until the result is dropped.
    pub fn hold(self: &Arc<Self>, bytes: usize) -> HeldBytes {
        self.bytes.fetch_add(bytes, Relaxed);
        HeldBytes { memory: self.clone(), bytes }
    }

    /// The bytes of all messages and of their queues.
    pub fn bytes(&self) -> usize {
        self.bytes.load(Relaxed)
    }

    /// Whether subscribers that read nothing should be disconnected.
    pub fn is_scarce(&self) -> bool {
        self.bytes() / SCARCE > self.subscriber_bytes_max
    }

    /// The bytes of unread messages beyond which a subscriber is disconnected now.
    pub fn subscriber_bytes_max(&self) -> usize {
        let is_full: bool = self.bytes() / FULL > self.subscriber_bytes_max;
        self.subscriber_bytes_max / if is_full { SHRINKAGE } else { 1 }
    }
}

/// Bytes that are counted in a [`MessageMemory`].
#[derive(Debug)]
pub struct HeldBytes {
    memory: Arc<MessageMemory>,
    bytes: usize,
}

impl HeldBytes {
    /// The memory in which the bytes are counted.
    pub fn memory(&self) -> &Arc<MessageMemory> {
        &self.memory
    }
}

impl Drop for HeldBytes {
    fn drop(&mut self) {
        self.memory.bytes.fetch_sub(self.bytes, Relaxed);
    }
}
