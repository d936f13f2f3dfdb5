//! Determines which nodes are reachable from this node.

use super::Node;
use crate::peers::Peers;
use ringdove_core::ids::NodeId;
use ringdove_core::table::MemberStatus;

/// The nodes to which this node has a link.
pub(super) fn linked_peers(peers: &Peers) -> Vec<NodeId> {
    peers.iter().filter(|(_, peer)| peer.linked).map(|(node, _)| node).collect()
}

impl Node {
    /// Whether every member is up and answers.
    pub(crate) fn reaches_all(&self) -> bool {
        let (me, now_us, peers) = (self.view.me, self.view.now.mono_us, &self.peers);
        self.view.sees_majority()
            && self.view.table.members.values().all(|member| {
                member.node == me
                    || (member.status != MemberStatus::Down
                        && peers.linked(member.node)
                        && now_us < peers.lease_until_us(member.node))
            })
    }

    /// Whether operations can be sent to `node`, either over a direct link or through a relay. Relaying counts as
    /// possible until it has failed through every member.
    pub(crate) fn reaches(&self, node: NodeId) -> bool {
        let peers = &self.peers;
        peers.linked(node)
            || (self.membership.is_alive(node)
                && !self.router.relays.fails(node)
                && peers.iter().any(|(_, peer)| peer.linked))
    }
}
