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
    /// Whether every live member answers, and no partition has a member that is down as its primary.
    pub(crate) fn reaches_all(&self) -> bool {
        let (me, now_us, table) = (self.view.me, self.view.now.mono_us, &self.view.table);
        let is_reached = |node: NodeId| match self.peers.get(node) {
            _ if node == me => true,
            Some(peer) if peer.linked && now_us < self.peers.lease_until_us(node) => true,
            _ => !self.contact.needs_lease_of(node) && self.is_vouched_for(node),
        };
        self.view.sees_majority()
            && table.live_members().all(|member| is_reached(member.node))
            && (table.members.values().all(|member| member.status != MemberStatus::Down)
                || table.partitions.iter().all(|held| table.is_live(held.primary)))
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
