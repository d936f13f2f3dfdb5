//! The node's own [`NodeView`]: the time, the configuration and the partition table. Each lane (group of partitions)
//! has a copy, which is updated from this one.

use crate::config::EngineConfig;
use crate::context::NodeView;
use crate::peers::Peers;
use ringdove_core::ids::{NodeId, TableVersion};
use ringdove_core::mutants::Mutant;
use ringdove_core::pubsub::Subscribers;
use ringdove_core::table::Table;
use ringdove_core::time::Now;
use smallvec::SmallVec;
use std::ops::Deref;
use std::sync::Arc;

/// A [`NodeView`] that records whether the lanes' copies are out of date. It can be read through `Deref`, but only
/// changed through its methods, so that no change is forgotten.
pub(crate) struct SharedView {
    view: NodeView,
    /// Grows with every change of `view`, except for the time.
    version: u64,
    /// Whether this node holds back all operations.
    is_held: bool,
}

impl Deref for SharedView {
    type Target = NodeView;

    #[inline(always)]
    fn deref(&self) -> &NodeView {
        &self.view
    }
}

impl SharedView {
    pub(crate) fn new(me: NodeId, config: EngineConfig) -> SharedView {
        SharedView { view: NodeView::new(me, config), version: 1, is_held: false }
    }

    /// Sets the time of the current input. The engine passes the time to a lane whenever it calls that lane.
    #[inline(always)]
    pub(crate) fn set_now(&mut self, now: Now) {
        if now.mono_us > self.view.now.mono_us + self.view.config.minority_timeout_us {
            self.note_pause(now);
        }
        self.view.now = now;
    }

    /// Keeps the silence of the members during a pause of this node from putting the node in a minority. The node would otherwise
    /// refuse the operations that healthy nodes have forwarded, before it has read the answers of those nodes.
    #[cold]
    fn note_pause(&mut self, now: Now) {
        if !self.in_minority() && !self.config.mutation.is(Mutant::BlameMembersForPause) {
            self.edit().listening_since_us = now.mono_us;
        }
    }

    /// Sets the partition table, which all lanes must already have installed.
    pub(crate) fn set_table(&mut self, table: Arc<Table>) {
        let others = table.live_members().map(|member| member.node).filter(|&node| node != self.me);
        self.edit_subscribers().members = others.collect();
        self.view.set_table(table);
    }

    /// Returns the subscribers of all nodes for a change.
    pub(crate) fn edit_subscribers(&mut self) -> &mut Subscribers {
        Arc::make_mut(&mut self.edit().subscribers)
    }

    /// Returns the view for a change that has to reach the lanes.
    pub(crate) fn edit(&mut self) -> &mut NodeView {
        self.mark_changed();
        &mut self.view
    }

    /// Makes the engine update the lanes' copies before it next calls a lane.
    pub(crate) fn mark_changed(&mut self) {
        self.version += 1;
    }

    /// A number that grows with every change, except for the time.
    #[inline(always)]
    pub(crate) fn version(&self) -> u64 {
        self.version
    }

    /// Drops the reports of full disks that other nodes have not repeated in time.
    pub(crate) fn expire_full_disks(&mut self) {
        let view = &mut self.view;
        let (before, now_us) = (view.full_disks.len(), view.now.mono_us);
        view.full_disks.retain(|(_, until_us)| *until_us > now_us);
        self.version += u64::from(view.full_disks.len() != before);
    }

    /// Records that the set of live members has changed, and recomputes the majority.
    pub(crate) fn live_members_changed(&mut self, peers: &Peers) {
        self.view.listening_since_us = self.view.now.mono_us;
        self.update_majority(peers);
    }

    /// Sets whether this node runs no operations, as if it had lost its majority.
    pub(crate) fn hold_operations(&mut self, peers: &Peers, holds: bool) {
        if std::mem::replace(&mut self.is_held, holds) != holds {
            self.update_majority(peers);
        }
    }

    /// Sets [`NodeView::awaits_voter`].
    pub(super) fn await_voter(&mut self, peers: &Peers, awaits: bool) {
        if std::mem::replace(&mut self.view.awaits_voter, awaits) != awaits {
            self.update_majority(peers);
        }
    }

    /// Recomputes `majority_until_us`, the time until which this node counts as being in contact with a majority of the
    /// live members. There is no limit if the node needs no majority to keep serving.
    pub(crate) fn update_majority(&mut self, peers: &Peers) {
        self.version += 1;
        let latest: TableVersion = super::catalog::latest_version(&self.view, peers);
        // The versions of a new incarnation may be lower.
        self.view.missed_version =
            if self.sees_majority() { self.missed_version.min(latest) } else { latest };
        if self.is_held || self.awaits_voter {
            self.view.majority_until_us = 0;
            return;
        }
        let NodeView { me, ref table, ref config, .. } = self.view;
        if !table.requires_majority() || !table.members.contains_key(&me) {
            self.view.majority_until_us = u64::MAX;
            return;
        }
        let others = table.live_members().map(|member| member.node).filter(|&node| node != me);
        let mut answered_us: SmallVec<u64, 16> = others.map(|node| peers.answered_us(node)).collect();
        // The number of other members that form a majority together with this node.
        let needed = answered_us.len().div_ceil(2);
        self.view.majority_until_us = match needed.checked_sub(1) {
            None => u64::MAX,
            Some(index) => {
                let (_, &mut weakest_us, _) = answered_us.select_nth_unstable_by(index, |a, b| b.cmp(a));
                (weakest_us + config.peers.timeout.lease_us()).max(peers.attested.majority_until_us)
            }
        };
    }

    /// Sets the peers whose memory is too full for writes. Partitions with a replica on such a peer count as full too.
    pub(crate) fn set_full_peers(&mut self, full: SmallVec<NodeId, 4>) {
        if full != self.full {
            self.edit().full = full;
        }
    }

    /// Requires leases to be renewed before the next read, because time has passed that the boot-time clock didn't
    /// count.
    pub(super) fn distrust_leases(&mut self, peers: &mut Peers, now: Now) {
        self.set_now(now);
        self.note_pause(now);
        peers.distrust_leases(now.mono_us);
        self.edit_subscribers().trusted_from_us = now.mono_us;
        self.update_majority(peers);
    }
}
