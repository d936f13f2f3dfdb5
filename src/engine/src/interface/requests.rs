//! Requests to the engine other than operations on keys. They come from operators, from client connections, and from
//! the code that starts and stops the node.

use super::Engine;
use crate::config::EngineConfig;
use crate::lane::LaneState;
use crate::node::bootstrap::BootstrapStep;
use crate::node::{Seeds, SwapError};
use crate::partition::Partition;
use ringdove_commands::op::Submitted;
use ringdove_core::forget::{ForgetError, Forgetting};
use ringdove_core::ids::{Incarnation, Level, NodeId, PartitionId};
use ringdove_core::loss::{AcceptLossError, Loss};
use ringdove_core::notifications::Classes;
use ringdove_core::outcome::RequestId;
use ringdove_core::pubsub::{Publication, Registry};
use ringdove_core::table::{ClusterSettings, CopyCounts, MapDefinition, Member};
use ringdove_core::time::Now;

impl Engine {
    /// Changes limits and timeouts at run time.
    pub fn configure(&mut self, change: impl FnOnce(&mut EngineConfig)) {
        change(&mut self.node.view.edit().config);
        // Update the lanes now, because the very next write must be checked against the new memory limit.
        self.lanes().divide_memory();
    }

    /// Sets the number of connected clients, for status pages.
    pub fn set_clients(&mut self, clients: u32) {
        self.node.peers.load.clients = clients;
    }

    /// A pseudo-random number from the engine's own sequence.
    pub fn random(&mut self) -> u64 {
        self.node.process.random()
    }

    /// Converts a reading of the machine's clocks into the `now` of an input, by replacing the wall clock with the
    /// cluster's time. Drivers must pass every reading through this method before they use it for an input.
    ///
    /// The boot-time clock of a virtual machine stops while the machine is frozen, so the node may afterwards rely on
    /// read leases that have expired everywhere else. The freeze only becomes visible as a step of the wall clock, when
    /// that clock is corrected.
    pub fn clocks(&mut self, reading: Now) -> Now {
        self.node.clock.observe(&mut self.node.view, &mut self.node.peers, reading)
    }

    /// Records the contents of `peer`'s hello: the newest level (set of protocol features) that it supports, and its
    /// cluster's time (0 if it has none). Call this before [`Engine::link_up`]. Otherwise the peer is only sent
    /// messages of the first level.
    pub fn greeted(&mut self, now: Now, peer: NodeId, level: Level, incarnation: Incarnation, wall_ms: u64) {
        self.node.clock.handle_hello(&mut self.node.peers, now, peer, level, incarnation, wall_ms);
    }

    /// Ends the lease from `peer`, which has reported that it no longer knows the link. Either the peer was restarted,
    /// or this node was silent for longer than any lease from the peer lasts.
    pub fn lease_ended(&mut self, peer: NodeId) {
        self.node.peers.end_lease(peer);
    }

    /// Tells the engine that another process was found at the address of a peer.
    pub fn replaced(&mut self, now: Now, peer: NodeId) {
        self.node.view.set_now(now);
        if self.node.addresses.mark_replaced(
            &self.node.view,
            &self.node.peers,
            &mut self.node.controller,
            now,
            peer,
        ) {
            self.settle();
        }
    }

    /// Sets whether this node prevents the cluster from moving to a higher protocol level.
    pub fn hold_level(&mut self, holds: bool) {
        self.node.hold_level(holds);
    }

    /// Requests the definition of a named map, if the partition table [accepts](ringdove_core::table::Table::accepts_map)
    /// it. The map appears in the table once it is defined.
    pub fn define_map(&mut self, now: Now, definition: MapDefinition) {
        self.node.view.set_now(now);
        self.node.requests.define_map(&self.node.view, &mut self.node.queues, definition);
        self.settle();
    }

