//! Lets the partitions that two nodes have in common replicate in one direction.
//!
//! The records for one follower travel in common batches. A few partitions that replicate against the direction of the others
//! have batches of their own, and can double the number of packets.

use ringdove_core::ids::NodeId;
use std::collections::{BTreeMap, BTreeSet};

/// A primary and its follower.
type Direction = (NodeId, NodeId);

/// Swaps the primary and the follower of partitions that are in the minority between their two nodes. The swapped partitions
/// form cycles, so every node keeps its number of primaries.
pub(super) fn align(owners: &mut [Vec<NodeId>]) {
    let mut directions: BTreeMap<Direction, Vec<usize>> = BTreeMap::new();
    for (partition, owners) in owners.iter().enumerate() {
        if let [primary, follower] = owners[..] {
            directions.entry((primary, follower)).or_default().push(partition);
        }
    }
    let count = |direction: Direction| directions.get(&direction).map_or(0, Vec::len);
    // In a tie, the direction towards the lower id gives way.
    let is_minority = |&(from, to): &Direction| (count((from, to)), to) < (count((to, from)), from);
    let mut minorities: BTreeSet<Direction> = directions.keys().copied().filter(is_minority).collect();
    // A walk along the minorities either closes a cycle, or ends at a node that lies on none.
    let mut path: Vec<NodeId> = Vec::new();
    while let Some(&(first, _)) = minorities.first() {
        if path.is_empty() {
            path.push(first);
        }
        let last: NodeId = path[path.len() - 1];
        let Some(&(_, next)) = minorities.range((last, NodeId(0))..=(last, NodeId(u64::MAX))).next() else {
            path.pop();
            path.last().inspect(|&&before| _ = minorities.remove(&(before, last)));
            continue;
        };
        let Some(start) = path.iter().position(|&node| node == next) else {
            path.push(next);
            continue;
        };
        path.push(next);
        for step in path[start..].windows(2) {
            let partitions: &mut Vec<usize> = directions.entry((step[0], step[1])).or_default();
            partitions.pop().into_iter().for_each(|partition| owners[partition].swap(0, 1));
            if partitions.is_empty() {
                minorities.remove(&(step[0], step[1]));
            }
        }
        path.truncate(start + 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controller::placement::{Candidate, desired};

    #[test]
    fn a_cluster_that_has_grown_to_three_replicates_in_three_directions() {
        for ids in [[1, 2, 3], [7, 3, 5], [900, 14, 77]] {
            let members: Vec<Candidate> =
                ids.iter().map(|&id| Candidate { node: NodeId(id), weight: 100, zone: None }).collect();
            let owners =
                (1..=3).fold(Vec::new(), |owners, count| desired(&members[..count], 256, 2, &owners));
            let count =
                |from: u64, to: u64| owners.iter().filter(|it| it[..] == [NodeId(from), NodeId(to)]).count();
            let against: usize = [(0, 1), (1, 2), (2, 0)]
                .map(|(a, b)| count(ids[a], ids[b]).min(count(ids[b], ids[a])))
                .iter()
                .sum();
            assert!(against <= 2, "{against} partitions replicate against the others");
        }
    }
}
