//! Passes forwarded operations to the inboxes of their lanes (`lane/forwarded.rs`), and takes them back.
//!
//! **Invariant:** the operations in a lane are later than all forwarded operations that are parked or held for the lane's partitions.
//! Before running, parking or holding a further operation, the engine takes the lane's operations back, and parks them unrun, in order.
//! The engine does the same before a job gets the lane, and before any input that may concern parked operations, such as a seal, a
//! table, a cancellation, the end of a link or the request for a read grant. Any other input may overtake an operation in a lane, just
//! as such an input overtakes a parked operation.
//!
//! An inbox is bounded, because a lane that has `WEIGHT_MAX` of operations gets no further one. The engine runs that
//! operation itself, and so takes the others back.

use super::Engine;
use crate::context::{HELD_REPLY_BYTES, LARGE_BYTES_MIN};
use crate::lane::{Content, ForwardAt, Forwards, LaneId, LaneSet, Parcel};
use crate::message::{ForwardOutcome, Message};
use crate::node::Node;
use crate::peers::Arrival;
use crate::waiting::{Parked, ReplyTo, WaitReason};
use bytes::Bytes;
use ringdove_commands::op::EncodedOp;
use ringdove_core::ids::{NodeId, PartitionId};
use ringdove_core::mutants::Mutant;
use std::collections::VecDeque;

/// The most [weight](ForwardAt::weight) of operations that a lane is given.
const WEIGHT_MAX: usize = 512 << 10;
/// A lane that was stuck gets no operations for this time. The cause, such as a lack of memory, would probably return the next ones too.
const PAUSE_US: u64 = 50_000;

/// What the engine knows of the forwarded operations in the lanes.
#[derive(Default)]
pub(super) struct Delegated {
    /// For each lane, the weight of the operations that are not known to have run.
    weights: Vec<usize>,
    /// For each lane, from when on it may get operations.
    resumes_us: Vec<u64>,
    /// The lanes whose weights are not 0.
    lanes: LaneSet,
    /// The frame that is being handled, with its sender, unless the lanes get no forwarded operations.
    frame: Option<(NodeId, Bytes)>,
    /// For each lane, the operations of that frame that are not posted yet.
    packed: Vec<VecDeque<ForwardAt>>,
    filled: LaneSet,
}