    /// Requests new replica counts, which appear in the partition table once they are committed. Returns false if some
    /// member doesn't support this yet, or if there is currently no Raft leader.
    pub fn set_replicas(&mut self, replicas: CopyCounts) -> bool {
        let can_commit = self.node.can_commit();
        let can =
            self.node.requests.set_replicas(&self.node.view, &mut self.node.queues, replicas, can_commit);
        self.settle();
        can
    }

    /// The classes of keyspace notifications that are published, including a change that was requested through this
    /// node and is still pending.
    pub fn notifications(&self) -> Classes {
        self.node.requests.notifications(&self.node.view)
    }

    /// Requests a change to the classes of keyspace notifications. Returns false if some member doesn't support this
    /// yet, or if there is currently no Raft leader.
    pub fn set_notifications(&mut self, classes: Classes) -> bool {
        let can_commit = self.node.can_commit();
        let can =
            self.node.requests.set_notifications(&self.node.view, &mut self.node.queues, classes, can_commit);
        self.settle();
        can
    }

    /// Whether the changes that this node has requested are in the partition tables of all linked members. Sends a
    /// heartbeat to each member that is not known to have the current table, to learn its version.
    pub fn is_agreed_everywhere(&mut self) -> bool {
        self.node.requests.is_agreed_everywhere(&self.node.view, &mut self.node.peers)
    }

    /// Requests a swap of two databases, and returns the request's sequence number. The swap is complete when the
    /// partition table records that number for this node.
    ///
    /// # Errors
    /// See [`SwapError`].
    pub fn swap(&mut self, databases: [u8; 2]) -> Result<u64, SwapError> {
        let can_commit = self.node.can_commit();
        let number = self.node.requests.swap(&mut self.node.queues, databases, can_commit);
        self.settle();
        number
    }

    /// Withdraws the swap request with this number.
    pub fn drop_swap(&mut self, number: u64) {
        self.node.requests.drop_swap(number);
    }

    /// Records that this node was given seeds. Call this before the first seed has answered.
    pub fn has_seeds(&mut self) {
        self.node.joining.expect_seeds();
    }

    /// Handles the result of dialling the seeds. Forms a cluster if this node has none and that is due, and returns the
    /// next step. A member learns from the result whether a seed belongs to another cluster.
    pub fn seeds_answered(&mut self, now: Now, seeds: &Seeds, settings: ClusterSettings) -> BootstrapStep {
        self.node.seeds_answered(now, seeds, settings)
    }

    /// Forms a cluster that consists of this node. The cluster starts to serve once `needed` nodes, including this one,
    /// have joined it and answered. Until then, this node abandons the cluster for any other cluster that it meets.
    ///
    /// A cluster that needs only one node serves at once. The node may still abandon it during the first minute, unless
    /// another node joins. This lets a node that is restarted with the options of its first start return to its old
    /// cluster.
    pub fn form(&mut self, now: Now, incarnation: Incarnation, settings: ClusterSettings, needed: usize) {
        self.node.form(now, incarnation, settings, needed);
    }

    /// Starts to leave the cluster. The node hands over its partitions, and then emits
    /// [`Output::Left`](super::Output::Left).
    pub fn leave(&mut self, now: Now) {
        self.node.view.set_now(now);
        self.node.departure.begin(now);
        self.node.requests.repeat_soon();
        self.tick_membership(now);
    }

    /// Prepares a stop from which the node will return with its data, by making other nodes the primaries of its
    /// partitions. Returns the number of handovers and answers that are outstanding. Call this every few milliseconds.
    /// Once it returns 0, the node can stop without affecting the clients of other nodes.
    pub fn prepare_stop(&mut self, now: Now) -> usize {
        self.node.view.set_now(now);
        let left = self.node.shutdown.advance(
            &self.node.view,
            &mut self.node.peers,
            &mut self.node.queues,
            self.node.voting.is_leader(),
        );
        self.node.tick_voters(now);
        self.settle();
        left
    }

