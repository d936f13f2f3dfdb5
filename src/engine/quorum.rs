//! The Raft voters, and which of them make a majority.

use super::ids::NodeId;

/// The Raft voters. While they change, there are two sets, and a decision needs a majority of each.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Voters {
    sets: Vec<Vec<NodeId>>,
}

impl Voters {
    /// The voters in these sets.
    pub fn joint(sets: impl IntoIterator<Item = Vec<NodeId>>) -> Voters {
        Voters { sets: sets.into_iter().collect() }
    }

    /// Each voter once.
    pub fn all(&self) -> Vec<NodeId> {
        let mut all = Vec::new();
        for &voter in self.sets.iter().flatten() {
            if !all.contains(&voter) {
                all.push(voter);
            }
        }
        all
    }

    /// Whether the voters that `count` can elect a leader and commit entries.
    pub fn have_majority(&self, counts: impl Fn(NodeId) -> bool) -> bool {
        !self.sets.is_empty() && self.sets.iter().all(|set| is_majority(set, &counts))
    }

    /// Whether they can if they know of an earlier or a later state of the change than this node does.
    pub fn may_have_majority(&self, counts: impl Fn(NodeId) -> bool) -> bool {
        self.sets.iter().any(|set| is_majority(set, &counts))
    }
}

fn is_majority(set: &[NodeId], counts: impl Fn(NodeId) -> bool) -> bool {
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
        assert!(!Voters::default().have_majority(|_| true));
    }
}
