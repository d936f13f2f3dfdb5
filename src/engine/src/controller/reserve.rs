//! The reserve for a lost node, and the bounds on a member's memory that follow from it. The planner, the capacity checks, the
//! learners and the writes all take their bounds from here.
//!
//! The reserve is a function of the partition table. It is *spent* while the table has fewer owners (members that are given
//! partitions) than its [`ReserveBasis`]. A cluster that has shrunk or grown may lack the room for its whole reserve, and the basis
//! then names the larger share that writes may fill.
//!
//! **Invariant:** that share rises only when the replicas of a missing member have been rebuilt, or when a member with less memory
//! has taken its place. A return or a join lowers it as far as it relieves the members, and no further. Restarts therefore cannot
//! wear the reserve down one after another, and a restart takes no room from a cluster that lacked its whole reserve before.
//!
//! `usage.rs` estimates what a member would use under a plan, and `shortfalls.rs` finds the losses that the reserve
//! does not cover. On each node, `interface/ceiling.rs` applies the bounds to writes, and `interface/intake.rs`
//! applies them to new replicas.

use super::memory::Memories;
use super::message::{Forecast, MemberForecast};
use super::placement::Limits;
use ringdove_core::table::{Member, MemberStatus, OwnerLimits, ReserveBasis, Table};
use ringdove_store::EvictionPolicy;
use std::cmp::Ordering;

/// A recorded share falls by at least this many thousandths at a time, because each step changes the table.
const STEP_PERMILLE: u64 = 16;
/// A store that refuses writes anyway gets its former share back if it exceeds that share by at most this many thousandths.
const OVERSHOOT_PERMILLE: u64 = 64;

/// The part of each memory limit that writes may fill.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Share {
    pub parts: u64,
    pub of: u64,
}

impl Share {
    pub const WHOLE: Share = Share { parts: 1, of: 1 };

    /// The share that leaves room for the replicas of one of `owners`. If they all hold every partition, nothing is ever rebuilt.
    fn among(owners: usize, table: &Table) -> Share {
        match owners > usize::from(table.settings.replicas.max(1)) {
            true => Share { parts: owners as u64 - 1, of: owners as u64 },
            false => Share::WHOLE,
        }
    }

    /// The share with which the present owners keep their whole reserve.
    pub fn usual(table: &Table) -> Share {
        Share::among(table.owners().count(), table)
    }

    fn permille(self) -> u64 {
        1_000 * self.parts / self.of
    }
}

/// The state of the reserve under one table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Reserve {
    /// What writes may fill while no member is away.
    pub resting: Share,
    pub is_spent: bool,
}

/// The members that are down, leaving or in quarantine, and that no other process has replaced.
fn away(table: &Table) -> impl Iterator<Item = &Member> {
    table.members.values().filter(|it| {
        it.weight > 0
            && !table.is_owner(it.node)
            && !table.has_successor(it.node)
            && table.owners().all(|owner| owner.quic != it.quic)
    })
}

impl Reserve {
    pub const NONE: Reserve = Reserve { resting: Share::WHOLE, is_spent: false };

    pub fn of(table: &Table) -> Reserve {
        let owners: usize = table.owners().count();
        let expected: usize = match table.reserve.owners {
            0 => owners + away(table).count(),
            recorded => recorded.into(),
        };
        let usual: Share = match Share::among(expected, table) {
            // Members that had no reserve may be full, so a join brings none before `next_basis` has judged their usage.
            Share::WHOLE => Share::WHOLE,
            _ => Share::among(expected.max(owners), table),
        };
        let recorded = Share { parts: table.reserve.writable_permille.min(1_000).into(), of: 1_000 };
        Reserve {
            resting: if recorded.parts > usual.permille() { recorded } else { usual },
            is_spent: owners < expected
                || (owners == expected && recorded.parts == recorded.of && away(table).count() > 0),
        }
    }

