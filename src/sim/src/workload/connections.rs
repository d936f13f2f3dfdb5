//! Redis clients that each have their own connection, as client-side caching, MONITOR and CLIENT UNBLOCK need.

use super::redis::{Node, encode};
use super::requests::PendingRequests;
use super::tracked_engine::TrackedEngine;
use crate::cluster::{Cluster, Step};
use ringdove_core::clients::{Query, Question};
use ringdove_core::ids::NodeId;
use ringdove_core::resp::reply_len;
use ringdove_core::table::Table;
use ringdove_session::{Connection, ConnectionId, ConnectionLimits, Host, OpId};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;

/// The number of IDs of a set of connections. The first set's IDs begin at this number, and no other client uses them as
/// its reply sink.
const IDS: u64 = 1 << 40;

#[derive(Debug)]
struct Client {
    node: NodeId,
    connection: Connection,
    received: Vec<u8>,
    /// The node's table in the connection's last turn.
    table: Option<Arc<Table>>,
}

/// A set of connections, and the driver that the server has for them.
#[derive(Debug, Default)]
pub struct Connections {
    clients: BTreeMap<ConnectionId, Client>,
    /// The number of the set, which determines its IDs.
    set: u64,
    opened: u64,
    /// See [`Connections::with_old_tables`].
    has_old_tables: bool,
    operations: PendingRequests,
}

impl Connections {
    /// Creates the set with this number. The default set has the number 0.
    pub(super) fn of_set(set: u64) -> Connections {
        Connections { set, ..Connections::default() }
    }

    /// Lets each connection decode its commands under the table of its previous turn. That happens on a node with several
    /// threads if a table is installed between decoding a command and submitting it.
    pub fn with_old_tables(self) -> Connections {
        Connections { has_old_tables: true, ..self }
    }

    /// Whether a reply is for a connection of this set.
    pub(super) fn owns(&self, sink: u64) -> bool {
        sink / IDS == self.set + 1
    }

    /// Whether the node has closed a connection.
    pub fn is_closed(&self, id: ConnectionId) -> bool {
        self.clients.get(&id).is_none_or(|client| client.connection.is_closed())
    }

    /// Checks that no live node still owes a reply to an operation.
    pub(super) fn all_answered(&self, cluster: &Cluster) -> Result<(), String> {
        self.operations.check(|node| cluster.lives(node))
    }

    /// Opens a connection to a node.
    pub fn connect(&mut self, cluster: &Cluster, node: NodeId) -> ConnectionId {
        self.opened += 1;
        let (id, address) =
            (ConnectionId((self.set + 1) * IDS + self.opened), SocketAddr::from(([127, 0, 0, 1], 1)));
        let connection =
            Connection::new(id, address, address, cluster.now_at(node), None, ConnectionLimits::default());
        self.clients.insert(id, Client { node, connection, received: Vec::new(), table: None });
        id
    }

    /// Closes a connection, which cancels its blocked command.
    pub fn close(&mut self, cluster: &mut Cluster, id: ConnectionId) {
        cluster.closed.insert(id.0);
        self.run(cluster, id, |connection, host| connection.give_up(host));
        if let Some(Client { node, .. }) = self.clients.remove(&id) {
            cluster.input(node, |engine, _| engine.close_connection(id));
        }
    }

    /// Begins to close a connection from the node's side, as a stopping node does.
    pub fn wind_down(&mut self, cluster: &mut Cluster, id: ConnectionId) {
        self.run(cluster, id, |connection, host| connection.wind_down(host.backend()));
    }

    /// Closes the client's side of a connection. The client still receives its replies.
    pub fn end_input(&mut self, cluster: &mut Cluster, id: ConnectionId) {
        self.run(cluster, id, |connection, host| connection.end_input(host));
    }

    /// Sends a command whose arguments are separated by spaces.
    pub fn send(&mut self, cluster: &mut Cluster, id: ConnectionId, command: &str) {
        let bytes = encode(&command.split(' ').map(str::as_bytes).collect::<Vec<&[u8]>>());
        self.run(cluster, id, |connection, host| connection.receive(&bytes, host));
    }

