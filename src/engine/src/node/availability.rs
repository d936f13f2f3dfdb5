//! Determines which nodes are reachable from this node.

use super::Node;
use crate::peers::Peers;
use ringdove_core::ids::NodeId;

/// The nodes to which this node has a link.
pub(super) fn linked_peers(peers: &Peers) -> Vec<NodeId> {
    peers.links().map(|(node, _)| node).collect()
}

impl Node {
    /// Whether operations can be sent to `node`, either over a direct link or through a relay. Relaying counts as
    /// possible until it has failed through every member.
    pub(crate) fn reaches(&self, node: NodeId) -> bool {
        let peers = &self.cx.peers;
        peers.linked(node)
            || (self.membership.is_alive(node)
                && !self.ops.router.relays.fails(node)
                && peers.iter().any(|(_, peer)| peer.linked))
    }
}
