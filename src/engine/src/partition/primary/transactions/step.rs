//! The steps of the commit protocol, which are encoded as the arguments of `RD.TX`, and their answers.

use super::entries::encode_changes;
use crate::context::LaneState;
use crate::partition::primary::Context;
use crate::waiting::{CallId, Parked, ReplyTo, WaitReason};
pub(super) use ringdove_commands::command::distributed::SPEC;
use ringdove_commands::command::distributed::{Changes, Form, RequestWriter};
use ringdove_commands::op::{Op, OwnedOp};
use ringdove_core::database::DatabaseMaps;
use ringdove_core::ids::{MapId, NodeId, PartitionId};
use ringdove_core::resp::Proto;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The answer to `COMMIT`, `ABORT` and `PROBE`.
pub(super) const DONE: &[u8] = b"+DONE\r\n";
/// The answer to `OUTCOME` for a transaction that will never commit.
pub(super) const ABORTED: &[u8] = b"+ABORTED\r\n";
/// The answer to `OUTCOME` for a transaction that has committed or may still commit. Only `COMMIT` commits.
pub(super) const PENDING: &[u8] = b"+PENDING\r\n";

/// Identifies one attempt to run a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct TransactionId {
    /// The partition that coordinates the transaction.
    pub home: PartitionId,
    /// The process that began the attempt.
    node: NodeId,
    number: u64,
}

impl TransactionId {
    pub(super) fn new(cx: &mut Context<'_>) -> TransactionId {
        TransactionId { home: cx.id, node: cx.lane.view.me, number: cx.lane.random() }
    }
}

/// A step of the protocol.
pub(super) enum Step<'a> {
    /// The client's transaction, for its coordinator.
    Run { form: Form, words: &'a [&'a [u8]] },
    /// Asks a participant to lock its keys and to vote.
    Prepare(Prepare<'a>),
    /// Applies the prepared changes, and the encoded `changes` to the keys that the participant has lent.
    Commit { id: TransactionId, changes: &'a [u8] },
    /// Drops the prepared changes.
    Abort { id: TransactionId },
    /// Asks the coordinator whether a transaction has aborted.
    Outcome { id: TransactionId },
    /// Does nothing, once the partition can run writes and the earlier operations have run.
    Probe,
}

/// The arguments of `PREPARE`.
pub(super) struct Prepare<'a> {
    pub id: TransactionId,
    /// The maps of the databases, with which the coordinator has divided the transaction.
    pub places: DatabaseMaps,
    /// The values that other participants have lent, as records.
    pub borrowed: &'a [u8],
    pub words: &'a [&'a [u8]],
}

pub(super) fn encode(value: &impl Serialize) -> Vec<u8> {
    postcard::to_stdvec(value).expect("the length of every field is known")
}

impl<'a> Step<'a> {
    /// Returns `None` if the arguments are malformed.
    pub fn parse(args: &'a [&'a [u8]]) -> Option<Step<'a>> {
        let id = |bytes: &[u8]| postcard::from_bytes::<TransactionId>(bytes).ok();
        Some(match *args.get(1..)? {
            [b"RUN", form, ref words @ ..] => Step::Run { form: Form::parse(form)?, words },
            [b"PREPARE", head, borrowed, ref words @ ..] => {
                let (id, places) = postcard::from_bytes(head).ok()?;
                Step::Prepare(Prepare { id, places, borrowed, words })
            }
            [b"COMMIT", head, changes] => Step::Commit { id: id(head)?, changes },
            [b"ABORT", head] => Step::Abort { id: id(head)? },
            [b"OUTCOME", head] => Step::Outcome { id: id(head)? },
            [b"PROBE"] => Step::Probe,
            _ => return None,
        })
    }
}

/// Sends `PREPARE`, which gives up after waiting for `patience_us`.
pub(super) fn send_prepare(
    cx: &mut Context<'_>,
    (to, request): (PartitionId, &RequestWriter),
    (id, places): (TransactionId, DatabaseMaps),
    (borrowed, proto): (&[u8], Proto),
    patience_us: u64,
) -> CallId {
    let call = cx.new_call();
    request.with_words(&[b"RD.TX", b"PREPARE", &encode(&(id, places)), borrowed], |args| {
        send(cx.lane, call.reply_to(), &Op::new(SPEC, to, MapId(0), proto, args), patience_us);
    });
    call
}

