//! Tracks the operations that are forwarded to another node's primary, or parked (queued until they can run).
//!
//! An operation is forwarded to its partition's primary. A node without a link to the primary relays the operation
//! through one other member. A node that is not the primary answers "stale" with the version of its partition table,
//! unless it was asked to relay the operation. A relay never asks another node to relay, so there are no loops. `routes.rs`
//! keeps later operations from overtaking an operation that has to be sent again.
//!
//! If a link is lost, the unanswered reads and exactly-once writes that were sent over it are retried. Other writes
//! fail with an unknown outcome. `script_tags.rs` turns the scripts of Redis clients into exactly-once writes.

mod relays;
mod routes;
pub(crate) mod script_tags;

use crate::lane::Parked;
use crate::partition::primary::ReplyTo;
use crate::router::relays::Relays;
use crate::router::routes::{Routes, Ticket};
use ringdove_commands::op::OwnedOp;
use ringdove_core::hashed_map::HashedMap;
use ringdove_core::ids::{NodeId, PartitionId};
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// How long the forwarding node waits beyond the primary's timeout. A definite refusal that the primary sends at its
/// timeout needs this time to arrive.
const ANSWER_US: u64 = 1_000_000;

/// A forwarded operation that awaits its answer.
#[derive(Clone, Debug)]
pub struct Forwarded {
    /// The receiver of the reply: a local client, or a node without a link to the primary.
    pub reply_to: ReplyTo,
    /// The operation.
    pub op: OwnedOp,
    /// The primary of the operation's partition.
    pub primary: NodeId,
    /// The node that the operation was sent to: the primary, or a member that has a link to the primary.
    pub to: NodeId,
    /// When the operation was sent.
    pub sent_us: u64,
    /// When the operation times out at its primary. The answer may arrive a little later.
    pub deadline_us: u64,
    /// How much longer the answer is awaited, because the primary has reported a delay.
    pub extension_us: u64,
    /// True if this is a blocking operation whose client is gone. It is not sent again.
    pub is_cancelled: bool,
    /// The operation's position on its route; `None` if the operation need not keep its order.
    pub(crate) ticket: Option<Ticket>,
}

impl Forwarded {
    fn overdue_us(&self) -> u64 {
        self.deadline_us + self.extension_us + ANSWER_US
    }
}

/// The operations that are in flight to another node, parked until their partition can run them, or held until a link
/// has room for their replies.
#[derive(Debug, Default)]
pub struct Router {
    /// The relays for primaries to which this node has no link.
    pub relays: Relays,
    /// The order of the operations that are forwarded for local clients.
    pub(crate) routes: Routes,
    /// The exactly-once tags of forwarded scripts.
    pub(crate) script_tags: script_tags::ScriptTags,
    /// For each partition with relayed operations in flight: the relaying member, and the number of operations.
    relayed: BTreeMap<PartitionId, (NodeId, usize)>,
    next_id: u64,
    /// The earliest time at which an answer can become overdue.
    due_us: u64,
    forwarded: HashedMap<Forwarded>,
    parked: BTreeMap<PartitionId, VecDeque<Parked>>,
    parked_count: usize,
    /// The partitions at which an operation of another node has been parked since the last [`Router::unpark`].
    parked_for_others: BTreeSet<PartitionId>,
    /// Operations of other nodes that wait until there is room for their replies.
    held: BTreeMap<NodeId, VecDeque<Parked>>,
    held_count: usize,
}

impl Router {
    /// How many operations are in flight, parked or held.
    pub fn len(&self) -> usize {
        self.forwarded.len() + self.routes.returned_count + self.parked_count + self.held_count
    }

    /// Whether no operation is in flight, parked or held.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Returns a new id for a forwarded operation or a publication.
    pub fn number(&mut self) -> u64 {
        self.next_id += 1;
        self.next_id
    }

