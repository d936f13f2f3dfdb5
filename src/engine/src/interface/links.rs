//! The inputs about other nodes: links, gossip, seeds and clocks.

use super::Engine;
use crate::lane::LaneInput;
use crate::membership::GossipId;
use crate::message::Message;
use crate::node::bootstrap::BootstrapStep;
use crate::node::{Node, Seeds, send_build};
use crate::peers::LinkSample;
use crate::waiting::Gone;
use ringdove_core::ids::{Incarnation, Level, NodeId};
use ringdove_core::key_groups::KeyGroups;
use ringdove_core::table::ClusterSettings;
use ringdove_core::time::Now;
use std::net::SocketAddr;

impl Engine {
    /// Handles a new link to a peer.
    pub fn link_up(&mut self, now: Now, peer: NodeId, quic: SocketAddr, incarnation: Incarnation) {
        self.input(now, |engine| {
            // Any output that is still queued in the lanes was meant for the previous link.
            engine.collect();
            let node = &mut engine.node;
            if node.cx.peers.get(peer).is_some() {
                node.pubsub.notify_possible_gap(&mut node.cx.queues);
            }
            // The peer is alive, even if another process was found at its address: two nodes may report the same address.
            node.addresses.clear_replaced(peer);
            node.cx.peers.link_up(peer, now.mono_us);
            node.cx.peers.met(peer, quic);
            node.directories.announce(&mut node.cx.peers, peer);
            send_build(&mut node.cx, peer);
            node.cx
                .peers
                .send_control(peer, &Message::FailureTimeout(node.cx.view.config.peers.timeout.us()));
            if incarnation.0 == 0 {
                node.joining.send_claim(&mut node.cx, peer);
            }
            node.clock.request_time(&mut node.cx, peer);
            node.pubsub.sharing.link_up(&mut node.cx.peers, now.mono_us, peer);
            node.controller.link(now, peer, true);
            if node.joining.settled_incarnation(&node.cx.view).0 == 0
                || incarnation > node.cx.view.table.incarnation
            {
                node.cx.queues.pull_table(peer);
            }
            node.membership.link_live(peer, now.mono_us);
            if !node.membership.is_alive(peer) {
                node.membership.join(now, GossipId { node: peer, generation: 0, quic });
            }
            engine.tell_lanes(&LaneInput::LinkUp(peer));
            engine.node.joining.request_soon();
            engine.node.cx.queues.mark_all_runnable(engine.node.ops.waiting.partitions());
        });
    }

    /// Handles the loss of the link to a peer.
    pub fn link_down(&mut self, now: Now, peer: NodeId) {
        self.input(now, |engine| {
            engine.collect();
            engine.node.cx.peers.link_down(peer, now.mono_us);
            engine.node.clock.time.forget(peer);
            engine.node.controller.link(now, peer, false);
            engine.tell_lanes(&LaneInput::LinkDown);
            engine.node.ops.waiting.drop_held(peer);
            engine.unblock(Gone::Node(peer));
            engine.node.ops.abort_forwarded_to(&mut engine.node.cx, peer);
            engine.node.surveys.tick(&mut engine.node.cx, &mut engine.node.clients);
        });
    }

    /// Handles a link whose connection is intact, but whose peer may have dropped what it had received. The node repeats what it
    /// has sent, as it does on a new link.
    ///
    /// The node keeps the peer's operations and the replies to them, because the peer may not reset its own link, and would then
    /// repeat nothing.
    pub fn link_reset(&mut self, now: Now, peer: NodeId, quic: SocketAddr, incarnation: Incarnation) {
        self.link_up(now, peer, quic, incarnation);
        self.input(now, |engine| {
            let Node { cx, ops, .. } = &mut engine.node;
            // An original that is still blocked would keep its repetition waiting.
            ops.router
                .blocked_at(peer)
                .into_iter()
                .for_each(|id| cx.peers.send(peer, &Message::Cancel { id }));
            ops.abort_forwarded_to(cx, peer);
        });
    }

    /// Records that the driver has closed a connection to `peer` in favour of another. Call this before any further frame.
    pub fn connection_closed(&mut self, peer: NodeId) {
        self.node.cx.peers.note_closed_connection(peer);
    }

