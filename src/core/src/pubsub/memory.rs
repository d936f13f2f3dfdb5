//! Counts the memory of the messages that wait for a node's subscribers. A message counts once, however many subscribers share it.

use crate::flow::Buffers;
use std::sync::Arc;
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
    buffers: Arc<Buffers>,
    subscriber_bytes_max: usize,
}

impl Default for MessageMemory {
    fn default() -> MessageMemory {
        MessageMemory::new(SUBSCRIBER_BYTES_DEFAULT, usize::MAX)
    }
}

impl MessageMemory {
    /// Allows each subscriber this many bytes of unread messages. The messages share their [`Buffers`] with `read_ahead_bytes` of
    /// requests.
    pub fn new(subscriber_bytes_max: usize, read_ahead_bytes: usize) -> MessageMemory {
        let buffers = Buffers::new(read_ahead_bytes, subscriber_bytes_max.saturating_mul(SCARCE));
        MessageMemory { buffers: Arc::new(buffers), subscriber_bytes_max }
    }

    /// The buffers of which the messages are a part.
    pub fn buffers(&self) -> &Arc<Buffers> {
        &self.buffers
    }

    /// Counts these bytes until the result is dropped.
    pub fn hold(self: &Arc<Self>, bytes: usize) -> HeldBytes {
        self.buffers.messages.fetch_add(bytes, Relaxed);
        HeldBytes { memory: self.clone(), bytes }
    }

    /// The bytes of all messages and of their queues.
    pub fn bytes(&self) -> usize {
        self.buffers.messages.load(Relaxed)
    }

    /// Whether subscribers that read nothing should be disconnected.
    pub fn is_scarce(&self) -> bool {
        self.bytes() / SCARCE > self.subscriber_bytes_max || self.buffers.is_full()
    }

    /// The bytes of unread messages beyond which a subscriber is disconnected now.
    pub fn subscriber_bytes_max(&self) -> usize {
        let is_full: bool = self.bytes() / FULL > self.subscriber_bytes_max || self.buffers.is_full();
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
        self.memory.buffers.messages.fetch_sub(self.bytes, Relaxed);
    }
}
