//! Decides how much memory writes may fill on each member while the cluster changes.
//!
//! A member's *target* is its memory limit less the reserve for a lost node. That reserve is *spent* from the moment a member is
//! away until all replicas are complete again. Meanwhile, a node keeps free only what it still has to rebuild (`intake.rs`).
//!
//! A target falls when the reserve is restored or grows, and when an operator lowers a limit. The controller then needs time
//! to move replicas away. Refusals and evictions therefore depend on a member's *ceiling*, which follows its usage down to
//! the target. Every node derives the ceilings of all members from the partition table and from the loads in the heartbeats.
//!
//! **Invariant:** the reserve never takes a ceiling below a member's usage. Only a lower limit does, once no move relieves that member.

use super::Engine;
use crate::context::NodeView;
use crate::message::Load;
use crate::peers::Peer;
use ringdove_core::ids::NodeId;
use ringdove_core::small_map::SmallMap;
use ringdove_core::table::{Member, MemberStatus, Table};
use ringdove_store::EvictionPolicy;
use std::collections::BTreeSet;

/// A ceiling stays this fraction of the limit above the lowest usage, which keeps that usage clear of eviction.
const HEADROOM_PART: u64 = 16;
/// A peer's load may be this old, and may lack the replicas that the peer has received since.
const LOAD_AGE_US_MAX: u64 = 2_000_000;
/// The moves have ended once the controller has wanted no move for this long.
const REST_US: u64 = 10_000_000;
/// They also count as ended once a member's usage has not fallen for this long, because the wanted moves may be impossible.
const STALLED_US: u64 = 300_000_000;
/// Stands for the target of a member without a limit. Margins can be added to it.
const UNLIMITED_BYTES: u64 = u64::MAX / 2;

/// Whether the members keep a reserve for a lost node.
#[derive(Default)]
struct Reserve {
    /// The number of owners (members that are given partitions) that the data was spread over; 0 until this node is a member.
    usual_owners: usize,
    is_spent: bool,
}

impl Reserve {
    fn update(&mut self, table: &Table, owners: usize) {
        let is_away =
            |it: &&Member| it.weight > 0 && it.status != MemberStatus::Up && !table.has_successor(it.node);
        let away = || table.members.values().filter(is_away);
        if self.usual_owners == 0 {
            // This node may be the member that was away.
            *self = Reserve { usual_owners: owners + away().count(), is_spent: true };
        }
        self.usual_owners = self.usual_owners.max(owners);
        self.is_spent = (owners < self.usual_owners && away().next().is_some())
            || (self.is_spent && table.is_short_of_replicas());
        if !self.is_spent {
            self.usual_owners = owners;
        }
    }
}

/// The usage up to which one member accepts writes without evicting.
#[derive(Clone, Copy)]
struct Ceiling {
    bytes: u64,
    target_bytes: u64,
    /// The member's memory limit at the last update.
    bytes_max: u64,
    /// When the target last fell.
    since_us: u64,
    /// When the target or the ceiling last fell.
    progress_us: u64,
}

/// The ceilings of the live members.
#[derive(Default)]
pub(super) struct Ceilings {
    reserve: Reserve,
    of: SmallMap<NodeId, Ceiling>,
    /// When the controller last wanted a move.
    moving_us: u64,
}

impl Ceilings {
    /// How far the ceiling of `node` is above its target.
    fn allowance_of(&self, node: NodeId) -> u64 {
        self.of.get(&node).map_or(0, |ceiling| ceiling.bytes - ceiling.target_bytes)
    }

    /// The ceiling of `node`, whose limit is `bytes_max`. A lower limit, and the reserve of a new member, count from the next update on.
    pub(super) fn bytes_of(&self, view: &NodeView, node: NodeId, bytes_max: u64) -> u64 {
        let known: Option<&Ceiling> = self.of.get(&node).filter(|_| bytes_max > 0);
        known.map_or(bytes_max, |ceiling| ceiling.bytes).max(view.bytes_writable(bytes_max))
    }

