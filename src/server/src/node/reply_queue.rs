//! A `ReplySink` that queues replies and messages until its task takes them. QUIC client connections and the handles of
//! an embedded node use it.

use super::ReplySink;
use super::messages::Messages;
use crate::handoff::Wake;
use parking_lot::Mutex;
use ringdove_commands::op::ReplyBytes;
use ringdove_core::flow::Holdings;
use ringdove_core::pubsub::Delivery;
use std::collections::VecDeque;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;

/// The replies that wait for one client, each with the number of its operation. A reader that finds none takes no lock,
/// so it may miss a reply that has just arrived. The writer must therefore wake the reader afterwards.
#[derive(Default)]
pub(super) struct Replies {
    waiting: Mutex<VecDeque<(u64, ReplyBytes)>>,
    /// Changes only while `waiting` is locked.
    has_some: AtomicBool,
}

impl Replies {
    pub(super) fn extend(&self, replies: impl IntoIterator<Item = (u64, ReplyBytes)>) {
        let mut waiting = self.waiting.lock();
        waiting.extend(replies);
        self.has_some.store(!waiting.is_empty(), Relaxed);
    }

    #[inline]
    pub(super) fn is_empty(&self) -> bool {
        !self.has_some.load(Relaxed)
    }

    fn next(&self) -> Option<(u64, ReplyBytes)> {
        let mut waiting = (!self.is_empty()).then(|| self.waiting.lock())?;
        self.has_some.store(waiting.len() > 1, Relaxed);
        waiting.pop_front()
    }

    /// Adds these replies to the holdings of a client that does not read, and has `running` commands.
    pub(super) fn unread_with(&self, holdings: Holdings, running: usize) -> Holdings {
        let waiting = self.waiting.lock();
        let output: usize = holdings.output + waiting.iter().map(|(_, reply)| reply.len()).sum::<usize>();
        Holdings {
            output,
            is_unread: true,
            is_answered: holdings.is_answered || waiting.len() >= running,
            ..holdings
        }
    }

    /// Waits for the replies to the `running` commands of a client that has gone, and drops those replies. The commands stay
    /// charged meanwhile, or clients could exceed the budget by giving up and connecting again.
    pub(super) async fn outlast(&self, wake: &Wake, running: usize) {
        /// Longer than the default timeout of operations.
        const WAIT_MAX: Duration = Duration::from_secs(10);
        let replied = async {
            for _ in 0..running {
                while self.next().is_none() {
                    wake.notified().await;
                }
            }
        };
        let _still_running = tokio::time::timeout(WAIT_MAX, replied).await;
    }

    /// Moves all replies to `empty`.
    pub(super) fn take_all(&self, empty: &mut VecDeque<(u64, ReplyBytes)>) {
        let mut waiting = self.waiting.lock();
        self.has_some.store(false, Relaxed);
        std::mem::swap(&mut *waiting, empty);
    }
}

/// A sink that keeps replies and messages until its task takes them.
#[derive(Default)]
pub struct ReplyQueue {
    pub(super) replies: Replies,
    messages: Messages,
    may_have_missed: AtomicBool,
    pub(super) wake: Wake,
    overflow: Wake,
}

impl ReplyQueue {
    /// An empty queue.
    pub fn new() -> Arc<ReplyQueue> {
        Arc::new(ReplyQueue::default())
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
        self.may_have_missed.load(Relaxed) && self.may_have_missed.swap(false, Relaxed)
    }

    /// Returns when the message queue has overflowed because the subscriber reads too slowly.
    pub async fn overflow(&self) {
        self.overflow.notified().await;
    }

    /// The next reply, with the number of its operation.
    pub fn next(&self) -> Option<(u64, ReplyBytes)> {
        self.replies.next()
    }
}

impl ReplySink for ReplyQueue {
    fn complete(&self, number: u64, reply: ReplyBytes) {
        self.replies.extend([(number, reply)]);
        self.wake.notify();
    }

    fn complete_all(&self, replies: &mut dyn Iterator<Item = (u64, ReplyBytes)>) {
        self.replies.extend(replies);
        self.wake.notify();
    }

    fn deliver(&self, message: Arc<Delivery>) {
        if !self.messages.push(message) {
            self.overflow.notify();
        }
        self.wake.notify();
    }

    fn may_have_missed(&self) {
        self.may_have_missed.store(true, Relaxed);
        self.wake.notify();
    }

    fn wake(&self) {
        self.wake.notify();
    }
}
