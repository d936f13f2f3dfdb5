//! Corrects the goal by the sizes of the partitions and the memory of the members.
//!
//! `placement` only counts partitions. If the members' weights are equal and all have a memory limit, their limits serve as
//! weights. Every new replica that the goal then asks for must fit on its node:
//!
//! - A move for balance that does not fit is skipped.
//! - A missing replica goes to another node, if necessary in a zone that already has one.
//! - If no node has room, the learner stays. It evicts entries if it may, and otherwise receives only new writes
//!   (`partition/snapshot/room.rs`). Nodes that evict are always full, so they never give up a zone for room.
//!
//! Such a compromise is reconsidered from time to time, because memory may have become free.

use super::exchange::Exchange;
use super::goal::Goal;
use super::placement::{Candidate, candidates};
use super::requests::{Pauses, is_served};
use ringdove_core::ids::{Level, NodeId, PartitionId};
use ringdove_core::small_map::SmallMap;
use ringdove_core::table::{Assignment, Table};
use ringdove_core::time::Now;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The weight of the member with the highest memory limit.
const WEIGHT_MAX: u64 = 1_000;
/// How long a compromise stands, and how long a learner's refusal counts.
const REVIEW_US: u64 = 5_000_000;

/// The memory of a member, in bytes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeMemory {
    /// The memory that its entries use.
    pub bytes: u64,
    /// Its limit; 0 is no limit.
    pub bytes_max: u64,
    /// The most that it may use after a move for balance.
    pub for_balance: u64,
    /// The most that it may use, without evicting, after it has received a missing replica.
    pub for_needed: u64,
    /// Whether it may evict any key. Such a node is usually full, and makes room for a replica that is needed.
    pub evicts: bool,
}

/// The memory of the members that have reported it.
pub(super) type Memories = SmallMap<NodeId, NodeMemory>;

/// The members that are given partitions, with the weights that placement uses.
pub(super) fn weighted(table: &Table, memories: &Memories) -> Vec<Candidate> {
    let mut members: Vec<Candidate> = candidates(table);
    let limit_of = |member: &Candidate| memories.get(&member.node).map(|memory| memory.bytes_max);
    let limits: Vec<u64> = members.iter().filter_map(limit_of).collect();
    let (Some(&least), Some(&most)) = (limits.iter().min(), limits.iter().max()) else { return members };
    let are_equal: bool = members.iter().all(|member| member.weight == members[0].weight);
    if are_equal && (1..most).contains(&least) && table.level >= Level::PLACEMENT_BY_BYTES {
        let mean: u64 = limits.iter().sum::<u64>() / limits.len() as u64;
        for member in &mut members {
            member.weight = (limit_of(member).unwrap_or(mean) * WEIGHT_MAX).div_ceil(most) as u16;
        }
    }
    members
}

/// The leader's knowledge of sizes, and the corrections that follow from it.
#[derive(Debug, Default)]
pub(super) struct Fitting {
    /// The size of each partition, as far as its primary has reported it.
    pub(super) sizes: BTreeMap<PartitionId, u64>,
    /// The learners that have no room, each with the time until which its refusal counts.
    refusals: BTreeMap<(PartitionId, NodeId), u64>,
    /// When the goal is computed again, if it contains a compromise.
    review_us: Option<u64>,
    exchange: Exchange,
}

impl Fitting {
    /// Records the sizes that `from` reports for the partitions of which it is the primary.
    pub(super) fn note_sizes(&mut self, table: &Table, from: NodeId, sizes: Vec<(PartitionId, u64)>) {
        let is_led = |id: PartitionId| table.assignment(id).is_some_and(|held| held.primary == from);
        self.sizes.extend(sizes.into_iter().filter(|&(id, _)| is_led(id)));
    }

    /// Records that a learner has no room for a partition. Returns whether that is new.
    pub(super) fn note_refusal(&mut self, now: Now, partition: PartitionId, node: NodeId) -> bool {
        self.refusals.insert((partition, node), now.mono_us + REVIEW_US).is_none()
    }

    /// Whether `node` has recently refused the snapshot of a partition.
    pub(super) fn has_refused(&self, partition: PartitionId, node: NodeId) -> bool {
        self.refusals.contains_key(&(partition, node))
    }

    /// Whether the goal should be computed again, because it has contained a compromise for long enough.
    pub(super) fn take_review_due(&mut self, now: Now) -> bool {
        self.review_us.take_if(|at_us| now.mono_us >= *at_us && !self.exchange.is_running()).is_some()
    }

    pub(super) fn alarm_us(&self) -> Option<u64> {
        self.review_us
    }

    /// Replaces the new owners in the goal that have no room, and moves large partitions apart.
    pub(super) fn correct(
        &mut self,
        now: Now,
        table: &Table,
        memories: &Memories,
        returned: &SmallMap<NodeId, NodeId>,
        pauses: &Pauses,
        goal: &mut Goal,
    ) {
        self.refusals.retain(|_, until_us| now.mono_us < *until_us);
        if self.sizes.is_empty() && self.refusals.is_empty() {
            return;
        }
        let mut plan = Plan::new(table, memories, &self.sizes, &self.refusals, pauses);
        self.exchange.advance(table, &plan, goal);
        let mut arrivals: Vec<(bool, Reverse<u64>, PartitionId, NodeId)> = Vec::new();
        for (id, held) in
            table.partition_ids().zip(&table.partitions).filter(|(_, held)| is_served(table, held))
        {
            // A node that still has its replica needs hardly any memory for it, and refuses if it does.
            let is_back = |node: NodeId| {
                held.copies().any(|former| former == node || returned.get(&former) == Some(&node))
            };
            let is_new = |node: &&NodeId| match plan.has_refused(id, **node) {
                true => !held.isr.contains(node),
                false => !held.holds(**node) && !is_back(**node),
            };
            let order = |&node: &NodeId| {
                (!table.needs_replica(held, node, plan.evicts(node)), Reverse(plan.size(id)), id, node)
            };
            arrivals.extend(goal.of(id).iter().filter(is_new).map(order));
        }
        arrivals.sort_unstable();
        let mut is_compromised: bool = false;
        for (is_for_balance, _, id, node) in arrivals {
            let mut chosen: Option<NodeId> = Some(node);
            if !plan.fits(id, node, !is_for_balance) {
                chosen = plan.substitute(id, node, !is_for_balance, goal);
                chosen.into_iter().for_each(|other| goal.substitute(id, node, other));
                is_compromised = true;
            }
            chosen.into_iter().for_each(|node| plan.add(id, node));
        }
        if is_compromised {
            self.review_us.get_or_insert(now.mono_us + REVIEW_US);
            // The primaries were balanced for replicas that will not exist, so each review would hand over other partitions.
            goal.keep_primaries(table);
        }
    }
}

