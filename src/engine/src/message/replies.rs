//! The answers to forwarded operations.

use crate::message::{ForwardOutcome, Message};
use ringdove_core::limits::OPERATION_BYTES_MAX;

const REPLY_TOO_LONG: &[u8] = b"-ERR The reply is too long to be forwarded; ask for fewer keys at a time\r\n";

/// Builds the answer to a forwarded operation. A reply that is too large to send is replaced by an error.
pub(crate) fn forward_reply(id: u64, outcome: ForwardOutcome, reply: &[u8]) -> Message<'_> {
    let reply = if reply.len() > OPERATION_BYTES_MAX { REPLY_TOO_LONG } else { reply };
    Message::ForwardReply { id, outcome, reply }
}
