//! The goal: the nodes that should hold each partition (its owners), as computed by `placement` for the current
//! members.

use super::draft::Draft;
use super::memory::weighted;
use super::observed::Observed;
use crate::controller::placement::{Candidate, desired};
use ringdove_core::ids::{Epoch, NodeId, PartitionId};
use ringdove_core::small_map::SmallMap;
use ringdove_core::table::{Assignment, Table};

/// The desired owners of each partition. They are only recomputed when the members or the replica count change.
/// Learners then count as placed, so that a replica being built is not started again elsewhere.
#[derive(Debug, Default)]
pub(super) struct Goal {
    candidates: Vec<Candidate>,
    replicas: u8,
    sets: Vec<Vec<NodeId>>,
}

impl Goal {
    /// Recomputes the owners if the members, their weights or the replica count have changed. Returns true if so.
    ///
    /// A node that has returned with an
    /// eligible replica (one that has left the in-sync set, but may still be complete) counts as a holder of that
    /// partition.
    pub(super) fn update(&mut self, table: &Table, observed: &Observed) -> bool {
        let (candidates, returned) = (weighted(table, &observed.memories), &observed.returned);
        let replicas = table.settings.replicas;
        if self.sets.len() == table.partitions.len()
            && self.candidates == candidates
            && self.replicas == replicas
        {
            return false;
        }
        let previous: Vec<Vec<NodeId>> =
            table.partitions.iter().map(|assignment| holders(assignment, returned)).collect();
        self.sets = desired(&candidates, table.partitions.len(), replicas.into(), &previous);
        self.replicas = replicas;

        self.candidates = candidates;
        true
    }

    /// Makes the next update recompute the owners.
    pub(super) fn invalidate(&mut self) {
        self.sets.clear();
    }

    /// The members that are given partitions.
    pub(super) fn candidates(&self) -> &[Candidate] {
        &self.candidates
    }

    /// Makes `other` an owner of a partition in the place of `node`.
    pub(super) fn substitute(&mut self, partition: PartitionId, node: NodeId, other: NodeId) {
        self.sets[partition.index()]
            .iter_mut()
            .filter(|owner| **owner == node)
            .for_each(|owner| *owner = other);
    }

    /// Calls off the handovers for balance between replicas that are already in sync.
    pub(super) fn keep_primaries(&mut self, table: &Table) {
        for (owners, held) in self.sets.iter_mut().zip(&table.partitions) {
            if let Some(index) = owners.iter().position(|&owner| owner == held.primary)
                && held.isr.contains(&owners[0])
            {
                owners.swap(0, index);
            }
        }
    }

    /// Whether `other`, in the place of `node`, would share a zone with another owner of the partition.
    pub(super) fn shares_zone(&self, partition: PartitionId, node: NodeId, other: NodeId) -> bool {
        let zone_of = |node: NodeId| {
            let index: usize =
                self.candidates.binary_search_by_key(&node, |candidate| candidate.node).ok()?;
            self.candidates[index].zone.as_deref()
        };
        zone_of(other).is_some_and(|zone| {
            self.of(partition).iter().any(|&owner| owner != node && zone_of(owner) == Some(zone))
        })
    }

    /// Makes `node` an owner of a partition in the place of a follower that shares a zone, if no owner is in the zone
    /// of `node`.
    pub(super) fn restore(&mut self, partition: PartitionId, node: NodeId) {
        let is_candidate: bool = self.candidates.iter().any(|candidate| candidate.node == node);
        let mut backups = self.of(partition).iter().copied().skip(1).rev();
        if let Some(crowded) = backups.find(|&owner| self.shares_zone(partition, owner, owner))
            && is_candidate
            && !self.of(partition).contains(&node)
            && !self.shares_zone(partition, crowded, node)
        {
            self.substitute(partition, crowded, node);
        }
    }

    /// The desired owners of a partition, the primary first. Empty while no member can hold partitions.
    pub(super) fn of(&self, partition: PartitionId) -> &[NodeId] {
        self.sets.get(partition.index()).map_or(&[], Vec::as_slice)
    }

    /// Replaces `node` as a desired owner of one partition. The replacement is the candidate with the fewest
    /// partitions for its weight, preferably in a zone that has no other owner. Candidates for which `barred` is
    /// true are skipped. Returns false if there is no replacement.
    pub(super) fn replace(
        &mut self,
        draft: &Draft,
        partition: PartitionId,
        node: NodeId,
        barred: impl Fn(NodeId) -> bool,
    ) -> bool {
        let Some(assignment) = draft.table.assignment(partition) else { return false };
        let set = self.of(partition);
        let wanted = |candidate: &Candidate| {
            let count = self.sets.iter().filter(|set| set.contains(&candidate.node)).count();
            (count as u64 * 1_024 / u64::from(candidate.weight.max(1)), candidate.node)
        };
        let zone_taken = |candidate: &Candidate| self.shares_zone(partition, node, candidate.node);
        // A failed attempt to leave a shared zone falls back to the replica that is already there.
        let best = self
            .candidates
            .iter()
            .filter(|candidate| {
                candidate.node != node
                    && !set.contains(&candidate.node)
                    && (!assignment.isr.contains(&candidate.node) || zone_taken(candidate))
                    && !barred(candidate.node)
            })
            .min_by_key(|candidate| {
                (zone_taken(candidate), !assignment.isr.contains(&candidate.node), wanted(candidate))
            });
        let Some(best) = best else { return false };
        let best: NodeId = best.node;
        if let Some(position) = set.iter().position(|&owner| owner == node) {
            self.sets[partition.index()][position] = best;
        }
        true
    }
}

/// The nodes that hold a partition, the primary first. If a node has returned with an eligible replica, that node is
/// listed instead of the learners that received writes in its absence.
fn holders(assignment: &Assignment, returned: &SmallMap<NodeId, NodeId>) -> Vec<NodeId> {
    if assignment.epoch == Epoch(0) {
        return Vec::new();
    }
    let backups = assignment.isr.iter().copied().filter(|&node| node != assignment.primary);
    let back = assignment.eligible.iter().filter_map(|eligible| returned.get(&eligible.node).copied());
    let back: Vec<NodeId> = back.collect();
    let learners = if back.is_empty() { &assignment.learners[..] } else { &back };
    std::iter::once(assignment.primary).chain(backups).chain(learners.iter().copied()).collect()
}