    /// Registers a forwarded operation. Returns its id, and a reference to the stored operation.
    pub fn forward(&mut self, forwarded: Forwarded) -> (u64, &OwnedOp) {
        self.next_id += 1;
        self.due_us = self.due_us.min(forwarded.overdue_us());
        if forwarded.to != forwarded.primary {
            let partition = forwarded.op.encoded().partition();
            self.relayed.entry(partition).or_insert((forwarded.to, 0)).1 += 1;
        }
        let kept = self.forwarded.entry(self.next_id).or_insert(forwarded);
        (self.next_id, &kept.op)
    }

    /// Removes and returns the operation that `from` has answered; `None` if no such operation was sent to `from`.
    pub fn answered(&mut self, from: NodeId, id: u64) -> Option<Forwarded> {
        if self.forwarded.get(&id).is_some_and(|forwarded| forwarded.to == from) {
            let forwarded = self.forwarded.remove(&id)?;
            self.ended(&forwarded);
            Some(forwarded)
        } else {
            None
        }
    }

    /// The member that is currently relaying operations on this partition. Later operations must not overtake them.
    pub fn relayed_over(&self, partition: PartitionId) -> Option<NodeId> {
        self.relayed.get(&partition).map(|&(over, _)| over)
    }

    /// Updates the counts for an operation that is no longer in flight.
    fn ended(&mut self, forwarded: &Forwarded) {
        let partition = forwarded.op.encoded().partition();
        if forwarded.ticket.is_some() {
            self.routes.ended(partition);
        }
        if forwarded.to != forwarded.primary
            && let Some((_, count)) = self.relayed.get_mut(&partition)
        {
            *count -= 1;
            if *count == 0 {
                self.relayed.remove(&partition);
            }
        }
    }

    /// Takes all operations sent to `node`, in the order they were sent. Each comes with a flag that is false if a
    /// retry would change the order of its connection's commands. `me` is the local node.
    pub fn lost(&mut self, me: NodeId, node: NodeId) -> Vec<(Forwarded, bool)> {
        let lost = self.take(|forwarded| forwarded.to == node);
        let returned = self.routes.closed.values().flat_map(|closure| closure.returned.values());
        let keeps_order = script_tags::keeps_order(me, &lost, self.parked.values().flatten().chain(returned));
        lost.into_iter().zip(keeps_order).collect()
    }

    /// Takes the forwarded operations whose answer is overdue, in the order they were sent.
    pub fn expired(&mut self, now_us: u64) -> Vec<Forwarded> {
        if now_us < self.due_us {
            return Vec::new();
        }
        let expired = self.take(|forwarded| forwarded.overdue_us() <= now_us);
        self.due_us = self.forwarded.values().map(Forwarded::overdue_us).min().unwrap_or(u64::MAX);
        expired
    }

    /// Waits `by_us` longer for the answers of `from` that concern these partitions, which are sorted. No answer is
    /// awaited for more than `extension_us_max` beyond its deadline. The part of a delay that passed before an operation
    /// was sent does not count. Returns the nodes for which some of the operations were relayed.
    pub fn extend(
        &mut self,
        now_us: u64,
        from: NodeId,
        partitions: &[PartitionId],
        by_us: u64,
        extension_us_max: u64,
    ) -> BTreeSet<NodeId> {
        let mut origins = BTreeSet::new();
        for forwarded in self.forwarded.values_mut().filter(|forwarded| forwarded.to == from) {
            if partitions.binary_search(&forwarded.op.encoded().partition()).is_ok() {
                let age_us: u64 = now_us.saturating_sub(forwarded.sent_us);
                forwarded.extension_us = (forwarded.extension_us + by_us).min(age_us).min(extension_us_max);
                if let ReplyTo::Node(origin, _) = forwarded.reply_to {
                    origins.insert(origin);
                }
            }
        }
        origins
    }

    fn take(&mut self, which: impl Fn(&Forwarded) -> bool) -> Vec<Forwarded> {
        let mut taken: Vec<_> = self.forwarded.extract_if(|_, forwarded| which(forwarded)).collect();
        taken.sort_unstable_by_key(|&(id, _)| id);
        taken.iter().for_each(|(_, forwarded)| self.ended(forwarded));
        taken.into_iter().map(|(_, forwarded)| forwarded).collect()
    }

