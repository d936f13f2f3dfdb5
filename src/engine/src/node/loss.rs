//! Implements `accept-loss`, with which an operator gives up offline partitions or a lost majority of the members, so
//! that the rest of the cluster can continue.

use super::Node;
use crate::controller::Report;
use crate::peers::Peer;
use ringdove_core::ids::NodeId;
use ringdove_core::loss::{AcceptLossError, Loss};

/// The members of a cluster that has lost its quorum, by whether they answer.
pub(crate) struct Survivors {
    /// The members that answer.
    pub reachable: Vec<NodeId>,
    /// The members that don't answer, although the table lists them as live.
    pub gone: Vec<NodeId>,
}

impl Node {
    fn accept_loss_of_partitions(&mut self) -> Result<usize, AcceptLossError> {
        if self.waits_for_members() {
            return Err(AcceptLossError::NoMajority);
        }
        self.require_member()?;
        let table = &self.view.table;
        if !self.has_working_leader() || !self.view.sees_majority() {
            return Err(if self.quorum.can_decide(&self.view) {
                AcceptLossError::TooEarly
            } else {
                AcceptLossError::NoMajority
            });
        }
        // Nodes that have returned with their data directories are about to join, and may bring the data back.
        let is_returning = |(node, peer): (NodeId, &Peer)| {
            peer.linked && self.directories.has_cluster_data(node) && !table.members.contains_key(&node)
        };
        if self.peers.iter().any(is_returning) {
            return Err(AcceptLossError::TooEarly);
        }
        let dead = table.partition_ids().filter(|&id| table.is_dead(id)).count();
        self.queues.report(Report::AcceptLoss);
        Ok(dead)
    }

    /// Checks that this node is a member. If it is not, the error redirects the operator to a linked member where
    /// possible.
    fn require_member(&self) -> Result<(), AcceptLossError> {
        if self.view.table.members.contains_key(&self.view.me) {
            return Ok(());
        }
        if self.recovery.is_returning() {
            return Err(AcceptLossError::TooEarly);
        }
        let member =
            self.directories.linked_members(&self.peers).find_map(|(node, _)| self.peers.get(node)?.quic);
        Err(member.map_or(AcceptLossError::NoMember, |quic| AcceptLossError::Another { resp: None, quic }))
    }

    fn accept_loss_of_members(&mut self) -> Result<usize, AcceptLossError> {
        if let Some(outcome) = self.continue_without_missing() {
            return outcome;
        }
        self.require_member()?;
        self.view.update_majority(&self.peers);
        if !self.view.in_minority() && self.quorum.can_decide(&self.view) {
            return Err(if self.has_working_leader() {
                AcceptLossError::Majority
            } else {
                AcceptLossError::TooEarly
            });
        }
        let lost = self.continue_with_survivors()?;
        tracing::warn!(
            lost,
            "an operator accepted the loss of most members; the others continue without them"
        );
        Ok(lost)
    }

    /// Continues the cluster with the members that answer, as a new incarnation with a new Raft log. Returns the number
    /// of members that are given up.
    ///
    /// # Errors
    /// It is too early, or another member must decide.
    pub(crate) fn continue_with_survivors(&mut self) -> Result<usize, AcceptLossError> {
        let Survivors { reachable, gone } = self.remaining()?;
        // A member that gossip still considers alive would rejoin at once.
        if gone.iter().any(|&node| {
            self.membership.is_alive(node) && !self.directories.has_ended(&self.peers, &self.addresses, node)
        }) {
            return Err(AcceptLossError::TooEarly);
        }
        let (me, table) = (self.view.me, self.view.table.clone());
        let incarnation = table.incarnation.offshoot(me);
        tracing::warn!(
            %incarnation, survivors = reachable.len(), gone = gone.len(),
            "continuing as a new incarnation of the cluster, without the members that are gone"
        );
        self.takeover.begin_incarnation(
            &self.view,
            &mut self.queues,
            table.survived_by(incarnation, me, |node| reachable.contains(&node)),
        );
        Ok(gone.len())
    }

    /// Divides the members into survivors and lost members. Only the survivor with the lowest id may start a new
    /// incarnation, so the call fails on all other nodes.
    ///
    /// # Errors
    /// It is too early, or another member must decide.
    pub(crate) fn remaining(&self) -> Result<Survivors, AcceptLossError> {
        let (me, table, peers) = (self.view.me, &self.view.table, &self.peers);
        let now_us = self.view.now.mono_us;
        // Go by recent answers, because the link to a dead node stays up for a while.
        let answers = |node| self.answers(node);
        if self.voting.raft_voters().have_majority(answers) {
            // A majority of the voters answers, so Raft can still elect a leader.
            return Err(AcceptLossError::TooEarly);
        }
        let (reachable, mut gone): (Vec<NodeId>, Vec<NodeId>) =
            table.members.keys().partition(|&&node| answers(node));
        gone.retain(|&node| table.is_live(node));
        if let Some(&first) = reachable.iter().min()
            && let Some(member) = table.members.get(&first).filter(|_| first != me)
        {
            return Err(AcceptLossError::Another { resp: Some(member.resp), quic: member.quic });
        }
        let is_newer = |node| peers.get(node).is_some_and(|peer| peer.table_version > table.version);
        // The leases that this node granted to the lost members must have expired, because those members may still be
        // serving reads.
        let lingers = |node| now_us < peers.granted_until_us(node) || peers.linked(node);
        if reachable.iter().any(|&node| is_newer(node)) || gone.iter().any(|&node| lingers(node)) {
            return Err(AcceptLossError::TooEarly);
        }
        Ok(Survivors { reachable, gone })
    }

    /// Implements [`Engine::accept_loss`](crate::node::Engine::accept_loss).
    ///
    /// # Errors
    /// [`AcceptLossError`]: nothing has changed.
    pub(crate) fn accept_loss(&mut self, loss: Loss) -> Result<usize, AcceptLossError> {
        match loss {
            Loss::Partitions => self.accept_loss_of_partitions(),
            Loss::Members => self.accept_loss_of_members(),
        }
    }
}