    /// Announces through gossip that this node is stopping, so that the other nodes need not wait for a timeout.
    pub fn announce_stop(&mut self, now: Now) {
        self.node.view.set_now(now);
        self.node.membership.leave(now);
        self.node.drain_membership();
        self.settle();
    }

    /// Like [`Engine::leave`], but only if another member is up. Returns the number of partitions that are still
    /// assigned to this node, or `None` if the node cannot leave.
    pub fn leave_for_good(&mut self, now: Now) -> Option<usize> {
        let me = self.me();
        if !self.node.departure.is_leaving() {
            let is_other = |member: &Member| member.node != me && self.node.peers.linked(member.node);
            if !self.table().owners().any(is_other) {
                return None;
            }
            tracing::info!("asked to leave the cluster for good: handing partitions over");
            self.leave(now);
        }
        Some(self.held())
    }

    /// Handles an operator's decision to accept a loss. Returns the number of partitions or members that are lost.
    ///
    /// *Partitions:* each partition without a complete replica continues from its best outdated replica, or empty.
    ///
    /// *Members:* this node and the nodes that it reaches continue with all their data and a new Raft log (a new
    /// incarnation), without a quorum of the old voters. If the other members are still running, there are two separate
    /// clusters from then on.
    ///
    /// # Errors
    /// [`AcceptLossError`]: nothing has changed.
    pub fn accept_loss(&mut self, now: Now, loss: Loss) -> Result<usize, AcceptLossError> {
        self.node.view.set_now(now);
        if self.is_reading() {
            return Err(AcceptLossError::TooEarly);
        }
        // The new incarnation starts from the node's current table, so no lane may have a later one.
        self.finish_installing();
        let accepted = self.node.accept_loss(loss);
        self.settle();
        accepted
    }

    /// Asks the leader to remove a member that is down for good. `member` is its name or node id. The request may be
    /// lost, so repeat it with the returned id until the result is [`Forgetting::Done`].
    ///
    /// # Errors
    /// [`ForgetError`]: nothing was requested.
    pub fn forget(&mut self, now: Now, member: &[u8]) -> Result<Forgetting, ForgetError> {
        self.node.view.set_now(now);
        let progress = self.node.forget(member);
        self.settle();
        progress
    }

    /// Mutable access to the subscriptions at this node.
    pub fn registry_mut(&mut self) -> &mut Registry {
        self.node.pubsub.registry_mut()
    }

    /// Sends the changes of the subscriptions to the other nodes. Returns true if the changes may only be confirmed
    /// after the request has been [completed](super::Output::Complete), which takes a second at most. Requests are
    /// completed in order.
    pub fn share_subscriptions(&mut self, now: Now, request_id: RequestId) -> bool {
        self.node.view.set_now(now);
        self.node.share_subscriptions(request_id)
    }

    /// The number of subscriptions in the cluster that match a message, without asking other nodes. A member whose
    /// subscriptions are unknown counts as one subscriber, unless it is down.
    pub fn count_subscribers(&self, now: Now, publication: &Publication<'_>) -> u64 {
        let elsewhere = self.node.view.subscribers.count_elsewhere(publication, now.mono_us);
        self.registry().topics().count(publication) + elsewhere
    }

    /// Publishes a message to all subscribers in the cluster. The reply is the number of subscribers on reachable
    /// members.
    ///
    /// If the result is `Done` or `Failed`, the reply has been appended to `out`. If it is `Pending`, the reply arrives
    /// later as [`Output::Complete`](super::Output::Complete). Each subscriber receives the messages of one connection
    /// in the order in which they were published.
    pub fn publish(
        &mut self,
        now: Now,
        request_id: RequestId,
        publication: &Publication<'_>,
        out: &mut Vec<u8>,
    ) -> Submitted {
        self.node.publish(now, request_id, publication, out)
    }

    /// A partition and its lane's shared state, for tests that tamper with it.
    pub fn partition_mut(&mut self, id: PartitionId) -> (&mut Partition, &mut LaneState) {
        self.enter(id).expect("a partition")
    }
}
