//! Pub/sub subscriptions for Rust programs. The QUIC client and the embedded node both put messages into a `Feed`, and
//! the program reads them from the matching `Subscription`.

use crate::error::Error;
use bytes::Bytes;
use futures_util::task::AtomicWaker;
use futures_util::{Stream, StreamExt};
use ringdove_core::pubsub::Delivery;
use ringdove_core::resp::Reply;
use std::collections::VecDeque;
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll};
use tokio::sync::oneshot;

/// Maximum size of the unread messages, in bytes. Further messages are dropped, but an empty queue accepts a message of
/// any size.
const BYTES_MAX: usize = 32 << 20;

/// A message that was published to a channel.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    /// The channel.
    pub channel: Bytes,
    /// The pattern that matched the channel; `None` unless this is a pattern subscription.
    pub pattern: Option<Bytes>,
    /// The published bytes.
    pub payload: Bytes,
}

impl From<&Delivery> for Message {
    fn from(delivery: &Delivery) -> Message {
        let Delivery { pattern, channel, payload, .. } = delivery.clone();
        Message { channel, pattern, payload }
    }
}

/// The number of receivers in the reply of PUBLISH.
pub fn receivers(reply: Reply) -> Result<u64, Error> {
    match reply {
        Reply::Integer(count) => Ok(count.unsigned_abs()),
        other => Err(Error::UnexpectedReply(format!("{other:?}"))),
    }
}

/// An event of a [`Subscription`].
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Event {
    /// A message.
    Message(Message),
    /// Messages published before this event may have been lost. This happens if the subscription's node failed and
    /// another node took over, if nodes could not reach each other for a while, or if the program read messages too
    /// slowly. A program that derives state from messages should reload that state. The loss doesn't affect messages
    /// that are published after this event.
    MayHaveMissed,
}

/// A subscription to channels or patterns, which ends when it is dropped. Create one with
/// [`Client::subscribe`](crate::Client::subscribe), or with the `subscribe` method of an embedded node.
///
/// A subscription is a [`Stream`] of events. Messages from one publisher arrive in the order in which they were sent. If unread messages exceed 32 MiB, new
/// messages are dropped.
#[derive(Debug)]
pub struct Subscription {
    inbox: Arc<Inbox>,
    /// Dropping this sender ends the task that feeds the subscription.
    _end: oneshot::Sender<()>,
}

impl Subscription {
    /// Waits for the next event. Returns `None` if no more events will arrive, because the embedded node has stopped,
    /// the client's runtime has shut down, or the cluster has retired or begun its first copy as a standby.
    ///
    /// # Cancel safety
    /// Dropping the future loses no event.
    pub async fn next(&mut self) -> Option<Event> {
        StreamExt::next(self).await
    }
}

impl Stream for Subscription {
    type Item = Event;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Event>> {
        self.inbox.changed.register(cx.waker());
        let mut state = self.inbox.state();
        let event: Option<Event> = state.events.pop_front();
        state.bytes -= event.as_ref().map_or(0, bytes_of);
        if event.is_some() || state.has_ended { Poll::Ready(event) } else { Poll::Pending }
    }
}

#[derive(Debug, Default)]
struct Inbox {
    state: Mutex<State>,
    changed: AtomicWaker,
}

#[derive(Debug, Default)]
struct State {
    events: VecDeque<Event>,
    bytes: usize,
    has_ended: bool,
}

impl Inbox {
    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn bytes_of(event: &Event) -> usize {
    const OVERHEAD_BYTES: usize = 128;
    match event {
        Event::Message(message) => OVERHEAD_BYTES + message.channel.len() + message.payload.len(),
        Event::MayHaveMissed => 0,
    }
}

/// The sending end of a subscription. Dropping it ends the subscription.
#[derive(Debug)]
pub struct Feed(Arc<Inbox>);

/// A subscription, its feed, and a receiver that is closed when the subscription is dropped.
pub fn subscription() -> (Subscription, Feed, oneshot::Receiver<()>) {
    let inbox = Arc::new(Inbox::default());
    let (end, ended) = oneshot::channel();
    (Subscription { inbox: inbox.clone(), _end: end }, Feed(inbox), ended)
}

impl Feed {
    /// Queues a message. If the queue is full, drops the message and queues `Event::MayHaveMissed` instead.
    pub fn put(&self, message: Message) {
        let event = Event::Message(message);
        let mut state = self.0.state();
        let bytes = state.bytes + bytes_of(&event);
        if state.bytes > 0 && bytes > BYTES_MAX {
            drop(state);
            return self.miss();
        }
        state.bytes = bytes;
        state.events.push_back(event);
        drop(state);
        self.0.changed.wake();
    }

    /// Queues `Event::MayHaveMissed`, unless that is already the last event in the queue.
    pub fn miss(&self) {
        let mut state = self.0.state();
        if state.events.back() != Some(&Event::MayHaveMissed) {
            state.events.push_back(Event::MayHaveMissed);
            self.0.changed.wake();
        }
    }
}

impl Drop for Feed {
    fn drop(&mut self) {
        self.0.state().has_ended = true;
        self.0.changed.wake();
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[test]
    fn a_full_queue_drops_messages_and_reports_the_gap() {
        let (mut subscription, feed, mut ended) = subscription();
        let message = |payload: Vec<u8>| Message {
            channel: Bytes::from_static(b"news"),
            pattern: None,
            payload: payload.into(),
        };
        let long = vec![0; BYTES_MAX / 2];
        for payload in [&b"1"[..], &long, &long, &long, b"2"] {
            feed.put(message(payload.to_vec()));
        }
        let mut next = || subscription.next().now_or_never();
        assert_eq!(next(), Some(Some(Event::Message(message(b"1".to_vec())))));
        assert_eq!(next(), Some(Some(Event::Message(message(long)))));
        assert_eq!(next(), Some(Some(Event::MayHaveMissed)), "once for two");
        assert_eq!(next(), Some(Some(Event::Message(message(b"2".to_vec())))));
        assert_eq!(next(), None);
        drop(feed);
        assert_eq!(next(), Some(None));
        assert!(ended.try_recv().is_err_and(|error| error == oneshot::error::TryRecvError::Empty));
        drop(subscription);
        assert!(ended.try_recv().is_err_and(|error| error == oneshot::error::TryRecvError::Closed));
    }
}
