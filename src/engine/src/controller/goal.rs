//! The goal: the nodes that should hold each partition (its owners). This file gathers the planner's input and decides when to
//! plan. Nothing else changes the goal.
//!
//! A change of the members, their limits or the replica count is planned at once, and so is a setback. Learners count as placed,
//! so a replica that is being built is not started again elsewhere. New sizes wait for a review, when no replica is moving.

use super::memory::candidates;
use super::observed::Observed;
use super::placement::{Candidate, Holding, plan, startable};
use super::reconcile::complete_replicas;
use super::requests::is_served;
use super::setbacks::Setback::{self, Lagged, Paused, Refused};
use super::setbacks::Setbacks;
use ringdove_core::ids::{Level, NodeId, PartitionId};
use ringdove_core::table::{Assignment, Table};
use ringdove_core::time::Now;
use std::collections::BTreeMap;

/// A review follows the last plan and the last move by this time.
const REVIEW_US: u64 = 1_000_000;
/// The primaries report their sizes to a new leader within this time.
const SIZES_WITHIN_US: u64 = 2_000_000;

#[derive(Debug, Default)]
pub(super) struct Goal {
    owners: Vec<Vec<NodeId>>,
    candidates: Vec<Candidate>,
    replicas: u8,
    /// The members that were down at the last plan.
    down: Vec<NodeId>,
    /// The size of each partition, as far as its primary has reported it.
    sizes: BTreeMap<PartitionId, u64>,
    setbacks: Setbacks,
    /// Whether the next update must plan.
    is_outdated: bool,
    needs_review: bool,
    /// Whether all remaining moves wait for memory.
    is_stalled: bool,
    /// The earliest time of the next review.
    review_us: u64,
    first_plan_us: Option<u64>,
}

impl Goal {
    /// The desired owners of a partition, the primary first. Empty while no member can hold partitions.
    pub(super) fn of(&self, partition: PartitionId) -> &[NodeId] {
        self.owners.get(partition.index()).map_or(&[], Vec::as_slice)
    }

    pub(super) fn size(&self, partition: PartitionId) -> Option<u64> {
        self.sizes.get(&partition).copied()
    }

    pub(super) fn setbacks(&self) -> &Setbacks {
        &self.setbacks
    }

    /// Records the sizes that `from` reports for the partitions of which it is the primary.
    pub(super) fn note_sizes(&mut self, table: &Table, from: NodeId, sizes: Vec<(PartitionId, u64)>) {
        let is_led = |id: PartitionId| table.assignment(id).is_some_and(|held| held.primary == from);
        for (id, bytes) in sizes.into_iter().filter(|&(id, _)| is_led(id)) {
            let before: Option<u64> = self.sizes.insert(id, bytes);
            self.is_outdated |= before.is_none();
            self.needs_review |= before != Some(bytes);
        }
    }

    /// Records a setback, and returns whether it is new.
    pub(super) fn note_setback(
        &mut self,
        now: Now,
        kind: Setback,
        partition: PartitionId,
        node: NodeId,
    ) -> bool {
        let is_new: bool = self.setbacks.note(now, kind, partition, node);
        self.is_outdated |= is_new;
        is_new
    }

    /// Plans again if that is due.
    pub(super) fn update(&mut self, now: Now, table: &Table, observed: &Observed) {
        let members: Vec<Candidate> = candidates(table, &observed.memories);
        let have_changed: bool =
            members.iter().map(|it| it.node).ne(self.candidates.iter().map(|it| it.node));
        // A member may use more memory than the sizes explain, so a refused move waits until the member reports room.
        let lacks_room = |id: PartitionId, node: NodeId| {
            let bytes: u64 =
                observed.memories.get(&node).map_or(0, |it| it.bytes) + self.sizes.get(&id).unwrap_or(&0);
            members.iter().any(|it| it.node == node && bytes > it.limits.for_balance)
                && !table.is_short_of_replicas()
        };
        self.needs_review |= self.setbacks.expire(now, have_changed, &lacks_room);
        let is_moving = |id: PartitionId| {
            let held: &Assignment = &table.partitions[id.index()];
            let is_filling = |&node: &NodeId| !self.setbacks.has(Refused, id, node);
            let is_ending =
                || held.isr.len() > self.of(id).len() && self.of(id).iter().all(|it| held.isr.contains(it));
            (held.learners.iter().any(is_filling) || is_ending()) && is_served(table, held)
        };
        if table.partition_ids().any(is_moving) {
            self.review_us = now.mono_us + REVIEW_US;
        }
        self.is_outdated |= members != self.candidates || self.replicas != table.settings.replicas;
        if self.is_outdated || (self.needs_review && now.mono_us >= self.review_us) {
            let is_partial: bool = self.is_stalled && !self.is_outdated;
            let owners: Vec<Vec<NodeId>> = plan(
                &members,
                table.settings.replicas.into(),
                &self.holdings(table, observed),
                &self.setbacks.obstacles(table, |id| self.size(id).unwrap_or(0)),
                is_partial,
            );
            (self.owners, self.candidates, self.replicas) = (owners, members, table.settings.replicas);
            (self.is_outdated, self.needs_review, self.review_us) =
                (false, is_partial, now.mono_us + REVIEW_US);
            self.down = table.members.keys().copied().filter(|&node| !table.is_live(node)).collect();
            self.first_plan_us.get_or_insert(now.mono_us);
        }
    }

