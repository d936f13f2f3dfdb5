//! Tracks whether Raft has a leader with a quorum. This differs from whether a majority of the members is reachable,
//! because only a few members are voters.

use super::Node;
use ringdove_core::ids::NodeId;
use ringdove_core::mutants::Mutant;
use ringdove_core::time::Now;

/// How long the cluster may be without a leader before `can_decide` returns false. Longer than two elections take.
const UNDECIDED_US: u64 = 5_000_000;

impl Node {
    /// Whether `node` has answered within the time of a lease.
    pub(crate) fn answers(&self, node: NodeId) -> bool {
        let (peers, lease_us) = (&self.peers, self.view.config.peers.lease_us);
        node == self.view.me
            || (peers.linked(node)
                && self.view.now.mono_us < peers.answered_us(node).saturating_add(lease_us))
    }

    /// Whether there is a reachable Raft leader that is in contact with a quorum.
    pub(crate) fn is_led(&self) -> bool {
        match self.leading {
            true => self.peers.is_quorate,
            false => self.peers.leader.is_some_and(|leader| match self.peers.linked(leader) {
                true => self.answers(leader) && self.peers.get(leader).is_some_and(|peer| peer.leads),
                // Perhaps only this node's link to the leader is down, so ask gossip whether the leader is alive.
                false => self.membership.is_alive(leader) && !self.replaced.contains(&leader),
            }),
        }
    }

    /// Checks whether there is a Raft leader that can commit entries.
    pub(crate) fn tick_deciding(&mut self, now: Now) {
        self.peers.is_quorate =
            !self.leading || self.voting.voters.have_majority(|voter| self.answers(voter));
        self.undecided_us = match self.is_led() {
            true => None,
            false => Some(self.undecided_us.unwrap_or(now.mono_us)),
        };
    }

    /// Whether a Raft leader can commit entries, or could within the last `UNDECIDED_US`, which allows for an election.
    pub fn can_decide(&self) -> bool {
        if self.view.config.mutation.is(Mutant::CountMembersForVoters) {
            return self.view.sees_majority();
        }
        self.undecided_us.is_none_or(|since_us| self.view.now.mono_us < since_us + UNDECIDED_US)
    }
}
