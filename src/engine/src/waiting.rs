//! Holds the operations that have not run yet. Each has a [`WaitReason`].
//!
//! | queue | its operations | they continue when |
//! |---|---|---|
//! | `parked` | could not run at their partition, or follow an operation that could not | the partition is marked as runnable |
//! | `held` | come from a node whose link has no room for their replies | the link has room |
//! | `returned` | came back from a node that is not the primary | their [route](crate::router) opens, which parks them first |
//! | `swapped` | use a database that `SWAPDB` has just moved | the earlier operations of that database have come back |
//! | `recalled` | had left the queues, and have to be routed again | the current input ends, which parks them first |
//! | `steps` | are new steps of distributed transactions | the current input ends |
//!
//! Only the operations in the first four queues are counted. An operation that a lane gives back stays in that lane's
//! outbox until the node collects the outbox. `interface/waiting.rs` retries, expires and refuses the operations.
//!
//! The router keeps the operations that wait for an earlier operation of their own connection (`router/lines.rs`).
//!
//! Operations in progress wait elsewhere: forwarded operations in the router, and paused scripts, blocked commands,
//! held-back replies and the attempts of transactions at their primary.

mod reason;
mod reply_to;
mod returned;
mod swapped;

pub use reason::WaitReason;
pub(crate) use reply_to::{ByReceiver, Gone};
pub use reply_to::{ReplyTo, StepId};
pub(crate) use swapped::Swapped;

use returned::Returned;
use ringdove_commands::op::OwnedOp;
use ringdove_core::ids::{NodeId, PartitionId};
use ringdove_core::small_map::SmallMap;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

/// An operation that cannot run yet.
#[derive(Clone, Debug)]
pub struct Parked {
    /// The receiver of the reply.
    pub reply_to: ReplyTo,
    /// The operation.
    pub op: OwnedOp,
    /// When the operation times out, on the boot-time clock.
    pub deadline_us: u64,
    /// Why the operation waits. Its client is told that reason if the operation times out.
    pub reason: WaitReason,
}

impl Parked {
    /// The partition of the operation.
    pub fn partition(&self) -> PartitionId {
        self.op.encoded().partition()
    }
}

/// The position of a forwarded operation in the order of sending.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(pub(crate) u64);

impl Ticket {
    /// Stands in for the ticket of a blocking operation, which is the last one of its connection.
    pub(crate) const LAST: Ticket = Ticket(u64::MAX);
}

/// The queues of one node. No map contains an empty queue.
#[derive(Debug, Default)]
pub(crate) struct Waiting {
    parked: BTreeMap<PartitionId, VecDeque<Parked>>,
    /// The partitions at which an operation of another node has been parked since the last [`Waiting::unpark`].
    parked_for_others: BTreeSet<PartitionId>,
    held: SmallMap<NodeId, VecDeque<Parked>>,
    returned: BTreeMap<PartitionId, Returned>,
    pub swapped: Swapped,
    recalled: VecDeque<Parked>,
    steps: VecDeque<Parked>,
    /// The number of operations in `parked`, `held` and `returned`.
    len: usize,
}

impl Waiting {
    /// The number of operations that wait beyond the current input.
    pub fn len(&self) -> usize {
        self.len + self.swapped.len()
    }

    /// All operations that wait beyond the current input.
    pub fn iter(&self) -> impl Iterator<Item = &Parked> {
        let queues = self.parked.values().chain(self.held.values()).flatten().chain(self.swapped.iter());
        queues.chain(self.returned.values().flat_map(|returned| returned.operations.values()))
    }

    /// Whether operations wait only for the end of the current input.
    #[inline]
    pub fn has_work(&self) -> bool {
        !self.recalled.is_empty() || self.has_steps()
    }

    /// Removes the operations of blocking commands whose requesters are gone.
    pub fn take_cancelled(&mut self, is_gone: &dyn Fn(ReplyTo) -> bool) -> Vec<Parked> {
        let mut taken: Vec<Parked> = Vec::new();
        let is_cancelled = |parked: &Parked| parked.op.encoded().waits() && is_gone(parked.reply_to);
        for returned in self.returned.values_mut() {
            let cancelled = returned.operations.extract_if(.., |_, parked| is_cancelled(parked));
            taken.extend(cancelled.map(|(_, parked)| parked));
        }
        self.len -= taken.len();
        taken.extend(self.swapped.take_if(&is_cancelled));
        let mut take = |queue: &mut VecDeque<Parked>| -> usize {
            let (cancelled, rest): (Vec<Parked>, Vec<Parked>) = queue.drain(..).partition(is_cancelled);
            let count: usize = cancelled.len();
            queue.extend(rest);
            taken.extend(cancelled);
            count
        };
        take(&mut self.recalled);
        self.len -= self.parked.values_mut().chain(self.held.values_mut()).map(take).sum::<usize>();
        self.parked.retain(|_, queue| !queue.is_empty());
        self.held.retain(|_, queue| !queue.is_empty());
        taken
    }