    /// Cancels the blocking operations in flight whose requesters are gone. Returns each operation's id, with the node
    /// that it was sent to.
    pub fn cancel_waiting(&mut self, is_gone: &dyn Fn(ReplyTo) -> bool) -> Vec<(NodeId, u64)> {
        let mut cancelled = Vec::new();
        for (&id, forwarded) in &mut self.forwarded {
            if forwarded.op.encoded().waits() && is_gone(forwarded.reply_to) {
                forwarded.is_cancelled = true;
                cancelled.push((forwarded.to, id));
            }
        }
        cancelled
    }

    /// The operation in flight to `node` with this id, unless it is cancelled.
    pub fn awaited(&self, node: NodeId, id: u64) -> Option<&Forwarded> {
        self.forwarded.get(&id).filter(|forwarded| forwarded.to == node && !forwarded.is_cancelled)
    }

    /// The operation in flight whose reply goes to `reply_to`, with its id.
    pub fn forwarded_for(&self, reply_to: ReplyTo) -> Option<(u64, &Forwarded)> {
        let mut all = self.forwarded.iter().map(|(&id, forwarded)| (id, forwarded));
        all.find(|(_, forwarded)| forwarded.reply_to == reply_to)
    }

    /// Removes and returns the parked or held blocking operations whose requesters are gone.
    pub fn take_waiting(&mut self, is_gone: &dyn Fn(ReplyTo) -> bool) -> Vec<Parked> {
        let gone = |parked: &Parked| parked.op.encoded().waits() && is_gone(parked.reply_to);
        let mut taken = Vec::new();
        let mut take = |queue: &mut VecDeque<Parked>| {
            let (gone, rest): (Vec<_>, _) = std::mem::take(queue).into_iter().partition(gone);
            *queue = rest.into();
            taken.extend(gone);
            !queue.is_empty()
        };
        self.parked.retain(|_, queue| take(queue));
        self.held.retain(|_, queue| take(queue));
        self.parked_count = self.parked.values().map(VecDeque::len).sum();
        self.held_count = self.held.values().map(VecDeque::len).sum();
        taken
    }

    /// Parks an operation until its partition can run it.
    pub fn park(&mut self, parked: Parked) {
        self.queue_for(&parked).push_back(parked);
    }

    /// Parks an operation ahead of all others of its partition.
    pub fn park_first(&mut self, parked: Parked) {
        self.queue_for(&parked).push_front(parked);
    }

    /// Counts an operation that is about to be parked, and returns its queue.
    fn queue_for(&mut self, parked: &Parked) -> &mut VecDeque<Parked> {
        let partition: PartitionId = parked.op.encoded().partition();
        if let ReplyTo::Node(..) = parked.reply_to {
            self.parked_for_others.insert(partition);
        }
        self.parked_count += 1;
        self.parked.entry(partition).or_default()
    }

    /// Removes and returns the operation that is parked at a partition for `reply_to`.
    pub fn take_parked(&mut self, partition: PartitionId, reply_to: ReplyTo) -> Option<Parked> {
        let queue = self.parked.get_mut(&partition)?;
        let taken = queue.remove(queue.iter().position(|parked| parked.reply_to == reply_to)?);
        if queue.is_empty() {
            self.parked.remove(&partition);
        }
        self.parked_count -= 1;
        taken
    }

    /// How many operations are parked.
    pub fn parked_count(&self) -> usize {
        self.parked_count
    }

    /// Whether a new operation of a local client has to be parked, because it would overtake earlier operations.
    #[inline]
    pub fn is_held_up(&self, partition: PartitionId) -> bool {
        (self.parked_count | self.routes.closed.len()) != 0
            && (self.parked.contains_key(&partition) || self.routes.is_closed(partition))
    }

    /// As [`Router::is_held_up`], for an operation of another node. Such an operation never waits for a closed route, nor
    /// behind the local operations that do, because the route may be waiting for that very operation or for its sender.
    pub fn holds_up_others(&self, partition: PartitionId) -> bool {
        self.parked.contains_key(&partition)
            && (!self.routes.is_closed(partition) || self.parked_for_others.contains(&partition))
    }