    /// Whether the reserve is spent, and the replicas of the missing members are not complete on the others yet.
    pub fn is_rebuilding(self, table: &Table) -> bool {
        self.is_spent
            && (table.members.values().any(|it| it.status == MemberStatus::Leaving)
                || table.is_short_of_replicas())
    }

    /// What the replicas of a member may fill at present.
    pub fn share(self) -> Share {
        if self.is_spent { Share::WHOLE } else { self.resting }
    }
}

/// The bounds on the memory of one member, in bytes.
#[derive(Clone, Copy, Debug)]
pub(crate) struct MemoryBounds {
    /// The member's limit, or a number that no usage reaches.
    pub limit: u64,
    /// The limit less the reserve. A cache needs no reserve, because it can evict any key.
    pub writable: u64,
    /// Eviction begins this far below the usage at which writes are refused.
    pub eviction_margin: u64,
}

impl MemoryBounds {
    pub fn new(bytes_max: u64, eviction: EvictionPolicy, share: Share) -> MemoryBounds {
        let unlimited: u64 = Limits::NONE.writable;
        let limit: u64 = if bytes_max == 0 { unlimited } else { bytes_max.min(unlimited) };
        let reserved_parts: u64 = if eviction.evicts_any_key() { 0 } else { share.of - share.parts };
        MemoryBounds {
            limit,
            writable: limit - limit * reserved_parts / share.of,
            eviction_margin: if eviction == EvictionPolicy::NoEviction { 0 } else { limit / 32 },
        }
    }

    /// The most that the member holds without refusing writes or evicting.
    pub fn kept(self) -> u64 {
        self.writable.saturating_sub(self.eviction_margin)
    }

    /// The bounds once missing replicas have spent the member's reserve.
    pub fn spent(self) -> MemoryBounds {
        MemoryBounds { writable: self.limit, ..self }
    }

    /// The most that the member may hold during a move for balance.
    pub fn for_balance(self) -> u64 {
        if self.eviction_margin == 0 { self.limit } else { self.kept() }
    }

    /// The most that it may hold with a replica that is needed. The excess allows for partitions that do not fit exactly.
    pub fn for_needed(self) -> u64 {
        self.limit + self.limit / 32
    }

    /// The most that a member with `used` bytes may hold with the second copy of a partition for which no node has had room. The
    /// free memory may be spread over the members in pieces that are all smaller than that partition.
    pub fn for_last_resort(self, used: u64) -> u64 {
        if used <= self.limit + self.slack() { self.utmost() } else { self.for_needed() }
    }

    /// The most that a member which does not evict ever holds.
    pub fn utmost(self) -> u64 {
        self.for_needed() + self.slack()
    }

    /// The room that the next writes need, and by which reported sizes may be wrong.
    pub fn slack(self) -> u64 {
        self.limit / 64
    }

    /// The room that a member without its whole reserve has for new data.
    pub fn headroom(self) -> u64 {
        self.limit / 16
    }
}

/// The limits of the present owners, unless one of them has not reported its memory.
fn limits_of_owners(table: &Table, memories: &Memories) -> Option<OwnerLimits> {
    table.owners().try_fold(OwnerLimits::default(), |sum, owner| {
        let bytes: u64 = Some(memories.get(&owner.node)?.bytes_max).filter(|&it| it > 0).unwrap_or(u64::MAX);
        Some(OwnerLimits { digest: sum.digest ^ owner.node.0, bytes: sum.bytes.saturating_add(bytes) })
    })
}

/// The basis that `table` should record, once all owners have reported their memory. `forecast` describes the present plan.
pub(super) fn next_basis(
    table: &Table,
    memories: &Memories,
    eviction: EvictionPolicy,
    forecast: &dyn Fn() -> Forecast,
) -> Option<ReserveBasis> {
    let (basis, limits) = (table.reserve, limits_of_owners(table, memories)?);
    let (owners, is_spent) = (table.owners().count() as u16, Reserve::of(table).is_spent);
    // A lower limit on a running member takes effect as it is, but a smaller replacement has to hold its predecessor's replicas.
    let has_less_memory: bool = !is_spent
        && limits.digest != basis.limits.digest
        && limits.bytes < basis.limits.bytes - basis.limits.bytes / 64;
    let Some(writable_permille) = next_share(table, eviction, has_less_memory, forecast) else {
        return (!is_spent && limits != basis.limits).then_some(ReserveBasis { limits, ..basis });
    };
    let former_permille: u16 = match owners.cmp(&basis.owners) {
        Ordering::Less => basis.writable_permille,
        Ordering::Equal => basis.former_permille,
        Ordering::Greater => 0,
    };
    Some(ReserveBasis { owners, writable_permille, former_permille, limits })
}

