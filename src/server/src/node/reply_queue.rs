//! A `ReplySink` that queues replies and messages until its task takes them. QUIC client connections and the handles of
//! an embedded node use it.

use super::ReplySink;
use super::messages::Messages;
use crate::wake::Wake;
use ringdove_core::pubsub::Delivery;
use ringdove_engine::partition::primary::ReplyBytes;
use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::rc::Rc;
use std::sync::Arc;

/// A sink that keeps replies and messages until its task takes them.
#[derive(Default)]
pub struct ReplyQueue {
    replies: RefCell<VecDeque<(u64, ReplyBytes)>>,
    messages: Messages,
    may_have_missed: Cell<bool>,
    wake: Wake,
    overflow: Wake,
}

impl ReplyQueue {
    /// An empty queue.
    pub fn new() -> Rc<ReplyQueue> {
        Rc::new(ReplyQueue::default())
    }

    /// Returns when there are replies or messages to take.
    pub async fn wake(&self) {
        self.wake.notified().await;
    }

    /// The messages that have arrived.
    pub fn messages(&self) -> &Messages {
        &self.messages
    }

    /// Whether messages may have been lost since the last call.
    pub fn take_missed(&self) -> bool {
        self.may_have_missed.replace(false)
    }

    /// Returns when the message queue has overflowed because the subscriber reads too slowly.
    pub async fn overflow(&self) {
        self.overflow.notified().await;
    }

    /// The next reply, with the number of its operation.
    pub fn next(&self) -> Option<(u64, ReplyBytes)> {
        self.replies.borrow_mut().pop_front()
    }
}

impl ReplySink for ReplyQueue {
    fn complete(&self, number: u64, reply: ReplyBytes) {
        self.replies.borrow_mut().push_back((number, reply));
        self.wake.notify();
    }

    fn deliver(&self, message: Arc<Delivery>) {
        if !self.messages.push(message) {
            self.overflow.notify();
        }
        self.wake.notify();
    }

    fn may_have_missed(&self) {
        self.may_have_missed.set(true);
        self.wake.notify();
    }

    fn wake(&self) {
        self.wake.notify();
    }
}
