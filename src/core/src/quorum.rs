//! The Raft voters, and which of them make a majority.

use crate::ids::{Incarnation, NodeId, VoterId};

/// The Raft voters. While they change, there are two sets, and a decision needs a majority of each.
///
/// Raft names voters by [`VoterId`]; the engine [maps](Voters::map) each voter id to the node id of the process that
/// uses it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Voters<Id = NodeId> {
    sets: Vec<Vec<Id>>,
}

/// The leader and the voters, as this node's Raft instance knows them.
///
/// A leader that is cut off from its voters still appears here until it learns of its successor.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Leadership {
    /// The incarnation (cluster id and generation) that the Raft group belongs to; 0 if the local node is in no group.
    pub incarnation: Incarnation,
    /// The current Raft term. Terms of different Raft groups are not comparable, because each group counts from the
    /// start.
    pub term: u64,
    /// The last known leader of the current term. If that is the local node, the field is only set while the node is
    /// still acting as the leader.
    pub leader: Option<VoterId>,
    /// The voters of the latest configuration in the log.
    pub voters: Voters<VoterId>,
}

impl<Id: Copy + PartialEq> Voters<Id> {
    /// Creates a configuration from these voter sets: one normally, two during a change.
    pub fn joint(sets: impl IntoIterator<Item = Vec<Id>>) -> Voters<Id> {
        Voters { sets: sets.into_iter().collect() }
    }

    /// Converts every voter id with `other`, keeping the sets.
    pub fn map<Other>(&self, other: impl Fn(Id) -> Other) -> Voters<Other> {
        Voters { sets: self.sets.iter().map(|set| set.iter().copied().map(&other).collect()).collect() }
    }

    /// The voters, unless a change is in progress.
    pub fn settled(&self) -> Option<&[Id]> {
        match &self.sets[..] {
            [set] => Some(set),
            _ => None,
        }
    }

    /// The same sets, beginning with the newest.
    pub fn reversed(&self) -> Voters<Id> {
        Voters::joint(self.sets.iter().rev().cloned())
    }

    /// The voters of all sets, without duplicates.
    pub fn all(&self) -> Vec<Id> {
        let mut all = Vec::new();
        for &voter in self.sets.iter().flatten() {
            if !all.contains(&voter) {
                all.push(voter);
            }
        }
        all
    }

    /// Whether the voters for which `counts` is true form a quorum, that is, a majority of every set.
    pub fn have_majority(&self, counts: impl Fn(Id) -> bool) -> bool {
        !self.sets.is_empty() && self.sets.iter().all(|set| is_majority(set, &counts))
    }

    /// Whether the voters for which `counts` is true are a majority of any set. Such voters might form a quorum,
    /// because their Raft logs may be at another stage of the configuration change, at which that set alone decides.
    pub fn may_have_majority(&self, counts: impl Fn(Id) -> bool) -> bool {
        self.sets.iter().any(|set| is_majority(set, &counts))
    }
}

fn is_majority<Id: Copy>(set: &[Id], counts: impl Fn(Id) -> bool) -> bool {
    set.iter().filter(|&&voter| counts(voter)).count() * 2 > set.len()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_change_needs_a_majority_of_the_old_voters_and_of_the_new_ones() {
        let voters = Voters::joint([vec![NodeId(1)], [1, 2, 3].map(NodeId).to_vec()]);
        assert_eq!(voters.all(), [1, 2, 3].map(NodeId));
        for (nodes, has, may_have) in
            [(&[2, 3][..], false, true), (&[1], false, true), (&[1, 3], true, true), (&[2], false, false)]
        {
            let counts = |node: NodeId| nodes.contains(&node.0);
            assert_eq!((voters.have_majority(counts), voters.may_have_majority(counts)), (has, may_have));
        }
        assert!(!Voters::<NodeId>::default().have_majority(|_| true));
    }
}