/// The memory that each member will use once the replicas that are planned so far are complete.
pub(super) struct Plan<'a> {
    table: &'a Table,
    memories: &'a Memories,
    sizes: &'a BTreeMap<PartitionId, u64>,
    refusals: &'a BTreeMap<(PartitionId, NodeId), u64>,
    pauses: &'a Pauses,
    /// For each member, the sum of the sizes of its replicas.
    held: SmallMap<NodeId, u64>,
    /// Like `held`, for the replicas that the table does not list yet.
    added: SmallMap<NodeId, u64>,
}

impl<'a> Plan<'a> {
    fn new(
        table: &'a Table,
        memories: &'a Memories,
        sizes: &'a BTreeMap<PartitionId, u64>,
        refusals: &'a BTreeMap<(PartitionId, NodeId), u64>,
        pauses: &'a Pauses,
    ) -> Plan<'a> {
        let mut held: SmallMap<NodeId, u64> = SmallMap::new();
        for (&id, &bytes) in sizes {
            let holders = table.assignment(id).into_iter().flat_map(Assignment::ack_set);
            holders
                .filter(|&node| !refusals.contains_key(&(id, node)))
                .for_each(|node| *held.entry(node).or_default() += bytes);
        }
        Plan { table, memories, sizes, refusals, pauses, held, added: SmallMap::new() }
    }

    pub(super) fn size(&self, partition: PartitionId) -> u64 {
        self.sizes.get(&partition).copied().unwrap_or(0)
    }

    /// The sum of the sizes of the replicas that the table lists for `node`.
    pub(super) fn held_by(&self, node: NodeId) -> u64 {
        self.held.get(&node).copied().unwrap_or(0)
    }

    /// The memory limit of `node`, if it is known to have one.
    pub(super) fn limit_of(&self, node: NodeId) -> Option<u64> {
        self.memories.get(&node).map(|memory| memory.bytes_max).filter(|&bytes| bytes > 0)
    }

    fn evicts(&self, node: NodeId) -> bool {
        self.memories.get(&node).is_some_and(|memory| memory.evicts)
    }

    fn has_refused(&self, partition: PartitionId, node: NodeId) -> bool {
        self.refusals.contains_key(&(partition, node))
    }

    /// The memory that `node` would have left after receiving the partition; `None` if it cannot receive it.
    fn room_after(&self, partition: PartitionId, node: NodeId, is_needed: bool) -> Option<u64> {
        if self.has_refused(partition, node) {
            return None;
        }
        let Some(memory) = self.memories.get(&node) else { return Some(0) };
        let bytes: u64 = memory.bytes.max(self.held_by(node)) + self.added.get(&node).copied().unwrap_or(0);
        (if is_needed { memory.for_needed } else { memory.for_balance })
            .checked_sub(bytes + self.size(partition))
    }

    fn fits(&self, partition: PartitionId, node: NodeId, is_needed: bool) -> bool {
        self.room_after(partition, node, is_needed).is_some()
    }

    /// Whether the partition may move to `node` for balance now.
    pub(super) fn may_move(&self, partition: PartitionId, node: NodeId) -> bool {
        self.fits(partition, node, false) && !self.pauses.is_paused(partition, node)
    }

    fn add(&mut self, partition: PartitionId, node: NodeId) {
        if !self.table.partitions[partition.index()].holds(node) {
            *self.added.entry(node).or_default() += self.size(partition);
        }
    }

    /// The member that should own a partition instead of `node`: one that already holds it, or else, for a missing replica,
    /// one with room.
    fn substitute(
        &self,
        partition: PartitionId,
        node: NodeId,
        is_needed: bool,
        goal: &Goal,
    ) -> Option<NodeId> {
        let held: &Assignment = &self.table.partitions[partition.index()];
        let keeps_zone: bool = is_needed && self.evicts(node) && !goal.shares_zone(partition, node, node);
        let others = || {
            goal.candidates().iter().map(|it| it.node).filter(|&other| {
                !(goal.of(partition).contains(&other)
                    || (keeps_zone && goal.shares_zone(partition, node, other)))
            })
        };
        let holds = |other: &NodeId| {
            held.isr.contains(other) || (held.holds(*other) && !self.has_refused(partition, *other))
        };
        if let Some(holder) = others().filter(holds).min_by_key(|other| !held.isr.contains(other)) {
            return Some(holder);
        }
        let rank = |other: NodeId| {
            let room: u64 = self
                .room_after(partition, other, true)
                .filter(|_| !self.pauses.is_paused(partition, other))?;
            Some((!goal.shares_zone(partition, node, other), room, other))
        };
        others().filter_map(rank).max().map(|(.., other)| other)
    }
}