    /// Updates the ceilings from the `loads` of the live members. `owners` is the present number of owners.
    fn update(&mut self, view: &NodeView, loads: &[(&Member, Load)], owners: usize) {
        let now_us: u64 = view.now.mono_us;
        let target_of = |load: &Load| match load.bytes_max {
            0 => UNLIMITED_BYTES,
            bytes_max => view.bytes_writable(bytes_max),
        };
        let sum = |of: &dyn Fn(&Load) -> u64| -> u128 {
            loads.iter().filter(|(member, _)| member.is_owner()).map(|(_, load)| u128::from(of(load))).sum()
        };
        let (used, targets) = (sum(&|load| load.bytes), sum(&target_of));
        // A lower limit takes effect at once, unless it would evict keys for which other members have room.
        let may_shed: bool = view.config.eviction != EvictionPolicy::NoEviction
            && owners > usize::from(view.table.settings.replicas)
            && used <= targets;
        let mut learners: BTreeSet<NodeId> = BTreeSet::new();
        if loads
            .iter()
            .any(|(member, load)| self.allowance_of(member.node) > 0 && load.bytes > target_of(load))
        {
            learners.extend(view.table.partitions.iter().flat_map(|held| &held.learners));
        }
        self.of.retain(|&node, _| view.table.is_live(node));
        for (member, load) in loads {
            let (target_bytes, bytes_max) = (target_of(load), load.bytes_max);
            let reached = Ceiling {
                bytes: target_bytes,
                target_bytes,
                bytes_max,
                since_us: now_us,
                progress_us: now_us,
            };
            // A member that is new to this node may have spent its reserve.
            let first = Ceiling { bytes: target_bytes.max(bytes_max), ..reached };
            let ceiling: &mut Ceiling = self.of.entry(member.node).or_insert(first);
            if learners.contains(&member.node) && bytes_max == ceiling.bytes_max && ceiling.bytes <= bytes_max
            {
                // The replicas that relieve a member without a reserve may take the reserve of this one.
                *ceiling = first;
                continue;
            }
            if target_bytes >= ceiling.bytes || (bytes_max != ceiling.bytes_max && !may_shed) {
                *ceiling = reached;
                continue;
            }
            if (target_bytes, bytes_max) != (ceiling.target_bytes, ceiling.bytes_max) {
                *ceiling = Ceiling { bytes: ceiling.bytes, ..reached };
            }
            let wanted: u64 = load.bytes.saturating_add(bytes_max / HEADROOM_PART).max(target_bytes);
            let is_current: bool = member.node == view.me || now_us >= ceiling.since_us + LOAD_AGE_US_MAX;
            if wanted < ceiling.bytes && is_current {
                (ceiling.bytes, ceiling.progress_us) = (wanted, now_us);
            }
            let is_over: bool = now_us >= self.moving_us.max(ceiling.since_us) + REST_US
                || now_us >= ceiling.progress_us + STALLED_US;
            // The other members' limits may have been lowered too. A replica that is moving counts twice in `used`.
            let is_hopeless: bool = used > targets + targets / u128::from(HEADROOM_PART);
            // Eviction begins a 32nd of the limit below the ceiling, whereas a store only needs room for its next writes.
            let margin_part: u64 = if view.config.eviction == EvictionPolicy::NoEviction { 128 } else { 32 };
            let has_room: bool = load.bytes.saturating_add(bytes_max / margin_part) <= target_bytes;
            if (is_over && has_room) || (ceiling.bytes > bytes_max && (is_over || is_hopeless)) {
                *ceiling = reached;
            }
        }
    }
}

impl Engine {
    /// Updates the reserve and the ceilings, and tells the lanes how much memory this node's writes may fill.
    pub(super) fn update_ceilings(&mut self) {
        let (cx, ceilings) = (&mut self.node.cx, &mut self.ceilings);
        let (me, table, bytes_max) = (cx.view.me, cx.view.table.clone(), cx.view.config.bytes_max);
        let owners: usize = table.owners().count();
        match cx.view.is_member() {
            true => ceilings.reserve.update(&table, owners),
            false => ceilings.reserve = Reserve { usual_owners: 0, is_spent: true },
        }
        let Reserve { usual_owners, is_spent } = ceilings.reserve;
        let takes_over: bool = !is_spent && owners > usize::from(table.settings.replicas);
        let reserved_part: u64 = if takes_over { owners as u64 } else { u64::MAX };
        if reserved_part != cx.view.reserved_part {
            cx.view.edit().reserved_part = reserved_part;
        }
        let own =
            Load { bytes_max, bytes: cx.peers.load.bytes.max(self.lanes.bytes_used()), ..cx.peers.load };
        let load_of = |node: NodeId| match node == me {
            true => Some(own),
            false => cx.peers.get(node).and_then(Peer::reported_load),
        };
        if cx.peers.leader.and_then(load_of).is_none_or(|load| load.moves_wanted > 0) {
            ceilings.moving_us = cx.view.now.mono_us;
        }
        let loads: Vec<(&Member, Load)> =
            table.live_members().filter_map(|member| Some((member, load_of(member.node)?))).collect();
        ceilings.update(&cx.view, &loads, owners);

        let allowance: u64 = self.ceilings.allowance_of(me) + self.replaced_bytes();
        // An absence never makes the reserve larger.
        let to_rebuild: u64 = match is_spent && bytes_max > 0 && usual_owners > 0 {
            true => self.bytes_to_rebuild().min(bytes_max / usual_owners as u64),
            false => 0,
        };
        let view = &mut self.node.cx.view;
        if (allowance, to_rebuild) != (view.allowance_bytes, view.rebuild_bytes) {
            let view: &mut NodeView = view.edit();
            (view.allowance_bytes, view.rebuild_bytes) = (allowance, to_rebuild);
        }
    }
}