    /// Takes the replies and messages that a client has received. Spaces replace their line ends.
    pub fn take(&mut self, id: ConnectionId) -> Vec<String> {
        let replies = std::iter::from_fn(|| self.take_one(id));
        replies
            .map(|reply| String::from_utf8_lossy(&reply).replace("\r\n", " ").trim_end().to_owned())
            .collect()
    }

    /// Takes the next reply or message that a client has received.
    pub(super) fn take_one(&mut self, id: ConnectionId) -> Option<Vec<u8>> {
        let received: &mut Vec<u8> = &mut self.clients.get_mut(&id)?.received;
        let length: usize = reply_len(received)?;
        Some(received.drain(..length).collect())
    }

    /// Passes the engines' replies to the connections.
    pub(super) fn serve_replies(&mut self, cluster: &mut Cluster) {
        while let Some(at) = cluster.replies.iter().position(|(_, request_id, _)| self.owns(request_id.sink))
        {
            let (node, request_id, reply) = cluster.replies.remove(at);
            self.operations.answered(node, request_id).expect("each operation is answered once");
            self.run(cluster, ConnectionId(request_id.sink), |connection, host| {
                connection.complete_as(OpId(request_id.number), reply.outcome(), &reply, host);
            });
        }
    }

    /// Passes the engines' replies, wake-ups and queries to the connections.
    pub fn serve(&mut self, cluster: &mut Cluster) {
        loop {
            self.serve_replies(cluster);
            if let Some((_, id)) = cluster.woken.pop() {
                self.run(cluster, id, |connection, host| {
                    connection.wake();
                    connection.process(host);
                });
            } else if let Some((node, query)) = cluster.queries.pop() {
                self.answer(cluster, node, &query);
            } else {
                return;
            }
        }
    }

    /// Lets every connection compare its login with its node's users, as the server does when the users change.
    pub fn follow_users(&mut self, cluster: &mut Cluster) {
        for id in self.clients.keys().copied().collect::<Vec<_>>() {
            self.run(cluster, id, |connection, host| connection.process(host));
        }
    }

    /// Runs the cluster for `us` microseconds, and serves the connections after each event.
    pub fn serve_for(&mut self, cluster: &mut Cluster, us: u64) {
        let end_us: u64 = cluster.now().mono_us + us;
        while cluster.step(end_us) != Step::Idle {
            self.serve(cluster);
        }
    }

    fn answer(&mut self, cluster: &mut Cluster, node: NodeId, query: &Arc<Query>) {
        let is_here = |id: &ConnectionId| self.clients.get(id).is_some_and(|client| client.node == node);
        let count = match &query.question {
            Question::Redirect(id) => u64::from(is_here(id)),
            Question::Unblock { connection: id, .. } if is_here(id) => {
                if self.run(cluster, *id, |connection, host| connection.unblock(query, host.backend())) {
                    return;
                }
                0
            }
            _ => 0,
        };
        cluster.input(node, |engine, now| engine.answer_query(now, query, count));
    }

    fn run<R: Default>(
        &mut self,
        cluster: &mut Cluster,
        id: ConnectionId,
        step: impl FnOnce(&mut Connection, &mut Node<'_>) -> R,
    ) -> R {
        let Some(Client { node, connection, received, table }) = self.clients.get_mut(&id) else {
            return R::default();
        };
        let (operations, has_old_tables) = (&mut self.operations, self.has_old_tables);
        TrackedEngine::input(cluster, (*node, id.0), operations, |backend| {
            let engine = &*backend.sink.engine;
            let is_comparable =
                |old: &Arc<Table>| has_old_tables && old.incarnation == engine.table().incarnation;
            let old: Option<Arc<Table>> = table.replace(engine.table().clone()).filter(is_comparable);
            let mut host = Node(backend, old);
            let result = step(connection, &mut host);
            connection.put_pushes(&mut host);
            received.append(connection.output());
            connection.output_written();
            result
        })
    }
}