/// The `writable_permille` that `table` should record for its present owners, if a record is due. A cluster that `has_less_memory`
/// than before a member went away is judged as if that member's replicas had been rebuilt first.
fn next_share(
    table: &Table,
    eviction: EvictionPolicy,
    has_less_memory: bool,
    forecast: &dyn Fn() -> Forecast,
) -> Option<u16> {
    let (basis, reserve, owners) = (table.reserve, Reserve::of(table), table.owners().count() as u16);
    let has_grown: bool = owners > basis.owners || has_less_memory;
    if reserve.is_spent && away(table).count() > 0 {
        return (!reserve.is_rebuilding(table)).then_some(1_000);
    }
    let is_usual: bool = owners == basis.owners && basis.writable_permille == 0;
    if !has_grown && (is_usual || table.is_short_of_replicas()) {
        return None;
    }
    let Forecast { mut members, .. } = forecast();
    members.retain(|it| table.is_owner(it.node));
    let bounds_of = |member: &MemberForecast| MemoryBounds::new(member.bytes_max, eviction, Share::WHOLE);
    let fullest = |bytes: &dyn Fn(&MemberForecast, MemoryBounds) -> u64| -> u64 {
        let permille = |member: &MemberForecast| {
            let bounds: MemoryBounds = bounds_of(member);
            (bytes(member, bounds).min(bounds.limit) * 1_000).div_ceil(bounds.limit)
        };
        members.iter().map(permille).fold(1, u64::max)
    };
    // A join counts at once, because writes would otherwise fill the memory that its moves free.
    let held = |it: &MemberForecast| if has_grown { it.bytes_after } else { it.bytes_after.max(it.bytes) };
    let needed: u64 = fullest(&|it, bounds| held(it) + bounds.eviction_margin + bounds.slack() / 2);
    let before: u64 = if has_less_memory { Share::WHOLE } else { reserve.share() }.permille();
    // The data as a whole may grow by the headroom, because the planner evens the members out.
    let (mut bytes, mut limits): (u128, u128) = (0, 1);
    for member in members.iter().filter(|it| it.bytes_max > 0) {
        bytes += u128::from(held(member)) + u128::from(bounds_of(member).headroom());
        limits += u128::from(member.bytes_max);
    }
    let sufficient: u64 = fullest(&|it, bounds| held(it) + bounds.eviction_margin + bounds.slack());
    let mut permille: u64 = before.min(sufficient.max((bytes.min(limits) * 1_000 / limits) as u64));
    let usual: u64 = Share::usual(table).permille();
    let former: u16 = if owners > basis.owners { basis.former_permille } else { basis.writable_permille };
    let former: u64 = usual.max(former.into());
    // A cluster that stays far from its former share keeps the headroom, because its next plans may be less even than this one.
    if has_grown && needed <= former + OVERSHOOT_PERMILLE {
        let present: u64 = fullest(&|it, bounds| it.bytes + bounds.eviction_margin).min(before);
        let refuses_writes: bool = eviction == EvictionPolicy::NoEviction
            && fullest(&|it, bounds| it.bytes + bounds.slack() / 4) >= before;
        let relieved: u64 = if refuses_writes { 0 } else { before * needed / present };
        permille = permille.min(relieved.max(former));
    }
    if needed.min(permille) <= usual {
        return Some(0);
    }
    (has_grown || owners != basis.owners || permille + STEP_PERMILLE <= before).then_some(permille as u16)
}
