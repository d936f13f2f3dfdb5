//! Connects this node to Raft: keeps its voter id, maps voter ids to processes, follows changes of leader, and chooses
//! the voters while this node leads.

use super::{Node, Output};
use crate::controller;
use ringdove_core::ids::{Incarnation, Level, NodeId, TableVersion, VoterId};
use ringdove_core::mutants::Mutant;
use ringdove_core::quorum::{Leadership, Voters};
use ringdove_core::table::MemberStatus;
use ringdove_core::time::Now;
use std::collections::BTreeMap;

/// An order to change the voters is repeated after this time.
const ORDER_AGAIN_US: u64 = 2_000_000;
/// A voter with a data directory may be absent for this long before another member replaces it, so that a restart doesn't
/// change the voters.
const RESTART_US: u64 = 10_000_000;

/// This node's part in Raft.
#[derive(Debug, Default)]
pub struct Voting {
    /// This node's voter id.
    pub(super) me: VoterId,
    /// The latest report from this node's Raft instance. It only applies while the node is in the reported incarnation.
    pub(super) told: Leadership,
    /// The current voters, mapped to the members that have their voter ids.
    pub(super) voters: Voters,
    /// The voter set that this leader last requested, and when.
    ordered: (Vec<VoterId>, u64),
    /// The first table version in which this leader saw `ever_three` set.
    three_since: Option<TableVersion>,
    /// Since when each voter has not answered this leader.
    absent_us: BTreeMap<VoterId, u64>,
}

impl Voting {
    pub(super) fn new(me: NodeId) -> Voting {
        Voting { me: me.as_voter(), ..Voting::default() }
    }
}

impl Node {
    /// This node's voter id.
    pub fn voter(&self) -> VoterId {
        self.voting.me
    }

    /// The voters, as the members that have their ids. A node without a Raft log knows them from the partition table.
    pub fn voters(&self) -> Voters {
        let table = &self.view.table;
        let noted = &table.stores.voters;
        match noted.is_empty() || noted.contains(&self.voting.me) && !self.voting.voters.all().is_empty() {
            true => self.voting.voters.clone(),
            false => Voters::joint([noted.clone()]).map(|voter| self.member_behind(voter)),
        }
    }

    /// The process that receives Raft messages for `voter`, and the only one that may send them in its name. A process
    /// whose directory is refused as stale is never chosen.
    pub fn process_of(&self, voter: VoterId) -> NodeId {
        if voter == self.voting.me {
            return self.view.me;
        }
        let holders = self.linked_directories().filter(|(_, other)| {
            !other.is_refused() && other.store.is_some_and(|store| store.voter == voter)
        });
        // Prefer the newest link, because a link outlives its process for a while.
        let latest = holders.max_by_key(|&(node, _)| self.peers.get(node).map(|peer| peer.linked_us));
        latest.map_or(voter.first_process(), |(node, _)| node)
    }

    fn member_behind(&self, voter: VoterId) -> NodeId {
        self.view.table.member_of(voter).map_or(voter.first_process(), |member| member.node)
    }

    /// Makes this node's Raft log take part in `incarnation`, which is at `level`, and in no other. Below level 4, the
    /// node votes under its process id, because the other members only know it by that.
    pub(super) fn join_log(&mut self, incarnation: Incarnation, level: Level) {
        if level < Level::DURABLE && incarnation.0 != 0 {
            self.voting.me = self.view.me.as_voter();
        }
        let voter = self.voting.me;
        self.change_directory(|_, store| store.voter = voter);
        self.outputs.push_back(Output::JoinLog(voter, incarnation));
    }

    /// This node's Raft instance reports the leader and the voters.
    pub(crate) fn leadership(&mut self, now: Now, told: Leadership) {
        self.voting.told = told;
        self.follow_leader(now);
    }

    /// Acts on the leader and the voters that Raft has reported, if they belong to the current incarnation.
    pub(crate) fn follow_leader(&mut self, now: Now) {
        self.map_voters(now);
        let (me, Leadership { incarnation, term, leader, .. }) = (self.view.me, &self.voting.told);
        let (term, is_current) = (*term, *incarnation == self.view.table.incarnation);
        let leader = leader.filter(|_| is_current).map(|leader| self.process_of(leader));
        let leading = leader == Some(me);
        // If this node was elected, that overrides the leader that others have reported.
        if leading || (leader.is_some() && term >= self.peers.term) {
            if self.peers.leader != leader && self.leaving {
                // Tell the new leader at once that this node is leaving.
                self.last_report_us = 0;
            }
            self.peers.term = term;
            self.peers.leader = leader;
            self.leader_lost_us = None;
        }
        if leading && !self.leading {
            tracing::info!(term, "elected Raft leader");
            self.leading = true;
            self.voting.ordered = (Vec::new(), 0);
            self.voting.absent_us.clear();
            self.voting.three_since = None;
            let table = self.view.table.clone();
            self.controller.lead(now, table.clone());
            for node in self.linked() {
                self.controller.link(now, node, true);
            }
            self.push_table(None, &table);
        } else if !leading && self.leading {
            tracing::info!(term, "no longer Raft leader");
            self.leading = false;
            self.controller.resign();
        }
    }

