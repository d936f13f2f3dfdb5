//! Appoints each partition's primary among its owners. A handover needs no memory, so sizes play no part.

use super::bounds::{ROUNDS, Share, shares};
use super::chain;
use super::layout::{Filter, Layout, Move, Node, Presence, Presence::InSync};
use ringdove_core::ids::NodeId;
use std::collections::BTreeSet;

/// A direction around three members with two replicas. If all partitions replicate in one direction, each primary has a single
/// follower, and its records share datagrams. The direction only decides between changes that are due anyway.
#[derive(Clone, Copy)]
pub(super) struct Direction(usize);

impl Direction {
    /// The direction in which most partitions replicate now.
    pub(super) fn of(present: &[Vec<(Node, Presence)>]) -> Direction {
        let follows = |pair: &[(Node, Presence)], step: usize| pair[1] == ((pair[0].0 + step) % 3, InSync);
        let count = |step: usize| present.iter().filter(|it| it.len() > 1 && follows(it, step)).count();
        Direction(if count(1) >= count(2) { 1 } else { 2 })
    }

    fn suits(self, owners: &[Node], primary: Node) -> bool {
        owners.contains(&((primary + self.0) % 3))
    }

    /// Orders moves so that the partitions that replicate against the direction move first, and keep their primaries.
    pub(super) fn cost(self, layout: &Layout<'_>, Move { partition, from, .. }: Move) -> (bool, bool) {
        let leads: bool = layout.leads(partition, from);
        (leads == self.suits(&layout.owners[partition], from), leads)
    }
}

/// Returns the owners of each partition with the primary first. Primaries stay unless a member misses its share.
pub(super) fn appoint(layout: &Layout<'_>) -> Vec<Vec<NodeId>> {
    let weights: Vec<u64> = layout.members.iter().map(|member| member.weight.into()).collect();
    let due: Vec<Share> = shares(layout.owners.len(), &weights, &|node| layout.held[node].len());
    let kept = |node: Node| layout.held[node].iter().copied().filter(|&it| layout.leads(it, node)).collect();
    let mut led: Vec<BTreeSet<usize>> = layout.nodes().map(kept).collect();
    let suits = |at: usize, node: Node| layout.direction.is_none_or(|it| it.suits(&layout.owners[at], node));
    let is_able = |partition: usize, node: Node| layout.obstacle(partition, node).is_none();
    for (partition, owners) in layout.owners.iter().enumerate() {
        let rank = |&&node: &&Node| {
            let is_full: bool = led[node].len() >= due[node].max;
            let drawbacks = [!is_able(partition, node), !suits(partition, node), is_full];
            (!layout.leads(partition, node), drawbacks, layout.presence(partition, node))
        };
        if let Some(&node) = owners.iter().min_by_key(rank) {
            led[node].insert(partition);
        }
    }
    // A partition whose primary changes anyway needs no further handover.
    let is_free = |it: Move| !layout.leads(it.partition, it.from);
    let choices: [Filter<'_, Move>; 3] = [&is_free, &|it| suits(it.partition, it.to), &|_| true];
    for ((upper, lower), allows) in ROUNDS.into_iter().flat_map(|round| choices.map(|it| (round, it))) {
        while let Some(steps) = chain::shortest(
            &led,
            &|node| led[node].len() > upper(due[node]),
            &|node| led[node].len() < lower(due[node]),
            &|partition| &layout.owners[partition],
            &|step| allows(step) && is_able(step.partition, step.to),
        ) {
            for Move { partition, from, to } in steps {
                led[from].remove(&partition);
                led[to].insert(partition);
            }
        }
    }
    let ordered = |(partition, owners): (usize, &Vec<Node>)| {
        let (first, rest): (Vec<_>, Vec<_>) = owners.iter().partition(|&&it| led[it].contains(&partition));
        first.into_iter().chain(rest).map(|node: Node| layout.members[node].node).collect()
    };
    layout.owners.iter().enumerate().map(ordered).collect()
}
