//! Decides when the survivors of a lost quorum may continue without an operator, as a new *incarnation* of the cluster
//! with a new Raft log. Normally, the missing members must be proven dead.
//!
//! Another process that answers at a member's address is the proof that the member's own process has ended, and its
//! memory with it. Silence proves nothing: the member may be paused or cut off.

use super::queues::WorkQueues;
use super::{Node, Output};
use crate::controller;
use crate::lane::NodeView;
use ringdove_core::ids::{Level, NodeId};
use ringdove_core::loss::AcceptLossError;
use ringdove_core::mutants::Mutant;
use ringdove_core::table::{MemberStatus, Survival, Table};
use ringdove_core::time::Now;

/// A member can't have continued without the local node if a new process took its address within this time of its last
/// answer. The member would first have had to detect the dead link, and to have the local node's replicas removed from
/// the in-sync sets.
const IN_SYNC_US: u64 = 1_500_000;

/// The two waits of a node that starts a new incarnation: for the lost voter's lease, and for the new Raft log.
#[derive(Default)]
pub(crate) struct Takeover {
    /// Since when this node has met the conditions for taking over a small cluster.
    leader_lost_us: Option<u64>,
    /// Until this time, the node is waiting for a new incarnation that it has initiated. The current table is the basis
    /// of that incarnation, and must not change meanwhile.
    begins_until_us: u64,
}

impl Takeover {
    /// Starts or continues the wait for the lost voter's lease. Returns true once the wait has lasted `lease_us`.
    fn wait_for_lease(&mut self, now: Now, lease_us: u64) -> bool {
        now.mono_us >= *self.leader_lost_us.get_or_insert(now.mono_us) + lease_us
    }

    /// Ends the wait for the lost voter's lease. A later takeover has to wait for a full lease again.
    pub(crate) fn cancel_wait(&mut self) {
        self.leader_lost_us = None;
    }

    /// Whether this node has initiated a new incarnation, and is waiting for its first partition table.
    pub(crate) fn is_starting(&self, now: Now) -> bool {
        now.mono_us < self.begins_until_us
    }

    /// Records that this node has entered a new incarnation.
    pub(crate) fn finish(&mut self) {
        self.begins_until_us = 0;
    }

    /// Starts a new incarnation with `table`, which is derived from the current table.
    pub(crate) fn begin_incarnation(&mut self, view: &NodeView, queues: &mut WorkQueues, table: Table) {
        /// An upper bound on the time to start the new Raft log. After this time, the node accepts tables of its old
        /// incarnation again.
        const FORMED_WITHIN_US: u64 = 2_000_000;
        self.begins_until_us = view.now.mono_us + FORMED_WITHIN_US;
        queues.emit(Output::Form(Box::new(table)));
    }

    /// Whether `table` must be ignored because this node is starting a new incarnation from its current table.
    pub(crate) fn blocks_table(&self, view: &NodeView, table: &Table) -> bool {
        self.is_starting(view.now) && table.incarnation == view.table.incarnation
    }
}

impl Node {
    /// Lets the survivor of a small cluster take over as a new incarnation. Returns whether a takeover has begun or is
    /// pending.
    pub(crate) fn tick_takeover(&mut self, now: Now) -> bool {
        let me = self.view.me;
        let table = self.view.table.clone();
        // Never take over after asking to stop or leave, because the other node may then write alone.
        let is_ending = self.departure.is_requested() || self.shutdown.is_requested();
        if table.incarnation.0 == 0
            || self.voting.is_leader()
            || !table.members.contains_key(&me)
            || is_ending
        {
            self.takeover.cancel_wait();
            return false;
        }
        // A voter that has restarted with its Raft log counts as alive, because it can be elected again.
        let resumes = |node: NodeId| {
            let store = self.directories.holder_of(&self.peers, node).and_then(|(_, other)| other.store);
            store.is_some_and(|store| store.level >= Level::DURABLE && store.voter == table.voter_of(node))
        };
        let alive = |node: NodeId| {
            node == me || self.membership.is_alive(node) || self.peers.linked(node) || resumes(node)
        };
        if !controller::may_take_over(&table, me, alive, |node| {
            self.directories.may_return(&self.peers, node)
        }) {
            self.takeover.cancel_wait();
            return false;
        }
        // The lost voter may still serve reads on its lease from this node: wait until that has run out.
        if !self.takeover.wait_for_lease(now, self.view.config.peers.lease_us) {
            return true;
        }
        self.takeover.cancel_wait();
        let incarnation = table.incarnation.successor(me);
        tracing::warn!(%incarnation, "the other members are lost; this node continues as a new single-node cluster");
        self.takeover.begin_incarnation(&self.view, &mut self.queues, table.after_takeover(incarnation, me));
        true
    }

