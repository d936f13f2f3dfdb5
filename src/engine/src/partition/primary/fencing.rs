//! How a primary makes sure that its partition has not been recovered from an eligible replica.
//!
//! Such a recovery needs a promise from every listed learner and, from level 5 on, from a majority of the voters. A node
//! that has promised a later epoch grants no further lease. The lease of one attached learner therefore rules a recovery
//! out, and so do the leases of a majority of the voters.

use super::Primary;
use crate::context::LaneState;
use ringdove_core::ids::{Level, NodeId};

/// The voters' confirmations of the rounds for which fenced reads wait.
#[derive(Debug, Default)]
pub(super) struct Poll {
    /// The round that the voters are asked to confirm, and when they were asked.
    asked: Option<(u64, u64)>,
    /// The latest round that a majority has confirmed.
    confirmed: u64,
}

/// Whether a majority of the voters has granted a lease that is valid at `at_us`. All live members must have done so
/// while the table records no voters.
fn is_leased_by_voters(lane: &LaneState, at_us: u64) -> bool {
    let table = &lane.view.table;
    let grants = |node: NodeId| node == lane.view.me || at_us < lane.peers.lease_until_us(node);
    let voters = table.stores.voters.iter().filter_map(|&voter| table.member_of(voter));
    match table.stores.voters.len() {
        0 => table.live_members().all(|member| grants(member.node)),
        count => 2 * voters.filter(|member| grants(member.node)).count() > count,
    }
}

impl Primary {
    fn has_attached_learner(&self) -> bool {
        self.followers.iter().any(|follower| follower.is_attached() && !follower.is_in_sync())
    }

    /// Whether leases rule out a recovery, given those of the attached followers.
    #[cold]
    pub(super) fn is_leased_against_recovery(&self, lane: &LaneState) -> bool {
        let now_us: u64 = lane.view.now.mono_us;
        match lane.view.table.level >= Level::RETAINED_COPIES {
            true => self.has_attached_learner() || is_leased_by_voters(lane, now_us),
            false => self.followers.iter().all(|follower| now_us < lane.peers.lease_until_us(follower.node)),
        }
    }

    /// Whether no recovery had happened when `round` began, given that the attached followers have confirmed the round.
    pub(super) fn is_confirmed_against_recovery(&self, round: u64) -> bool {
        self.has_attached_learner() || self.poll.confirmed >= round
    }

    /// Asks the voters to confirm the latest round, and notes their answers. A lease that was granted for a later
    /// heartbeat is a confirmation, whatever the rates of the clocks are.
    pub(super) fn poll_voters(&mut self, lane: &mut LaneState) {
        let table = &lane.view.table;
        if !self.replaceable || self.has_attached_learner() || table.level < Level::RETAINED_COPIES {
            return;
        }
        let peers = &lane.view.config.peers;
        if let Some((round, asked_us)) = self.poll.asked
            && is_leased_by_voters(lane, asked_us + peers.lease_us - peers.lease_margin_us)
        {
            self.poll = Poll { asked: None, confirmed: round };
        }
        if self.poll.confirmed < self.fence_round && !self.waiters.is_empty() {
            self.poll.asked.get_or_insert((self.fence_round, lane.view.now.mono_us));
            let voters = table.stores.voters.iter().filter_map(|&voter| table.member_of(voter));
            for member in voters.filter(|member| member.node != lane.view.me) {
                lane.outbox.send_heartbeat_now(member.node);
            }
        }
    }
}