/// Returns whether the operations among the next `messages` of a frame go to the lanes. Few are not worth waking other threads.
#[inline]
pub(super) fn delegates(engine: &mut Engine, from: NodeId, frame: &Bytes, messages: &[Message<'_>]) -> bool {
    let Some(count_min) = engine.inbox_records_min() else { return false };
    let count: usize = messages.iter().filter(|message| matches!(message, Message::Forward { .. })).count();
    // A few operations follow the earlier ones, which would otherwise have to be taken back.
    if count > 0 && (count >= count_min || !engine.delegated.lanes.is_empty()) {
        engine.delegated.frame.get_or_insert_with(|| (from, frame.clone()));
    }
    engine.delegated.frame.is_some()
}

/// Posts the operations of the frame.
#[inline]
pub(super) fn end_frame(engine: &mut Engine) {
    post(engine);
    engine.delegated.frame = None;
}

#[inline]
fn post(Engine { delegated, lanes, node, .. }: &mut Engine) {
    let Some((from, frame)) = &delegated.frame else { return };
    for id in std::mem::take(&mut delegated.filled) {
        let packed: &mut VecDeque<ForwardAt> = &mut delegated.packed[id.index()];
        let operations: VecDeque<ForwardAt> =
            std::mem::replace(packed, VecDeque::with_capacity(packed.len()));
        let content = Content::Forwards(Forwards { from: *from, frame: frame.clone(), operations });
        lanes.post(id, Parcel { from: *from, now: node.cx.view.now, content });
    }
}

/// Handles an operation that `from` has forwarded in the current frame.
#[inline]
pub(super) fn receive(engine: &mut Engine, from: NodeId, id: u64, patience_ms: u32, op: EncodedOp<'_>) {
    let Node { cx, ops, .. } = &mut engine.node;
    let (reply_to, now_us) = (ReplyTo::Node(from, id), cx.view.now.mono_us);
    let patience_us_max: u64 = if op.waits() { u64::MAX } else { cx.view.config.op_timeout_us };
    let deadline_us: u64 = now_us + patience_us_max.min(u64::from(patience_ms) * 1_000);
    let is_out_of_order: bool = cx.peers.may_have_overtaken(from, op);
    match cx.peers.arrived(from, id) {
        Arrival::Again => cx.stats.refused.sequence += 1,
        _ if is_out_of_order => cx.answer(reply_to, ForwardOutcome::Stale(cx.view.table.version), &[]),
        Arrival::Runnable if !ops.waiting.has_held(from) => {
            if engine.delegated.frame.is_none() || !pack(engine, reply_to, id, deadline_us, op) {
                if !engine.config().mutation.is(Mutant::OvertakeForwarded) {
                    take_back_for(engine, op.partition());
                }
                engine.run_forwarded(reply_to, op, deadline_us);
            }
        }
        _ => {
            take_back_all(engine);
            let parked = Parked::new(reply_to, op.to_owned(), deadline_us, WaitReason::FullLink, now_us);
            engine.node.ops.hold(&mut engine.node.cx, from, parked);
        }
    }
}

/// Adds an operation to the parcel of its lane. Returns false if the engine has to handle the operation.
fn pack(engine: &mut Engine, reply_to: ReplyTo, id: u64, deadline_us: u64, op: EncodedOp<'_>) -> bool {
    let cx = &engine.node.cx;
    let is_plain: bool =
        !(op.waits() || op.is_distributed() || op.wants_relay() || op.0.len() >= LARGE_BYTES_MIN)
            && cx.view.is_led_here(op.partition())
            && cx.has_room_for(reply_to, HELD_REPLY_BYTES);
    let lane = engine.available_lane(op.partition()).filter(|&it| is_plain && !engine.sharing.has_parked(it));
    let Delegated { weights, resumes_us, lanes, frame, packed, filled } = &mut engine.delegated;
    let (Some(lane), Some((_, frame))) = (lane, frame) else { return false };
    weights.resize(engine.lanes.count(), 0);
    resumes_us.resize(weights.len(), 0);
    let is_full: bool =
        weights[lane.index()] >= WEIGHT_MAX && !cx.view.config.mutation.is(Mutant::UnboundedInbox);
    if is_full || cx.view.now.mono_us < resumes_us[lane.index()] {
        return false;
    }
    let start: usize = op.0.as_ptr().addr() - frame.as_ptr().addr();
    let operation = ForwardAt { id, deadline_us, at: start..start + op.0.len() };
    weights[lane.index()] += operation.weight();
    packed.resize_with(weights.len(), VecDeque::new);
    packed[lane.index()].push_back(operation);
    (*lanes, *filled) = (lanes.with(lane), filled.with(lane));
    true
}

/// Takes back the operations in the lane of a partition.
#[inline]
pub(super) fn take_back_for(engine: &mut Engine, partition: PartitionId) {
    if !engine.delegated.lanes.is_empty()
        && let Some(id) = engine.lanes.lane_id(partition).filter(|&id| engine.delegated.lanes.contains(id))
    {
        take_back(engine, id, WaitReason::Overload);
    }
}

/// Takes back the operations in all lanes.
#[inline]
pub(super) fn take_back_all(engine: &mut Engine) {
    if !engine.delegated.lanes.is_empty() && !engine.config().mutation.is(Mutant::CheckWhenQueued) {
        engine.delegated.lanes.for_each(|id| take_back(engine, id, WaitReason::Overload));
    }
}

/// Parks the operations of a lane. With the reason `FullLink`, they are held for their senders instead, and delay no other node's clients.
#[inline(never)]
fn take_back(engine: &mut Engine, id: LaneId, reason: WaitReason) {
    post(engine);
    let Engine { delegated, lanes, node, .. } = engine;
    (delegated.lanes, delegated.weights[id.index()]) = (delegated.lanes.without(id), 0);
    let lane = lanes.lane_mut(id).expect("a lane with forwarded operations is not lent");
    // The engine's replies must follow those of the lane.
    node.collect(&mut lane.state.outbox);
    let Node { cx, ops, .. } = node;
    ops.waiting.park_recalled(|partition| cx.queues.mark_runnable(partition));
    lane.forwarded.take_back(reason, cx.view.now.mono_us, &mut |from, parked| match reason {
        WaitReason::FullLink => ops.hold(cx, from, parked),
        _ => {
            cx.queues.mark_runnable(parked.partition());
            ops.waiting.park(parked);
        }
    });
}

/// Follows up on the lanes' turns. Notes which operations the lanes have run, takes back the operations of the lanes that are stuck,
/// and makes room at the receivers of the snapshot chunks that the lanes have sent.
#[inline]
pub(super) fn follow_lanes(engine: &mut Engine) {
    if engine.inbox_records_min().is_none() {
        return;
    }
    let Delegated { weights, lanes, .. } = &mut engine.delegated;
    let (mut stuck, mut chunks) = (Vec::new(), Vec::new());
    engine.lanes.each_active(|id, lane| {
        chunks.append(&mut lane.sent_chunks);
        if !lanes.contains(id) {
            return;
        }
        weights[id.index()] -= std::mem::take(&mut lane.forwarded.finished_weight);
        if weights[id.index()] == 0 {
            *lanes = lanes.without(id);
        } else if lane.forwarded.is_stuck {
            stuck.push((
                id,
                if lane.forwarded.has_long_replies() { WaitReason::FullLink } else { WaitReason::Overload },
            ));
        }
    });
    for (id, reason) in stuck {
        engine.delegated.resumes_us[id.index()] = engine.node.cx.view.now.mono_us + PAUSE_US;
        take_back(engine, id, reason);
    }
    chunks.into_iter().for_each(|(node, bytes)| engine.evict_for_chunk(node, bytes));
}

/// Whether a frequent message has no effect on parked operations, and may therefore leave the operations in the lanes.
pub(super) fn may_overtake(message: &Message<'_>) -> bool {
    matches!(
        message,
        Message::Executed { .. }
            | Message::RepliesReceived { .. }
            | Message::Publish { .. }
            | Message::Published { .. }
            | Message::Events { .. }
            | Message::Feed { .. }
            | Message::SnapshotChunk { .. }
            | Message::SnapshotAck { .. }
    )
}
