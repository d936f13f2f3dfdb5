//! The last reply of a node that leaves for good. It tells `ringdove leave` whether the data folder is still needed: a
//! node that stops answering may as well have crashed.

use super::NodeCore;
use crate::engine::client_wire::{ClientSession, Outcome, Ticket};
use crate::engine::ids::NodeId;
use crate::engine::table::Table;
use std::time::Duration;
use tokio::sync::watch;

/// The request of a QUIC client that is answered once the node has left. It doesn't make the node leave.
pub const LEFT: &[u8] = b"RD.LEFT";
/// How long a node that has left waits for the clients to take that reply.
const DELIVERY_TIME: Duration = Duration::from_secs(2);

/// The requests of one connection for that reply.
pub(super) struct Farewell {
    core: NodeCore,
    tickets: Vec<Ticket>,
    /// Keeps the node from stopping until the connection has ended.
    hold: Option<watch::Receiver<()>>,
}

impl Farewell {
    pub fn new(core: NodeCore) -> Farewell {
        Farewell { core, tickets: Vec::new(), hold: None }
    }

    /// Takes the request if it asks for the last reply.
    pub fn takes(&mut self, ticket: Ticket, args: &[&[u8]]) -> bool {
        let is_asked = matches!(args, [name] if *name == LEFT);
        if is_asked {
            self.tickets.push(ticket);
            self.hold = Some(self.core.0.farewells.subscribe());
        }
        is_asked
    }

    /// Whether a request waits.
    pub fn is_awaited(&self) -> bool {
        !self.tickets.is_empty()
    }

    /// Waits until the node has left.
    pub async fn due(&self) {
        // The sender lives as long as the core.
        let _left = self.core.left().wait_for(|left| *left).await.is_ok();
    }

    /// Answers the requests. The node must have left.
    pub fn answer(&mut self, session: &mut ClientSession) {
        let reply = self.core.look(|engine, _| verdict(engine.table(), engine.me()));
        for ticket in self.tickets.drain(..) {
            session.complete(ticket, Outcome::Ok, reply.as_bytes());
        }
    }
}

/// Waits until the clients have taken the last reply, if the node has left.
pub(super) async fn deliver(core: &NodeCore) {
    if *core.left().borrow() {
        let _too_slow = tokio::time::timeout(DELIVERY_TIME, core.0.farewells.closed()).await;
    }
}

/// The last reply, in RESP. A node also leaves if no other one is left to take its partitions.
fn verdict(table: &Table, me: NodeId) -> &'static str {
    if table.members.contains_key(&me) {
        "-ERR it stopped before the others had taken its partitions over and removed it\r\n"
    } else if table.partition_ids().any(|id| table.is_dead(id)) {
        "-ERR it is no member any more, but some partitions are offline\r\n"
    } else {
        "+OK\r\n"
    }
}
