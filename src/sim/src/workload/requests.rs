//! Checks that every operation is answered exactly once, unless its node dies.

use crate::cluster::{Cluster, OpKind};
use ringdove_commands::op::{Op, ReplyBytes};
use ringdove_core::ids::NodeId;
use ringdove_core::outcome::RequestId;
use ringdove_session::OpId;
use std::collections::BTreeSet;

/// Operations that nodes have not answered yet, including those that clients have abandoned.
#[derive(Debug, Default)]
pub(super) struct PendingRequests {
    open: BTreeSet<(NodeId, RequestId)>,
    /// The operations that were open when the blocked commands of their clients were cancelled.
    cancelled: BTreeSet<(NodeId, RequestId)>,
    /// What has not been reported to the cluster yet.
    kinds: Vec<(RequestId, OpKind)>,
    errors: Vec<(RequestId, ReplyBytes)>,
}

impl PendingRequests {
    /// Records that `node` owes a reply to `request_id`.
    pub(super) fn open(&mut self, node: NodeId, request_id: RequestId) {
        self.open.insert((node, request_id));
    }

    /// Records that the clients of `node` have cancelled their blocked commands.
    pub(super) fn cancel(&mut self, node: NodeId) {
        self.cancelled.extend(self.open.iter().filter(|(owing, _)| *owing == node));
    }

    /// Like [`PendingRequests::cancel`], for the client with this sink.
    pub(super) fn cancel_client(&mut self, sink: u64) {
        self.cancelled.extend(self.open.iter().filter(|(_, request_id)| request_id.sink == sink));
    }

    pub(super) fn is_cancelled(&self, node: NodeId, request_id: RequestId) -> bool {
        self.cancelled.contains(&(node, request_id))
    }

    /// Records that an operation is being submitted.
    pub(super) fn note_kind(&mut self, request_id: RequestId, op: &Op<'_>) {
        let kind = OpKind { wait_us: op.wait_us(), is_cancellable: op.waits(), needs_log: false };
        self.kinds.extend((kind != OpKind::default()).then_some((request_id, kind)));
    }

    /// Records that a change of the catalog is being submitted.
    pub(super) fn note_catalog_change(&mut self, request_id: RequestId) {
        self.kinds.push((request_id, OpKind::awaiting_log()));
    }

    /// Records that an operation was refused when it was submitted.
    pub(super) fn note_error(&mut self, request_id: RequestId, error: ReplyBytes) {
        self.errors.push((request_id, error));
    }

    /// Tells the cluster about the operations that have just been submitted to `node`.
    pub(super) fn report(&mut self, cluster: &mut Cluster, node: NodeId) {
        cluster.op_kinds.extend(self.kinds.drain(..).map(|(request_id, kind)| ((node, request_id), kind)));
        self.errors.drain(..).for_each(|(request_id, error)| cluster.note_outcome(node, request_id, &error));
    }

    /// Records a reply. Fails if `node` did not owe it.
    pub(super) fn answered(&mut self, node: NodeId, request_id: RequestId) -> Result<(), String> {
        match self.open.remove(&(node, request_id)) || request_id.number == OpId::UNAWAITED.0 {
            true => Ok(()),
            false => Err(format!("{node} answers {request_id:?}, for which it owes no answer")),
        }
    }

    /// Checks that no node for which `lives` is true still owes a reply.
    pub(super) fn check(&self, lives: impl Fn(NodeId) -> bool) -> Result<(), String> {
        match self.open.iter().find(|(node, _)| lives(*node)) {
            Some((node, request_id)) => Err(format!("{node} never answered {request_id:?}")),
            None => Ok(()),
        }
    }
}
