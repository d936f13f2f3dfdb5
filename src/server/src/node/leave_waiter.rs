//! Implements `RD.LEFT`, which a node answers once it has left the cluster permanently. The reply tells `ringdove
//! leave` whether the data directory is still needed. An explicit reply is required, because a node that merely stops
//! answering may have crashed.

use super::NodeCore;
use ringdove_core::client_wire::{CallId, ClientSession, Outcome};
use ringdove_core::ids::NodeId;
use ringdove_core::table::Table;

/// The command with which a QUIC client waits until the node has left. It doesn't make the node leave.
pub const LEFT: &[u8] = b"RD.LEFT";

/// The pending `RD.LEFT` requests of one connection.
pub(super) struct LeaveWaiter {
    core: NodeCore,
    requests: Vec<CallId>,
    has_answered: bool,
}

impl LeaveWaiter {
    pub fn new(core: NodeCore) -> LeaveWaiter {
        LeaveWaiter { core, requests: Vec::new(), has_answered: false }
    }

    /// Queues the request and returns true if it is `RD.LEFT`.
    pub fn takes(&mut self, request_id: CallId, args: &[&[u8]]) -> bool {
        let is_asked = matches!(args, [name] if *name == LEFT);
        if is_asked {
            self.requests.push(request_id);
        }
        is_asked
    }

    /// Whether any request is pending.
    pub fn is_awaited(&self) -> bool {
        !self.requests.is_empty()
    }

    /// Whether the client has been told that the node has left. Such a client ends its connection itself.
    pub fn has_answered(&self) -> bool {
        self.has_answered
    }

    /// Waits until the node has left.
    pub async fn due(&self) {
        // Waiting can't fail, because the channel's sender lives as long as the `NodeCore`.
        let _left = self.core.left().wait_for(|left| *left).await.is_ok();
    }

    /// Answers the requests. The node must have left.
    pub fn answer(&mut self, session: &mut ClientSession) {
        self.has_answered = true;
        let reply = self.core.inspect(|engine, _| verdict(engine.table(), engine.me()));
        for request_id in self.requests.drain(..) {
            session.complete(request_id, Outcome::Ok, reply.as_bytes());
        }
    }
}

/// The RESP reply to `RD.LEFT`. It can be an error, because a node also leaves if no other node remains to take its
/// partitions.
fn verdict(table: &Table, me: NodeId) -> &'static str {
    if table.members.contains_key(&me) {
        "-ERR the node stopped before the other members had taken over its partitions and removed it\r\n"
    } else if table.partition_ids().any(|id| table.is_dead(id)) {
        "-ERR the node is no longer a member, but some partitions are offline\r\n"
    } else {
        "+OK\r\n"
    }
}
