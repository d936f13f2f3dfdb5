//! The pub/sub part of a connection: it publishes the client's messages, and inserts messages for a subscriber between
//! the replies.

use super::{Connection, Pipeline, State, op_id};
use crate::op::{Splice, Submitted};
use crate::session::{Backend, Host, calls};
use ringdove_core::pubsub::{Delivery, Kind};
use ringdove_core::resp::{LARGE_BYTES_MIN, ReplyWriter};

/// Maximum bytes of unsent output. Above this, further messages wait outside the connection.
const OUTPUT_BYTES_MAX: usize = 64 << 10;

impl Connection {
    /// Whether a message may be put into the output now. If not, that may change when output has been written or a
    /// reply has arrived.
    pub fn takes_messages(&self) -> bool {
        let pipeline = &self.pipeline;
        let first_pending = pipeline.next - pipeline.pending.len() as u64;
        first_pending >= pipeline.messages_after
            && pipeline.split.is_none()
            && pipeline.output_len() < OUTPUT_BYTES_MAX
            && !pipeline.closing
    }

    /// Appends a pub/sub message to the output, and marks the output to be sent at once.
    pub fn put_message(&mut self, message: &Delivery) {
        let Pipeline { session, output, large_output, is_due, .. } = &mut self.pipeline;
        let Delivery { kind, pattern, channel, payload } = message;
        let mut writer = ReplyWriter::new(output, session.proto());
        writer.push(if pattern.is_some() { 4 } else { 3 });
        writer.bulk(match kind {
            Kind::Channel => b"message",
            Kind::Pattern => b"pmessage",
            Kind::Shard => b"smessage",
        });
        if let Some(pattern) = pattern {
            writer.bulk(pattern);
        }
        writer.bulk(channel);
        if payload.len() < LARGE_BYTES_MIN {
            writer.bulk(payload);
        } else {
            // All subscribers share the payload, also while it is being sent.
            let at = writer.bulk_framing(payload.len());
            large_output.push(Splice { at, bytes: payload.clone() });
        }
        *is_due = true;
    }
}

impl Pipeline {
    /// Sends the confirmations in `scratch` once the publishers at all nodes count the changed subscriptions.
    pub(super) fn confirm_subscriptions(&mut self, host: &mut impl Host) {
        if self.session.is_authenticated() && host.share_subscriptions(op_id(self.next, 0)) {
            let confirmations = std::mem::take(&mut self.scratch);
            self.pending_bytes += confirmations.len();
            self.push(State::Confirming(confirmations), true);
        } else {
            self.push_scratch(true);
        }
        self.messages_after = self.next;
    }

    /// Begins PUBLISH or SPUBLISH.
    pub(super) fn publish(&mut self, kind: Kind, args: &[&[u8]], wants_reply: bool, host: &mut impl Host) {
        let publication = calls::publication(kind, args);
        match host.backend().publish(op_id(self.next, 0), &publication, &mut self.scratch) {
            Submitted::Done | Submitted::Failed(_) => self.push_scratch(wants_reply),
            Submitted::Pending(bytes) => {
                self.pending_bytes += bytes;
                self.push(State::Waiting(bytes), wants_reply);
            }
        }
    }
}