    /// Handles a sample of a link. After a tick, the driver samples the links to the [silent peers](super::EngineView::silent_peers),
    /// and a few times a second the other links on which it has sent something.
    pub fn sampled(&mut self, peer: NodeId, sample: LinkSample) {
        self.node.cx.peers.count_packets(peer, self.node.cx.view.now.mono_us, sample);
        self.node.detector.take_sample(&mut self.node.cx, peer, sample);
    }

    /// Handles a gossip datagram.
    pub fn datagram(&mut self, now: Now, from: NodeId, bytes: &[u8]) {
        self.routine_input(now, |engine| {
            engine.node.cx.peers.heard(from, now.mono_us);
            engine.node.membership.datagram(now, from, bytes);
            if engine.node.drain_membership() {
                engine.schedule.stir(now);
            }
        });
    }

    /// Records that the node at `quic` has dialled this node, which does not [accept the link](super::EngineView::accepts_link).
    pub fn link_refused(&mut self, now: Now, quic: SocketAddr) {
        self.node.rivals.record_refusal(now.mono_us, quic);
    }

    /// Records that the node at `quic` [is older](super::EngineView::is_older), or has refused this build as too new.
    pub fn met_older(&mut self, now: Now, quic: SocketAddr) {
        self.node.older_peer.record(now, quic);
    }

    /// Records the newest level that `peer` supports, according to its hello. Call this before [`Engine::link_up`].
    pub fn greeted(&mut self, peer: NodeId, level: Level) {
        self.node.cx.peers.builds.met(peer, level);
    }

    /// Ends the lease from `peer`, which has reported that it no longer knows the link. Either the peer was restarted,
    /// or this node was silent for longer than any lease from the peer lasts.
    pub fn lease_ended(&mut self, peer: NodeId) {
        self.node.cx.peers.end_lease(peer);
    }

    /// Tells the engine that another process was found at the address of a peer.
    pub fn replaced(&mut self, now: Now, peer: NodeId) {
        self.input(now, |engine| {
            engine.node.addresses.mark_replaced(&engine.node.cx, &mut engine.node.controller, peer)
        });
    }

    /// Converts a reading of the machine's clocks into the `now` of an input, by replacing the wall clock with the
    /// cluster's time. Drivers must pass every reading through this method before they use it for an input.
    ///
    /// The boot-time clock of a virtual machine stops while the machine is frozen, so the node may afterwards rely on
    /// read leases that have expired everywhere else. The freeze only becomes visible as a step of the wall clock, when
    /// that clock is corrected.
    pub fn clocks(&mut self, reading: Now) -> Now {
        self.node.clock.observe(&mut self.node.cx, reading)
    }

    /// Records that this node has started. Call this before any client connects. Unless the system has chosen the node's
    /// port, the node may be the restarted seed of a cluster, and listens for that cluster before it forms one.
    pub fn start(&mut self, now: Now, has_fixed_port: bool) {
        self.node.joining.start(&self.node.cx.view, now, has_fixed_port);
    }

    /// Records that this node was given seeds. Call this before the first seed has answered.
    pub fn has_seeds(&mut self) {
        self.node.joining.expect_seeds();
    }

    /// Records all addresses that the seeds resolve to. Call this before dialling them.
    pub fn seeds_resolved(&mut self, addresses: &[SocketAddr]) {
        self.node.joining.seeds_resolved(&mut self.node.cx, addresses);
    }

    /// Handles the result of dialling the seeds. Forms a cluster if this node has none and that is due, and returns the
    /// next step. A member learns from the result whether a seed belongs to another cluster.
    pub fn seeds_answered(&mut self, now: Now, seeds: &Seeds, settings: ClusterSettings) -> BootstrapStep {
        self.node.seeds_answered(now, seeds, settings)
    }

    /// Sets the key groups of a cluster that this node forms. A cluster with one partition gets none.
    pub fn set_key_groups(&mut self, groups: KeyGroups) {
        self.node.cx.process.key_groups = groups;
    }

    /// Forms a cluster that consists of this node. The cluster starts to serve once `needed` nodes, including this one,
    /// have joined it and answered. Until then, this node abandons the cluster for any other cluster that it meets.
    ///
    /// A cluster that needs only one node serves at once. While that cluster is new and has never held data, it gives way to a
    /// cluster that dials the node. A node that is restarted with the options of its first start thus returns to its old cluster.
    pub fn form(&mut self, now: Now, incarnation: Incarnation, settings: ClusterSettings, needed: usize) {
        self.node.form(now, incarnation, settings, needed);
    }
}