    // ---- Parked operations ----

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
        if let ReplyTo::Node(..) = parked.reply_to {
            self.parked_for_others.insert(parked.partition());
        }
        self.len += 1;
        self.parked.entry(parked.partition()).or_default()
    }

    /// The first operation that is parked at a partition.
    #[inline]
    pub fn first(&self, partition: PartitionId) -> Option<&Parked> {
        if self.len == 0 { None } else { self.parked.get(&partition)?.front() }
    }

    /// The operations that are parked at a partition.
    pub fn at(&self, partition: PartitionId) -> impl Iterator<Item = &Parked> {
        self.parked.get(&partition).into_iter().flatten()
    }

    /// Whether an operation of another node may be among those that are parked at a partition.
    pub fn parks_for_others(&self, partition: PartitionId) -> bool {
        self.parked_for_others.contains(&partition)
    }

    /// The partitions with parked operations.
    pub fn partitions(&self) -> impl Iterator<Item = PartitionId> {
        self.parked.keys().copied()
    }

    /// Takes everything that is parked at a partition, in order.
    pub fn unpark(&mut self, partition: PartitionId) -> VecDeque<Parked> {
        self.parked_for_others.remove(&partition);
        let queue: VecDeque<Parked> = self.parked.remove(&partition).unwrap_or_default();
        self.len -= queue.len();
        queue
    }

    // ---- Held operations ----

    /// Holds an operation of `node` until there is room for its reply.
    pub fn hold(&mut self, node: NodeId, parked: Parked) {
        self.len += 1;
        self.held.entry(node).or_default().push_back(parked);
    }

    /// Whether operations of `node` are held, which later ones must not overtake.
    pub fn has_held(&self, node: NodeId) -> bool {
        self.held.contains_key(&node)
    }

    /// Takes the first held operation of any node that `may` lets continue.
    #[inline]
    pub fn next_held(&mut self, may: impl Fn(NodeId, &Parked) -> bool) -> Option<Parked> {
        let (&node, _) =
            self.held.iter().find(|&(&node, queue)| queue.front().is_some_and(|first| may(node, first)))?;
        let first: Parked = self.held.get_mut(&node)?.pop_front()?;
        if self.held[&node].is_empty() {
            self.held.remove(&node);
        }
        self.len -= 1;
        Some(first)
    }

    /// Drops the held operations of `node`, which no longer waits for them.
    pub fn drop_held(&mut self, node: NodeId) {
        self.len -= self.held.remove(&node).map_or(0, |queue| queue.len());
    }

    // ---- Operations that are routed again ----

    /// Keeps an operation that another node has returned, until [`Waiting::park_returned`].
    pub fn give_back(&mut self, ticket: Ticket, parked: Parked) {
        self.len += 1;
        self.returned.entry(parked.partition()).or_default().operations.insert(ticket, parked);
    }

    /// Notes that a forwarded write of the connection `sink` may have run, and is not repeated.
    pub fn note_write(&mut self, partition: PartitionId, sink: u64, ticket: Ticket) {
        let last: &mut Ticket = self.returned.entry(partition).or_default().writes.entry(sink).or_default();
        *last = ticket.max(*last);
    }

    /// Parks the returned operations of a partition ahead of the later ones, in the order in which they were sent. Returns
    /// those that must not be repeated. `me` is the local node.
    pub fn park_returned(
        &mut self,
        partition: PartitionId,
        me: NodeId,
        has_departed: &dyn Fn(ReplyTo) -> bool,
    ) -> Vec<Parked> {
        let returned: Returned = self.returned.remove(&partition).unwrap_or_default();
        self.len -= returned.operations.len();
        let (repeated, overtaken) = returned.divide(me, has_departed);
        repeated.into_iter().for_each(|parked| self.park_first(parked));
        overtaken
    }

    /// Keeps operations that have to be routed again, until [`Waiting::park_recalled`].
    pub fn recall(&mut self, parked: Parked) {
        self.recalled.push_back(parked);
    }

    /// Adds operations that a lane has given back. A lane gives a script back before the reads that have preceded it.
    pub fn recall_earlier(&mut self, operations: impl DoubleEndedIterator<Item = Parked>) {
        operations.rev().for_each(|parked| self.recalled.push_front(parked));
    }

    /// Parks the recalled operations, and calls `visit` with the partition of each. They had already left the queues, so
    /// they go ahead of the operations that are still parked.
    #[inline]
    pub fn park_recalled(&mut self, mut visit: impl FnMut(PartitionId)) {
        while let Some(parked) = self.recalled.pop_back() {
            visit(parked.partition());
            self.park_first(parked);
        }
    }

    // ---- Steps of transactions ----

    /// Adds steps that are to be sent.
    pub fn add_steps(&mut self, steps: &mut VecDeque<Parked>) {
        self.steps.append(steps);
    }

    /// Whether steps are to be sent.
    #[inline]
    pub fn has_steps(&self) -> bool {
        !self.steps.is_empty()
    }

    /// Takes the steps that are to be sent.
    pub fn take_steps(&mut self) -> VecDeque<Parked> {
        std::mem::take(&mut self.steps)
    }
}
