//! Redis clients that each have their own connection, as client-side caching, MONITOR and CLIENT UNBLOCK need.

use super::redis::{Node, encode};
use super::requests::PendingRequests;
use super::tracked_engine::TrackedEngine;
use crate::cluster::Cluster;
use ringdove_commands::session::{Connection, ConnectionId, ConnectionLimits, Host, OpId};
use ringdove_core::clients::{Query, Question};
use ringdove_core::ids::NodeId;
use ringdove_core::resp::reply_len;
use ringdove_engine::sink::EngineSink;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::Arc;

/// The IDs of these connections, which no other client uses as its reply sink.
const IDS: Range<u64> = 1 << 40..1 << 41;

#[derive(Debug)]
struct Client {
    node: NodeId,
    connection: Connection,
    received: Vec<u8>,
}

/// A set of connections, and the driver that the server has for them.
#[derive(Debug, Default)]
pub struct Connections {
    clients: BTreeMap<ConnectionId, Client>,
    opened: u64,
    operations: PendingRequests,
}

impl Connections {
    /// Opens a connection to a node.
    pub fn connect(&mut self, cluster: &Cluster, node: NodeId) -> ConnectionId {
        self.opened += 1;
        let (id, address) = (ConnectionId(IDS.start + self.opened), SocketAddr::from(([127, 0, 0, 1], 1)));
        let connection =
            Connection::new(id, address, address, cluster.now_at(node), None, ConnectionLimits::default());
        self.clients.insert(id, Client { node, connection, received: Vec::new() });
        id
    }

    /// Closes a connection.
    pub fn close(&mut self, cluster: &mut Cluster, id: ConnectionId) {
        if let Some(Client { node, .. }) = self.clients.remove(&id) {
            cluster.input(node, |engine, _| engine.close_connection(id));
        }
    }

    /// Sends a command whose arguments are separated by spaces.
    pub fn send(&mut self, cluster: &mut Cluster, id: ConnectionId, command: &str) {
        let bytes = encode(&command.split(' ').map(str::as_bytes).collect::<Vec<&[u8]>>());
        self.run(cluster, id, |connection, host| connection.receive(&bytes, host));
    }

    /// Takes the replies and messages that a client has received. Spaces replace their line ends.
    pub fn take(&mut self, id: ConnectionId) -> Vec<String> {
        let Some(Client { received, .. }) = self.clients.get_mut(&id) else { return Vec::new() };
        let mut replies = Vec::new();
        while let Some(length) = reply_len(received) {
            replies.push(
                String::from_utf8_lossy(&received[..length]).replace("\r\n", " ").trim_end().to_owned(),
            );
            received.drain(..length);
        }
        replies
    }

    /// Passes the engines' replies, wake-ups and queries to the connections.
    pub fn serve(&mut self, cluster: &mut Cluster) {
        loop {
            if let Some(at) =
                cluster.replies.iter().position(|(_, request_id, _)| IDS.contains(&request_id.sink))
            {
                let (node, request_id, reply) = cluster.replies.remove(at);
                self.operations.answered(node, request_id).expect("each operation is answered once");
                self.run(cluster, ConnectionId(request_id.sink), |connection, host| {
                    connection.complete_as(OpId(request_id.number), reply.outcome(), &reply, host);
                });
            } else if let Some((_, id)) = cluster.woken.pop() {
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
        let Some(Client { node, connection, received }) = self.clients.get_mut(&id) else {
            return R::default();
        };
        let operations = &mut self.operations;
        cluster.input(*node, |engine, now| {
            let mut host = Node(TrackedEngine { sink: EngineSink { engine, now, sink: id.0 }, operations });
            let result = step(connection, &mut host);
            connection.put_pushes(&mut host);
            received.append(connection.output());
            connection.output_written();
            result
        })
    }
}
