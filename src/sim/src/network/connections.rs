//! The connections of a link. Only a reliable network keeps the frames of two connections apart.

use super::{Network, StreamId, pair};
use ringdove_core::ids::NodeId;

impl Network {
    /// Adds a connection that neither node reads yet, and a link if the nodes have none. Returns the connection's number.
    pub(crate) fn open_connection(&mut self, a: NodeId, b: NodeId, now_us: u64) -> u64 {
        assert!(self.config.is_reliable, "the frames of a harsh network belong to no connection");
        if self.link(a, b, now_us).is_none() {
            self.opened += 1;
            self.links.entry(pair(a, b)).and_modify(|link| link.open.push(self.opened));
        }
        self.unread.extend([(a, self.opened), (b, self.opened)]);
        self.opened
    }

    /// Whether a connection belongs to the present link of two nodes, and neither node has closed it.
    pub(crate) fn is_open(&self, a: NodeId, b: NodeId, number: u64) -> bool {
        self.links.get(&pair(a, b)).is_some_and(|link| link.open.contains(&number))
    }

    /// Lets `node` read and write a connection. Returns a stream once for each frame that has waited there for the node.
    pub(crate) fn use_connection(&mut self, node: NodeId, peer: NodeId, number: u64) -> Vec<StreamId> {
        if !self.unread.remove(&(node, number)) {
            return Vec::new();
        }
        self.links.entry(pair(node, peer)).and_modify(|link| link.used[usize::from(node > peer)] = number);
        // The frames of this connection do not wait for those of an earlier one.
        self.streams.remove(&(node, peer));
        self.arrivals.retain(|&(from, to, _), _| (from, to) != (node, peer));
        self.in_transit.resume(|id| (id.to, id.connection()) == (node, number))
    }

    /// Lets `node` stop reading a connection. The link ends with its last connection.
    pub(crate) fn close_connection(&mut self, node: NodeId, peer: NodeId, number: u64) {
        self.unread.insert((node, number));
        let Some(link) = self.links.get_mut(&pair(node, peer)) else { return };
        link.open.retain(|open| *open != number);
        if link.open.is_empty() {
            self.unlink(node, peer);
        }
    }
}
