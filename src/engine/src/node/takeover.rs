//! Decides when the survivors of a lost quorum may continue without an operator. Normally, the missing members must be
//! proven dead.
//!
//! Another process that answers at a member's address is the proof that the member's own process has ended, and its
//! memory with it. Silence proves nothing: the member may be paused or cut off.

use super::Node;
use ringdove_core::ids::NodeId;
use ringdove_core::loss::AcceptLossError;
use ringdove_core::mutants::Mutant;
use ringdove_core::table::{MemberStatus, Survival};
use ringdove_core::time::Now;

/// A member that answered at most this long before its replacement started had no time to continue without this node:
/// it would first have had to find its link dead, and to have this node's copies removed from the in-sync set.
const IN_SYNC_US: u64 = 1_500_000;

impl Node {
    /// Whether this node is a member of a cluster without a working leader, and needs proof about the other members to
    /// continue. With [`Survival::Takeover`], no proof is needed: see [`Node::tick_availability`].
    pub(super) fn lacks_leader(&self) -> bool {
        let table = &self.view.table;
        table.settings.survival != Survival::Takeover
            && table.members.contains_key(&self.view.me)
            && !self.leaving
            && !self.can_decide()
            // The survivor of two may just have taken over.
            && !self.is_too_late(table)
    }

    /// If the quorum is lost and all missing members are proven dead, the survivors continue as after
    /// [`Engine::accept_loss`](crate::node::Engine::accept_loss). They only do so if their replicas are certain
    /// to be current, or they have none.
    pub(crate) fn tick_survival(&mut self, now: Now) {
        let table = self.view.table.clone();
        self.replaced.retain(|node| table.members.contains_key(node));
        if (self.replaced.is_empty() && !self.view.config.mutation.is(Mutant::TakeSilenceForDeath))
            || !self.lacks_leader()
        {
            return;
        }
        let mut gone = table
            .members
            .values()
            .filter(|member| member.status != MemberStatus::Down && !self.answers(member.node))
            .map(|member| member.node)
            .peekable();
        let silence = self.view.config.mutation.is(Mutant::TakeSilenceForDeath);
        // Wait for members that may return with their data directories. With three or more voters, only an operator can
        // give up a member that had a directory, even if it was emptied.
        let is_voted_on = |node| table.has_store(node) && table.stores.voters.len() >= 3;
        let is_gone = |node| self.replaced.contains(&node) && !self.may_return(node) && !is_voted_on(node);
        if gone.peek().is_none() || !gone.all(|node| silence || is_gone(node)) {
            return;
        }
        let holds = table.partitions.iter().any(|assignment| {
            assignment.isr.iter().any(|&node| self.answers(node) && !self.replaced.contains(&node))
        });
        let was_in_sync = |&node: &NodeId| {
            let Some(member) = table.members.get(&node) else { return true };
            if member.status == MemberStatus::Down {
                return true;
            }
            let next = self
                .peers
                .iter()
                .filter(|(other, peer)| *other != node && peer.linked && peer.quic == Some(member.quic));
            let began_us = match member.quic == self.member.quic {
                true => Some(self.started_us),
                false => next.filter_map(|(_, peer)| peer.began_by_us).max(),
            };
            // A member that died before this node joined can't have removed this node's replicas.
            let since_us = self.peers.answered_us(node).max(self.entered_us);
            began_us.is_some_and(|began_us| began_us <= since_us + IN_SYNC_US)
        };
        // If fewer members are absent than a write needs replicas, they can't have acknowledged any write on their own.
        let away = table.members.values().filter(|member| member.weight > 0 && !self.answers(member.node));
        let could_write = away.count() >= table.replicas_needed();
        if holds && could_write && !self.replaced.iter().all(was_in_sync) {
            return;
        }
        match self.carry_on() {
            Ok(lost) => tracing::error!(
                lost,
                "too many voters were restarted; the other members continue with their copies, which are current"
            ),
            Err(AcceptLossError::Another { .. } | AcceptLossError::TooEarly) => {}
            Err(refusal) => tracing::debug!(?refusal, "not continuing without the lost members yet"),
        }
        self.view.now = now;
    }

    /// With [`Survival::Takeover`], the survivors continue with their replicas, without a majority or an operator. If
    /// the other members are in fact alive, the cluster splits in two.
    pub(crate) fn tick_availability(&mut self, now: Now) {
        let table = &self.view.table;
        if table.settings.survival != Survival::Takeover
            || self.leaving
            || !table.members.contains_key(&self.view.me)
            || self.can_decide()
        {
            return;
        }
        if let Ok(lost) = self.carry_on() {
            tracing::error!(
                lost,
                "too many members are lost to decide anything; the others continue without them"
            );
        }
        self.view.now = now;
    }

    /// Another process was found at the address of a peer. Returns whether that proves a member's death.
    pub(crate) fn is_replaced(&mut self, now: Now, peer: NodeId) -> bool {
        if !self.view.table.members.contains_key(&peer) || self.peers.linked(peer) {
            return false;
        }
        if self.replaced.insert(peer) {
            let name = self.view.table.name_of(peer);
            tracing::info!(%peer, name, "another process answers at this member's address: its own process has ended");
        }
        self.controller.replaced(now, peer);
        true
    }
}
