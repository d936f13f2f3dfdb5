//! Holds messages back while the node is busy with deliveries to many subscribers.
//!
//! One frame can contain thousands of messages, and each of them can have thousands of subscribers. The node therefore
//! delivers in *steps*, which the driver begins. Once a step is full, further messages wait in their order. So do the
//! answers to their publishers, which slows those publishers down.

use ringdove_core::ids::NodeId;
use ringdove_core::pubsub::{OwnedPublication, Publication};
use std::collections::VecDeque;

/// A step is full after this many deliveries. The deliveries of one message are never divided.
const STEP_DELIVERIES: u64 = 4_096;
/// A delivery counts once more for each such part of its payload.
const DELIVERY_BYTES: u64 = 1 << 10;
/// A message with fewer subscribers starts no backlog, because its deliveries cost about as much as its command.
const SUBSCRIBERS_MIN: u64 = 16;
/// Beyond this size, the oldest messages are delivered at once. Scripts and keyspace events wait for no answer, so nothing
/// else limits their messages.
const BYTES_MAX: usize = 32 << 20;

/// The survey that waits for the number of a message's receivers.
#[derive(Clone, Copy)]
pub(super) struct Asker {
    pub(super) node: NodeId,
    pub(super) number: u64,
}

/// A message that has not been delivered yet.
pub(super) struct Held {
    message: OwnedPublication,
    pub(super) asker: Option<Asker>,
}

impl Held {
    pub(super) fn publication(&self) -> Publication<'_> {
        let OwnedPublication { sharded, channel, payload } = &self.message;
        Publication { sharded: *sharded, channel, payload }
    }

    pub(super) fn bytes(&self) -> usize {
        size_of::<Held>() + self.message.channel.len() + self.message.payload.len()
    }
}

/// **Invariant:** between two inputs of the engine, messages are only held while the step is full.
#[derive(Default)]
pub(crate) struct Backlog {
    held: VecDeque<Held>,
    bytes: usize,
    /// The deliveries of the current step.
    deliveries: u64,
}

impl Backlog {
    #[inline]
    pub(crate) fn is_step_full(&self) -> bool {
        self.deliveries >= STEP_DELIVERIES
    }

    pub(crate) fn begin_step(&mut self) {
        self.deliveries = 0;
        self.held.shrink_to(2 * self.held.len());
    }

    /// Counts the deliveries of a message.
    pub(super) fn count(&mut self, publication: &Publication<'_>, receivers: u64) {
        if receivers >= SUBSCRIBERS_MIN || !self.held.is_empty() {
            self.deliveries += receivers.max(1) * (1 + publication.payload.len() as u64 / DELIVERY_BYTES);
        }
    }

    pub(super) fn hold(&mut self, publication: &Publication<'_>, asker: Option<Asker>) {
        let &Publication { sharded, channel, payload } = publication;
        let held = Held {
            message: OwnedPublication { sharded, channel: channel.into(), payload: payload.into() },
            asker,
        };
        self.bytes += held.bytes();
        self.held.push_back(held);
    }

    /// Removes the oldest message if it is to be delivered now.
    pub(super) fn pop_due(&mut self) -> Option<Held> {
        let is_due: bool = !self.is_step_full() || self.bytes > BYTES_MAX;
        self.held.pop_front_if(|_| is_due).inspect(|held| self.bytes -= held.bytes())
    }
}