    /// The partitions for which [`Router::is_held_up`] is true. A partition may appear twice.
    pub fn held_up_partitions(&self) -> impl Iterator<Item = PartitionId> {
        self.parked.keys().chain(self.routes.closed.keys()).copied()
    }

    /// Opens the routes that have drained, and parks their returned operations ahead of the later ones. Returns the
    /// partitions that should be retried at once.
    pub fn reopen_routes(&mut self) -> Vec<PartitionId> {
        let mut runnable: Vec<PartitionId> = Vec::new();
        if self.routes.closed.is_empty() {
            return runnable;
        }
        for (partition, closure) in self.routes.reopen() {
            closure.returned.into_values().rev().for_each(|parked| self.park_first(parked));
            runnable.extend((!closure.should_pause).then_some(partition));
        }
        runnable
    }

    /// Moves the `count` operations that were parked last at a partition ahead of the others.
    pub fn move_ahead(&mut self, partition: PartitionId, count: usize) {
        if let Some(queue) = self.parked.get_mut(&partition) {
            queue.rotate_right(count.min(queue.len()));
        }
    }

    /// Takes everything parked at a partition, in order.
    pub fn unpark(&mut self, partition: PartitionId) -> VecDeque<Parked> {
        self.parked_for_others.remove(&partition);
        let queue = self.parked.remove(&partition).unwrap_or_default();
        self.parked_count -= queue.len();
        queue
    }

    /// Holds an operation of `node` until there is room for its reply.
    pub fn hold(&mut self, node: NodeId, parked: Parked) {
        self.held_count += 1;
        self.held.entry(node).or_default().push_back(parked);
    }

    /// Whether operations of `node` are held: later ones must not overtake them.
    pub fn has_held(&self, node: NodeId) -> bool {
        self.held.contains_key(&node)
    }

    /// The nodes whose operations are held.
    pub fn held_nodes(&self) -> Vec<NodeId> {
        self.held.keys().copied().collect()
    }

    /// Takes the next held operation of `node`, if `may` allows it to run.
    pub fn next_held(&mut self, node: NodeId, may: impl FnOnce(&Parked) -> bool) -> Option<Parked> {
        let queue = self.held.get_mut(&node)?;
        let next = queue.pop_front_if(|next| may(next))?;
        self.held_count -= 1;
        if queue.is_empty() {
            self.held.remove(&node);
        }
        Some(next)
    }

    /// Drops the held operations of `node`, which no longer waits for them.
    pub fn drop_held(&mut self, node: NodeId) {
        self.held_count -= self.held.remove(&node).map_or(0, |queue| queue.len());
    }

    /// The partitions with parked operations.
    pub fn parked_partitions(&self) -> Vec<PartitionId> {
        self.parked.keys().copied().collect()
    }

    /// The deadline of the first operation that is parked at a partition.
    pub fn first_deadline_us(&self, partition: PartitionId) -> Option<u64> {
        Some(self.parked.get(&partition)?.front()?.deadline_us)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringdove_commands::op::EncodedOp;

    #[test]
    fn a_delay_before_an_operation_was_sent_does_not_extend_its_timeout() {
        const SECOND_US: u64 = 1_000_000;
        let (mut router, primary) = (Router::default(), NodeId(1));
        let op = EncodedOp(&[0; 16]);
        router.forward(Forwarded {
            reply_to: ReplyTo::Nobody,
            op: op.to_owned(),
            primary,
            to: primary,
            sent_us: 60 * SECOND_US,
            deadline_us: 68 * SECOND_US,
            extension_us: 0,
            is_cancelled: false,
            ticket: None,
        });
        router.extend(62 * SECOND_US, primary, &[op.partition()], 30 * SECOND_US, u64::MAX);
        assert!(router.expired(70 * SECOND_US + ANSWER_US - 1).is_empty());
        assert_eq!(router.expired(70 * SECOND_US + ANSWER_US).len(), 1);
    }
}
