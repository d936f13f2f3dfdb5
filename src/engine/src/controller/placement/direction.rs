//! Lets the partitions that two nodes have in common replicate in one direction.
//!
//! The records for one follower travel in common batches. A few partitions that replicate against the direction of the others
//! have batches of their own, and can double the number of packets.

use super::Candidate;
use ringdove_core::ids::NodeId;

/// Swaps the primary and the follower of partitions that are in the minority between their two nodes, if those minorities lead
/// around all three nodes. It swaps equally many partitions of each pair, so every node keeps its number of primaries.
///
/// Only the join of a third node is followed by swaps. In larger clusters, and after a death, they would add too many handovers.
pub(super) fn align(owners: &mut [Vec<NodeId>], members: &[&Candidate], previous: &[Vec<NodeId>]) {
    let &[&Candidate { node: a, .. }, &Candidate { node: b, .. }, &Candidate { node: c, .. }] = members
    else {
        return;
    };
    if [a, b, c].iter().all(|node| previous.iter().any(|owners| owners.contains(node))) {
        return;
    }
    for cycle in [[[a, b], [b, c], [c, a]], [[b, a], [c, b], [a, c]]] {
        let between = |pair: [NodeId; 2]| -> Vec<usize> {
            (0..owners.len()).filter(|&partition| owners[partition] == pair).collect()
        };
        // In a tie, the direction towards the lower id gives way.
        let is_minority =
            |&[from, to]: &[NodeId; 2]| (between([from, to]).len(), to) < (between([to, from]).len(), from);
        if cycle.iter().all(is_minority) {
            let minorities: [Vec<usize>; 3] = cycle.map(between);
            let swaps: usize = minorities.iter().map(Vec::len).min().unwrap_or(0);
            for &partition in minorities.iter().flat_map(|partitions| partitions.iter().rev().take(swaps)) {
                owners[partition].swap(0, 1);
            }
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::controller::placement::desired;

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
