//! Requests of operators, of clients' connections and of the node's own start, except operations.

use super::Engine;
use crate::engine::config::EngineConfig;
#[cfg(test)]
use crate::engine::ids::PartitionId;
use crate::engine::ids::{Incarnation, Level, NodeId};
#[cfg(test)]
use crate::engine::lane::LaneState;
use crate::engine::node::forming::Outlook;
use crate::engine::node::{Loss, LossRefusal, Seeds, SwapRefusal};
use crate::engine::notifications::Classes;
use crate::engine::op::{Submitted, Ticket};
#[cfg(test)]
use crate::engine::partition::Partition;
use crate::engine::pubsub::{Publication, Registry};
use crate::engine::table::{ClusterSettings, CopyCounts, MapDefinition, Member};
use crate::engine::time::Now;

impl Engine {
    /// Changes limits and timeouts at run time.
    pub fn configure(&mut self, change: impl FnOnce(&mut EngineConfig)) {
        change(&mut self.node.facts.config);
        self.node.has_news = true;
        // The next write checks for room before anything else is done.
        self.inform();
    }

    /// Sets the number of connected clients, for status pages.
    pub fn set_clients(&mut self, clients: u32) {
        self.node.peers.load.clients = clients;
    }

    /// A pseudo-random number from the engine's own sequence.
    pub fn random(&mut self) -> u64 {
        self.node.random()
    }

    /// Turns a reading of the machine's clocks into the `now` of an input: replaces the wall clock by the
    /// cluster's time. Drivers pass every reading through here, before the input that it comes with.
    ///
    /// A virtual machine that was frozen can't notice it by its boot-time clock, which stood still as well: it may
    /// hold read leases that have run out everywhere else. When its wall clock is set right, that shows as a step.
    pub fn clocks(&mut self, reading: Now) -> Now {
        self.node.clocks(reading)
    }

    /// Notes what `peer` reports in its hello: the newest level that it supports, and the cluster's time, 0 if it
    /// has none. Call it before [`Engine::link_up`]; without it the peer is sent only messages of the first level.
    pub fn greeted(&mut self, now: Now, peer: NodeId, level: Level, incarnation: Incarnation, wall_ms: u64) {
        self.node.greeted(now, peer, level, incarnation, wall_ms);
    }

    /// `peer` reports that it no longer knows the link: its process was restarted, or this node was silent for
    /// longer than any lease from it lasts.
    pub fn lease_ended(&mut self, peer: NodeId) {
        self.node.peers.end_lease(peer);
    }

    /// Another process was found at the address of a peer.
    pub fn replaced(&mut self, now: Now, peer: NodeId) {
        self.node.facts.now = now;
        if self.node.is_replaced(now, peer) {
            self.settle();
        }
    }

    /// Sets whether this node keeps the cluster at its level.
    pub fn hold_level(&mut self, holds: bool) {
        self.node.hold_level(holds);
    }

    /// Asks for a named map to be defined, if the partition table [takes](crate::engine::table::Table::takes_map) it.
    /// Once it is defined, the table lists it.
    pub fn define_map(&mut self, now: Now, definition: MapDefinition) {
        self.node.facts.now = now;
        self.node.define_map(definition);
        self.settle();
    }

    /// Asks for other numbers of copies; the table shows them when they are agreed on. False if some member doesn't
    /// support that yet, or there is no leader to decide it now.
    pub fn set_copies(&mut self, copies: CopyCounts) -> bool {
        let can = self.node.set_copies(copies);
        self.settle();
        can
    }

    /// The events of keys that are published, as last asked for here.
    pub fn notifications(&self) -> Classes {
        self.node.notifications()
    }

    /// Asks for other events of keys to be published. False if some member doesn't support that yet, or there is no
    /// leader to decide it now.
    pub fn set_notifications(&mut self, classes: Classes) -> bool {
        let can = self.node.set_notifications(classes);
        self.settle();
        can
    }

    /// Whether the changes that this node has asked for are in the partition tables of all members that it has a link
    /// to. Those that haven't shown that are asked.
    pub fn is_agreed_everywhere(&mut self) -> bool {
        self.node.is_agreed_everywhere()
    }

    /// Asks for two databases to be swapped, and returns the number of the request. It is done when the partition table
    /// has that number for this node.
    ///
    /// # Errors
    /// See [`SwapRefusal`].
    pub fn swap(&mut self, databases: [u8; 2]) -> Result<u64, SwapRefusal> {
        let number = self.node.swap(databases);
        self.settle();
        number
    }