/// Sends `PROBE`, which gives up after waiting for `patience_us`.
pub(super) fn send_probe(cx: &mut Context<'_>, to: PartitionId, patience_us: u64) -> CallId {
    let call = cx.new_call();
    send(
        cx.lane,
        call.reply_to(),
        &Op::new(SPEC, to, MapId(0), Proto::Resp3, &[b"RD.TX", b"PROBE"]),
        patience_us,
    );
    call
}

/// Sends `COMMIT` with the encoded changes to lent keys.
pub(super) fn send_commit(
    cx: &mut Context<'_>,
    to: PartitionId,
    id: TransactionId,
    changes: &[u8],
) -> CallId {
    let call = cx.new_call();
    send_ahead(cx.lane, call, to, &[b"RD.TX", b"COMMIT", &encode(&id), changes]);
    call
}

/// Sends `OUTCOME` to the transaction's coordinator.
pub(super) fn send_outcome(cx: &mut Context<'_>, id: TransactionId) -> CallId {
    let call = cx.new_call();
    send_ahead(cx.lane, call, id.home, &[b"RD.TX", b"OUTCOME", &encode(&id)]);
    call
}

/// Sends `ABORT`, and ignores the answer. If the step is lost, the participant asks for the outcome.
pub(super) fn send_abort(lane: &mut LaneState, to: PartitionId, id: TransactionId) {
    send_ahead(lane, CallId::IGNORED, to, &[b"RD.TX", b"ABORT", &encode(&id)]);
}

/// Sends a step that helps to release locks. Its map lets it overtake the operations that wait for those locks.
fn send_ahead(lane: &mut LaneState, call: CallId, to: PartitionId, args: &[&[u8]]) {
    let patience_us: u64 = lane.view.config.op_timeout_us;
    send(lane, call.reply_to(), &Op::new(SPEC, to, MapId::TRANSACTIONS, Proto::Resp3, args), patience_us);
}

fn send(lane: &mut LaneState, reply_to: ReplyTo, op: &Op<'_>, patience_us: u64) {
    let (op, deadline_us) = (OwnedOp::new(op, &lane.view.table.places), lane.view.now.mono_us + patience_us);
    lane.outbox.send_step(Parked { reply_to, op, deadline_us, reason: WaitReason::Order });
}

/// A participant's answer to `PREPARE`, unless that answer is an error.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Vote {
    /// A watched key has changed.
    Changed,
    /// The participant's table has other maps for the databases than the coordinator's.
    Swapped,
    /// A key has been locked by another transaction for too long to wait for it.
    Stuck,
    /// The participant has prepared the transaction.
    Yes {
        /// Whether committing changes the participant's partition.
        has_changes: bool,
        /// The error for changes to lent keys that need memory, if the participant has none.
        out_of_memory: Option<String>,
        /// For each partition whose lent keys change: whether that needs memory, and the length of the encoded changes.
        foreign: Vec<(PartitionId, bool, usize)>,
    },
}

impl Vote {
    /// Errors begin with `-`, and votes with this byte.
    const MARK: u8 = b'+';

    /// Encodes the vote.
    pub fn to_bytes(&self) -> Vec<u8> {
        encode(&(Vote::MARK, self))
    }

    /// Encodes a yes. The changes to lent keys and the replies of the commands follow it.
    pub fn yes(
        has_changes: bool,
        out_of_memory: Option<String>,
        foreign: &BTreeMap<PartitionId, Changes>,
        replies: &[u8],
    ) -> Vec<u8> {
        let encoded: Vec<Vec<u8>> = foreign.values().map(encode_changes).collect();
        let foreign = foreign
            .iter()
            .zip(&encoded)
            .map(|((&to, changes), bytes)| (to, changes.adds_data(), bytes.len()));
        let mut vote: Vec<u8> =
            Vote::Yes { has_changes, out_of_memory, foreign: foreign.collect() }.to_bytes();
        encoded.iter().for_each(|bytes| vote.extend_from_slice(bytes));
        vote.extend_from_slice(replies);
        vote
    }

    /// Decodes a vote, and returns it with the bytes that follow it. Returns `None` for an error.
    pub fn parse(reply: &[u8]) -> Option<(Vote, &[u8])> {
        postcard::take_from_bytes(reply.strip_prefix(&[Vote::MARK])?).ok()
    }
}

impl Context<'_> {
    /// Returns the id for the next step that this partition sends.
    pub(super) fn new_call(&mut self) -> CallId {
        CallId::new(self.id, self.lane.next_attempt())
    }
}
