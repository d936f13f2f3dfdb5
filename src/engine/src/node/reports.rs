//! Sends this node's reports to the controller on the Raft leader, directly or through other members.

use super::Node;
use super::availability::linked_peers;
use crate::controller::NodeMemory;
use crate::message::Load;
use crate::message::Message;
use crate::peers::Peer;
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
            } else {
                self.send_to_leader(&Message::Report { from: me, report: Box::new(report), relayed: false });
            }
        }
    }

    /// Tells the controller the memory of all members.
    pub(crate) fn note_memory(&mut self) {
        let table = self.view.table.clone();
        table.members.keys().for_each(|&node| self.note_memory_of(node));
    }

    /// Tells the controller the memory of `node`, if that node has reported it.
    pub(crate) fn note_memory_of(&mut self, node: NodeId) {
        let view = &self.view;
        let own = (node == view.me).then_some(Load { bytes_max: view.config.bytes_max, ..self.peers.load });
        let Some(Load { bytes, bytes_max, .. }) = own.or(self.peers.get(node).and_then(Peer::reported_load))
        else {
            return;
        };
        let (for_balance, for_needed) =
            (view.replica_bytes_max(bytes_max, false), view.replica_bytes_max(bytes_max, true));
        let evicts: bool = view.config.eviction.evicts_any_key();
        // Such a node would evict keys to restore its reserve, so another node with room is the better choice.
        let for_needed: u64 = if evicts { for_balance } else { for_needed };
        self.controller.set_memory(
            view.now,
            node,
            NodeMemory { bytes, bytes_max, for_balance, for_needed, evicts },
        );
    }

    /// Sends a message to the Raft leader if that is linked, and otherwise to a few relays.
    pub(super) fn send_to_leader(&mut self, message: &Message<'_>) {
        let next_hops: Vec<NodeId> = match self.peers.leader {
            Some(leader) if self.peers.linked(leader) => vec![leader],
            _ => self.choose_relays(linked_peers(&self.peers)),
        };
        next_hops.into_iter().for_each(|node| self.peers.send_control(node, message));
    }

    /// Chooses up to `RELAYS_MAX` of `nodes` at random, to relay a message to the leader.
    pub(crate) fn choose_relays(&mut self, nodes: Vec<NodeId>) -> Vec<NodeId> {
        self.choose_among(nodes, RELAYS_MAX)
    }

    /// Chooses up to `count` of `nodes` at random.
    pub(crate) fn choose_among(&mut self, mut nodes: Vec<NodeId>, count: usize) -> Vec<NodeId> {
        for chosen in 0..nodes.len().min(count) {
            let rest = nodes.len() - chosen;
            nodes.swap(chosen, chosen + self.process.random() as usize % rest);
        }
        nodes.truncate(count);
        nodes
    }
}