    /// Maps the voter ids to members again, after the voters or the members have changed.
    pub(super) fn map_voters(&mut self, now: Now) {
        let told = &self.voting.told;
        let none = Voters::default();
        let voters = if told.incarnation == self.view.table.incarnation { &told.voters } else { &none };
        let settled = voters.settled().map(<[VoterId]>::to_vec);
        self.voting.voters = voters.map(|voter| self.member_behind(voter));
        self.controller.settle_voters(settled);
        self.controller.set_voters(now, self.voting.voters.all());
    }

    /// Whether a member may still believe that the cluster has two nodes, and so might take over. Until that is ruled
    /// out, no voters are added: a sole voter waits for all members after a restart, but a majority of three voters
    /// would not.
    fn may_be_taken_over(&mut self) -> bool {
        let table = &self.view.table;
        if !table.ever_three || table.stores.of.is_empty() {
            self.voting.three_since = None;
            return false;
        }
        let since = *self.voting.three_since.get_or_insert(table.version);
        let knows = |node: NodeId| self.peers.get(node).is_some_and(|peer| peer.table_version >= since);
        table.live_members().any(|member| member.node != self.view.me && !knows(member.node))
    }

    /// Orders changes of the voters, if this node is the Raft leader.
    pub(crate) fn tick_voters(&mut self, now: Now) {
        let (now_us, me) = (now.mono_us, self.view.me);
        let table = self.view.table.clone();
        if !self.leading || self.controller.holds_back() || table.voter_of(me) != self.voting.me {
            return;
        }
        // Put the leader first, so that it is not the voter that gets dropped.
        let mut current = self.voting.voters.all();
        current.sort_by_key(|&node| node != me);
        if current.len() == 1 && self.stop.is_none() && !self.leaving && self.may_be_taken_over() {
            return;
        }
        // A node that died a moment ago is still linked: a set of voters must not depend on it.
        let lately_us = now_us.saturating_sub(self.view.config.peers.lease_us);
        // A stopping leader hands its vote over if it is the only voter, because no other could lead in its place.
        // There are two voters while that change is in progress.
        let stays = self.stop.is_none() || current.len() > 2;
        let mut absent_us = std::mem::take(&mut self.voting.absent_us);
        let alive = |node: NodeId| {
            let peers = &self.peers;
            let answers = peers.linked(node) && peers.answered_us(node) >= lately_us;
            // The table must know a member's directory before the member votes.
            let announced = self.directories.of(node).and_then(|other| other.store);
            let is_recorded = table.level < Level::DURABLE
                || announced.is_none_or(|store| table.stores.of.get(&node) == Some(&store.voter));
            if node == me { stays } else { self.membership.is_alive(node) && answers && is_recorded }
        };
        let absent = current.iter().filter(|&&node| !alive(node) || !table.is_live(node));
        let since_us = |voter: VoterId| absent_us.get(&voter).copied().unwrap_or(now_us);
        absent_us = absent.map(|&node| table.voter_of(node)).map(|voter| (voter, since_us(voter))).collect();
        let expected = |node: NodeId| {
            node != me
                && !self.view.config.mutation.is(Mutant::ContinueWithoutOne)
                && (table.has_store(node) || table.level >= Level::DURABLE && self.may_return(node))
                && table.members.get(&node).is_some_and(|member| member.status != MemberStatus::Leaving)
                && absent_us.get(&table.voter_of(node)).is_some_and(|since_us| now_us < since_us + RESTART_US)
                && !self.controller.is_lost(now, node)
        };
        let voters = controller::voters(&table, &current, alive, expected);
        self.voting.absent_us = absent_us;
        let voters: Vec<VoterId> = voters.into_iter().map(|node| table.voter_of(node)).collect();
        let (ordered, ordered_us) = &self.voting.ordered;
        if !current.is_empty()
            && !voters.is_empty()
            && (voters != *ordered || now_us >= ordered_us + ORDER_AGAIN_US)
        {
            self.voting.ordered = (voters.clone(), now_us);
            self.outputs.push_back(Output::Voters(voters));
        }
    }
}
