//! Lets a node retry the scripts that it forwards for Redis clients, so that a failover does not answer them with
//! `INDOUBT`. Job queues take any error from a script for a failed job.
//!
//! The node acts as an exactly-once client, whose id is the node id. Unlike the Rust client, it must also keep the
//! order of each connection's commands. A script therefore stays in doubt if a retry could change that order.
//! `waiting/returned.rs` checks the connection's other writes, and the primary refuses to run a retried script once it has
//! run a later script from the same node.

use super::ANSWER_US;
use crate::context::NodeView;
use ringdove_commands::op::OwnedOp;
use ringdove_core::dedup::RequestTag;
use ringdove_core::ids::{ClientId, NodeId, PartitionId};
use std::collections::BTreeMap;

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
fn own_number(me: NodeId, op: &OwnedOp) -> Option<u64> {
    op.encoded().request().filter(|(client, _)| client.0 == me.0).map(|(_, request)| request)
}
