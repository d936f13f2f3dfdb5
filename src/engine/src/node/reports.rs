//! Sends this node's reports to the controller on the Raft leader, directly or through other members.

use super::Node;
use crate::message::Message;
use ringdove_core::ids::NodeId;

/// Number of members that are asked to relay a message to the Raft leader if this node has no link to it.
const RELAYS_MAX: usize = 3;

impl Node {
    /// Passes the queued reports to the controller, on this node or on the Raft leader.
    pub(crate) fn send_reports(&mut self) {
        let me = self.view.me;
        for report in self.queues.take_reports() {
            if self.voting.is_leader() {
                self.controller.report(self.view.now, me, report);
                continue;
            }
            let report = Message::Report { from: me, report: Box::new(report), relayed: false };
            for node in self.next_hops_to_leader() {
                self.peers.send_control(node, &report);
            }
        }
    }

    /// The nodes to send a message for the leader to: the leader itself if it is linked, otherwise a few relays.
    pub(crate) fn next_hops_to_leader(&mut self) -> Vec<NodeId> {
        if let Some(leader) = self.peers.leader
            && self.peers.linked(leader)
        {
            return vec![leader];
        }
        let linked = self.peers.iter().filter(|(_, peer)| peer.linked).map(|(node, _)| node).collect();
        self.choose_relays(linked)
    }

    /// Chooses up to `RELAYS_MAX` of `nodes` at random, to relay a message to the leader.
    pub(crate) fn choose_relays(&mut self, mut nodes: Vec<NodeId>) -> Vec<NodeId> {
        for chosen in 0..nodes.len().min(RELAYS_MAX) {
            let rest = nodes.len() - chosen;
            nodes.swap(chosen, chosen + self.process.random() as usize % rest);
        }
        nodes.truncate(RELAYS_MAX);
        nodes
    }
}