    /// The owners that a plan for `table` would name.
    pub(super) fn forecast(&self, table: &Table, observed: &Observed) -> Vec<Vec<NodeId>> {
        let members: Vec<Candidate> = candidates(table, &observed.memories);
        plan(&members, table.settings.replicas.into(), &self.holdings(table, observed), &|_, _| None, false)
    }

    /// Returns, for each partition, whether memory allows its move to begin. A new leader first waits for the sizes that matter.
    pub(super) fn admit_moves(&mut self, now: Now, table: &Table, observed: &Observed) -> Vec<bool> {
        let held = |id: PartitionId| &table.partitions[id.index()];
        let waiting = table
            .partition_ids()
            .filter(|&id| self.of(id).iter().any(|&it| !held(id).holds(it)) && is_served(table, held(id)));
        let waiting: Vec<PartitionId> = waiting.collect();
        let is_large = |it: &Candidate| {
            observed.memories.get(&it.node).is_some_and(|memory| memory.bytes > it.limits.negligible())
        };
        let awaits_sizes: bool =
            self.first_plan_us.is_some_and(|at_us| now.mono_us < at_us + SIZES_WITHIN_US)
                && self.sizes.len() < table.partitions.len()
                && table.level >= Level::PLACEMENT_BY_BYTES
                && self.candidates.iter().any(is_large);
        let mut admitted: Vec<bool> = vec![false; table.partitions.len()];
        if !waiting.is_empty() && !awaits_sizes {
            startable(&self.candidates, &self.holdings(table, observed), &self.owners)
                .into_iter()
                .for_each(|index| admitted[index] = true);
        }
        // A replica that is needed never waits here. Its learner evicts, or refuses.
        let evicts: bool = self.candidates.iter().any(|it| it.limits.evicts);
        for &id in &waiting {
            admitted[id.index()] |= self
                .of(id)
                .iter()
                .any(|&it| !held(id).holds(it) && table.needs_replica(held(id), it, evicts));
        }
        let is_blocked: bool = !waiting.is_empty() && waiting.iter().all(|id| !admitted[id.index()]);
        (self.is_stalled, self.needs_review) = (is_blocked && !awaits_sizes, self.needs_review || is_blocked);
        admitted
    }

    pub(super) fn alarms_us(&self) -> impl Iterator<Item = u64> {
        self.needs_review.then_some(self.review_us).into_iter().chain(self.setbacks.alarm_us())
    }

    /// Describes the partitions to the planner. A member that returns with its data takes the place of the learners that stood in
    /// for it. The table lists only eligible replicas, so a member that has just returned is offered all incomplete partitions.
    /// Later plans start from that result.
    fn holdings(&self, table: &Table, observed: &Observed) -> Vec<Holding> {
        let is_new = |node: &NodeId| {
            !self.candidates.is_empty() && self.candidates.binary_search_by_key(node, |it| it.node).is_err()
        };
        let has_data =
            |node: &NodeId| self.down.contains(node) || observed.returned.values().any(|it| it == node);
        let arrived: Vec<NodeId> = table.owners().map(|it| it.node).filter(is_new).filter(has_data).collect();
        let holding = |id: PartitionId| {
            let held: &Assignment = &table.partitions[id.index()];
            let successor = |node: NodeId| observed.returned.get(&node).copied();
            let mut learners: Vec<NodeId> =
                held.eligible.iter().filter_map(|it| successor(it.node)).collect();
            if learners.is_empty() && complete_replicas(table, held) < usize::from(table.settings.replicas) {
                learners.extend(if arrived.is_empty() { self.of(id) } else { &arrived[..] });
            }
            let has_failed =
                |node: NodeId| [Refused, Paused].iter().any(|&it| self.setbacks.has(it, id, node));
            learners.retain(|&node| table.is_live(node) && !held.isr.contains(&node) && !has_failed(node));
            if learners.is_empty() {
                learners.clone_from(&held.learners);
            }
            let mut in_sync: Vec<NodeId> = held.isr.to_vec();
            in_sync.sort_by_key(|&node| node != held.primary);
            let former: Vec<NodeId> = held
                .copies()
                .map(|it| successor(it).unwrap_or(it))
                .filter(|it| !in_sync.contains(it))
                .collect();
            Holding { bytes: self.size(id).unwrap_or(0), in_sync, learners, former, lagged: Vec::new() }
        };
        let mut holdings: Vec<Holding> = table.partition_ids().map(holding).collect();
        let lagged =
            self.setbacks.all(Lagged).filter(|&(id, node)| !table.partitions[id.index()].holds(node));
        lagged.for_each(|(id, node)| holdings[id.index()].lagged.push(node));
        holdings
    }
}