    /// Asks no longer for a swap.
    pub fn drop_swap(&mut self, number: u64) {
        self.node.drop_swap(number);
    }

    /// Notes that there are seeds, before the first of them has answered.
    pub fn has_seeds(&mut self) {
        self.node.has_seeds();
    }

    /// The node has no cluster yet, and has dialled its seeds. Forms a cluster if that is due, and returns the next
    /// step.
    pub fn seeds_answered(&mut self, now: Now, seeds: &Seeds, settings: ClusterSettings) -> Outlook {
        self.node.seeds_answered(now, seeds, settings)
    }

    /// Forms a cluster of this one node. It begins to serve once `needed` nodes, this one included, have answered in
    /// it; until then this node abandons it for any other that it meets.
    ///
    /// A cluster formed for a single node serves at once. It is still provisional for a minute, while no other node
    /// joins: so a node that is restarted with the options of its first start returns to its cluster.
    pub fn form(&mut self, now: Now, incarnation: Incarnation, settings: ClusterSettings, needed: usize) {
        self.node.form(now, incarnation, settings, needed);
    }

    /// Begins to leave: partitions are handed over; [`Output::Left`](super::Output::Left) follows.
    pub fn leave(&mut self, now: Now) {
        self.node.facts.now = now;
        self.node.begin_leaving();
        self.tick_membership(now);
    }

    /// The node is about to stop, and will return with its data: others become primary of its partitions. Returns how many
    /// handovers and answers it still waits for. Call it every few milliseconds: after 0, clients of other nodes don't
    /// notice the stop.
    pub fn prepare_stop(&mut self, now: Now) -> usize {
        self.node.facts.now = now;
        let left = self.node.prepare_stop();
        self.node.tick_voters(now);
        self.settle();
        left
    }

    /// The node stops now: the others needn't find out by its silence.
    pub fn says_goodbye(&mut self, now: Now) {
        self.node.facts.now = now;
        self.node.membership.leave(now);
        self.node.drain_membership();
        self.settle();
    }

    /// As [`Engine::leave`], if another member is up. Returns how many partitions still name this node; `None` if it can't
    /// leave.
    pub fn leave_for_good(&mut self, now: Now) -> Option<usize> {
        let me = self.me();
        if !self.node.is_leaving() {
            let is_other = |member: &Member| member.node != me && self.node.peers.linked(member.node);
            if !self.table().owners().any(is_other) {
                return None;
            }
            tracing::info!("asked to leave the cluster for good: handing partitions over");
            self.leave(now);
        }
        Some(self.held())
    }

    /// An operator accepts a loss. Returns the number of partitions or members that are lost.
    ///
    /// *Partitions:* those without a complete copy continue from the best old copy, or empty.
    ///
    /// *Members:* this node and those that it reaches continue as a new incarnation with all their data, without a
    /// majority. If the others are still running, there are two separate clusters from then on.
    ///
    /// # Errors
    /// [`LossRefusal`]: nothing has changed.
    pub fn accept_loss(&mut self, now: Now, loss: Loss) -> Result<usize, LossRefusal> {
        self.node.facts.now = now;
        if self.is_reading() {
            return Err(LossRefusal::TooEarly);
        }
        // Another incarnation begins with the table in force: no lane may have a later one.
        self.finish_installing();
        let accepted = self.node.accept_loss(loss);
        self.settle();
        accepted
    }

    /// The subscriptions at this node, to be changed.
    pub fn registry_mut(&mut self) -> &mut Registry {
        self.node.registry_mut()
    }

    /// Hands a message to all subscribers in the cluster. The reply is their number, as far as members can be reached.
    ///
    /// `Done`, `Failed`: the reply was appended to `out`. `Pending`: it comes as
    /// [`Output::Complete`](super::Output::Complete). Each subscriber receives the messages of one connection in the
    /// order in which they were published.
    pub fn publish(
        &mut self,
        now: Now,
        ticket: Ticket,
        publication: &Publication<'_>,
        out: &mut Vec<u8>,
    ) -> Submitted {
        self.node.publish(now, ticket, publication, out)
    }

    /// A partition and its lane's shared state, for tests that tamper with it.
    #[cfg(test)]
    pub(crate) fn partition_mut(&mut self, id: PartitionId) -> (&mut Partition, &mut LaneState) {
        self.enter(id).expect("a partition")
    }
}