    /// Whether this node is a member of a cluster without a working leader, and needs proof that the missing members
    /// are dead before it continues without them. With [`Survival::Takeover`], no proof is needed: see
    /// [`Node::tick_availability`].
    pub(super) fn lacks_leader(&self) -> bool {
        let table = &self.view.table;
        table.settings.survival != Survival::Takeover
            && table.members.contains_key(&self.view.me)
            && !self.departure.is_requested()
            && !self.quorum.can_decide(&self.view)
            // The survivor of a two-node cluster may have just started a takeover.
            && !self.takeover.blocks_table(&self.view, table)
    }

    /// If the quorum is lost and all missing members are proven dead, the survivors continue as after
    /// [`Engine::accept_loss`](crate::node::Engine::accept_loss). They only do so if their replicas are certain
    /// to be current, or they have none.
    pub(crate) fn tick_survival(&mut self, now: Now) {
        let table = self.view.table.clone();
        self.addresses.prune_replaced(&table);
        if (self.addresses.replaced().is_empty()
            && !self.view.config.mutation.is(Mutant::TakeSilenceForDeath))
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
        let is_gone = |node| {
            self.addresses.is_replaced(node)
                && (!self.directories.may_return(&self.peers, node)
                    || self.directories.is_restored(&self.peers, &table, node))
                && !is_voted_on(node)
        };
        if gone.peek().is_none() || !gone.all(|node| silence || is_gone(node)) {
            return;
        }
        let holds = table.partitions.iter().any(|assignment| {
            assignment.isr.iter().any(|&node| self.answers(node) && !self.addresses.is_replaced(node))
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
            let began_us = match member.quic == self.process.member().quic {
                true => Some(self.process.started_us()),
                false => next.filter_map(|(_, peer)| peer.began_by_us).max(),
            };
            // A member that died before this node joined can't have removed this node's replicas.
            let since_us = self.peers.answered_us(node).max(self.joining.entered_us());
            began_us.is_some_and(|began_us| began_us <= since_us + IN_SYNC_US)
        };
        // A write needs `replicas_needed` replicas. If fewer members than that are absent, they can't have acknowledged
        // any write on their own.
        let away = table.members.values().filter(|member| member.weight > 0 && !self.answers(member.node));
        let could_write = away.count() >= table.replicas_needed();
        if holds && could_write && !self.addresses.replaced().iter().all(was_in_sync) {
            return;
        }
        match self.continue_with_survivors() {
            Ok(lost) => tracing::error!(
                lost,
                "too many voters were restarted; the other members continue with their replicas, which are current"
            ),
            Err(AcceptLossError::Another { .. } | AcceptLossError::TooEarly) => {}
            Err(refusal) => tracing::debug!(?refusal, "not continuing without the lost members yet"),
        }
        self.view.set_now(now);
    }

    /// With [`Survival::Takeover`], the survivors continue with their replicas, without a majority or an operator. If
    /// the other members are in fact alive, the cluster splits in two.
    pub(crate) fn tick_availability(&mut self, now: Now) {
        let table = &self.view.table;
        if table.settings.survival != Survival::Takeover
            || self.departure.is_requested()
            || !table.members.contains_key(&self.view.me)
            || self.quorum.can_decide(&self.view)
        {
            return;
        }
        if let Ok(lost) = self.continue_with_survivors() {
            tracing::error!(
                lost,
                "too many members are lost to form a quorum; the others continue without them"
            );
        }
        self.view.set_now(now);
    }
}
