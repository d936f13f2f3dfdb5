//! Lets a node retry the scripts that it forwards for Redis clients, so that a failover does not answer them with
//! `INDOUBT`. Job queues take any error from a script for a failed job.
//!
//! The node acts as an exactly-once client, whose id is the node id. Unlike the Rust client, it must also keep the
//! order of each connection's commands. A script therefore stays in doubt if a retry could change that order:
//!
//! - The forwarding node checks the connection's other commands, in [`keeps_order`].
//! - The primary refuses to run a retried script once it has run a later script from the same node.

use super::{ANSWER_US, Forwarded};
use crate::context::NodeView;
use crate::waiting::{Parked, ReplyTo};
use ringdove_commands::op::OwnedOp;
use ringdove_core::dedup::RequestTag;
use ringdove_core::ids::{ClientId, NodeId, PartitionId};
use std::collections::{BTreeMap, BTreeSet};

/// The numbers of the scripts that this node has forwarded.
#[derive(Debug, Default)]
pub struct ScriptTags(BTreeMap<PartitionId, Numbers>);

#[derive(Debug, Default)]
struct Numbers {
    next: u64,
    /// The deadlines of the scripts that may still be retried.
    open: BTreeMap<u64, u64>,
}

impl ScriptTags {
    /// Returns the tag for the next script of a partition.
    pub fn issue(&mut self, view: &NodeView, partition: PartitionId, deadline_us: u64) -> RequestTag {
        let Numbers { next, open } = self.0.entry(partition).or_default();
        while let Some(first) = open.first_entry().filter(|first| first.get() + ANSWER_US < view.now.mono_us)
        {
            first.remove();
        }
        let request = std::mem::replace(next, *next + 1);
        let acknowledged_below = open.keys().next().copied().unwrap_or(request);
        open.insert(request, deadline_us);
        // A retry carries the same tag, so the tag states the highest possible age.
        let age_ms = (view.config.op_timeout_us / 1_000) as u32;
        RequestTag { client: ClientId(view.me.0), request, acknowledged_below, age_ms }
    }

    /// Notes that an operation has its final reply, which its partition may now forget.
    #[inline]
    pub fn close(&mut self, me: NodeId, op: &OwnedOp) {
        if let Some(request) = own_number(me, op)
            && let Some(numbers) = self.0.get_mut(&op.encoded().partition())
        {
            numbers.open.remove(&request);
        }
    }
}

/// The number that the node `me` has given to an operation, if it has given one.
#[inline]
pub fn own_number(me: NodeId, op: &OwnedOp) -> Option<u64> {
    op.encoded().request().filter(|(client, _)| client.0 == me.0).map(|(_, request)| request)
}

/// For each operation that was lost with a link, in order: whether a retry keeps the order of its connection. This is
/// false for a script with one of this node's tags in three cases. An earlier read is retried too, and might see the
/// script's writes. A later write is in doubt, and may have run. Or a parked command might run before the retry.
pub(super) fn keeps_order<'a>(
    me: NodeId,
    lost: &[Forwarded],
    parked: impl Iterator<Item = &'a Parked>,
) -> Vec<bool> {
    let queue_of = |reply_to: ReplyTo, op: &OwnedOp| match reply_to {
        ReplyTo::Local(request_id) => Some((request_id.sink, op.encoded().partition())),
        ReplyTo::Node(..) | ReplyTo::Nobody => None,
    };
    let mut mixed: BTreeSet<_> = parked.map(|parked| queue_of(parked.reply_to, &parked.op)).collect();
    let is_script = |op: &OwnedOp| own_number(me, op).is_some();
    let writes = lost.iter().enumerate().filter(|(_, it)| it.op.encoded().writes() && !is_script(&it.op));
    let last_writes: BTreeMap<_, usize> =
        writes.map(|(at, it)| (queue_of(it.reply_to, &it.op), at)).collect();
    let check = |(at, Forwarded { reply_to, op, .. }): (usize, &Forwarded)| {
        let queue = queue_of(*reply_to, op);
        if is_script(op) {
            return !mixed.contains(&queue) && last_writes.get(&queue).is_none_or(|&last| last < at);
        }
        if !op.encoded().writes() || op.encoded().may_repeat() {
            mixed.insert(queue);
        }
        true
    };
    lost.iter().enumerate().map(check).collect()
}
