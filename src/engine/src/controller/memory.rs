//! Derives the planner's weights, limits and sizes from the memory that the members report.
//!
//! **Invariant:** the [`footprints`] of a member's replicas and its [`excess`] add up to the memory that it uses. Whoever compares a
//! plan with a member's limit counts both, because the bookkeeping of a member does not shrink in proportion to its replicas.

use super::capacity::sizes;
use super::placement::{Candidate, Limits};
use super::reserve::{MemoryBounds, Reserve, Share};
use ringdove_core::ids::{Level, NodeId, PartitionId};
use ringdove_core::small_map::SmallMap;
use ringdove_core::table::{Member, Table};
use ringdove_store::EvictionPolicy;
use std::collections::BTreeMap;

/// The weight of the member with the highest memory limit.
const WEIGHT_MAX: u64 = 1_000;
/// The memory that a member uses beyond the sizes of its replicas counts as bookkeeping, up to this fraction of those sizes.
const BOOKKEEPING_PART: u64 = 16;

/// The memory of a member.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct NodeMemory {
    /// The bytes that its entries use.
    pub bytes: u64,
    /// Its limit; 0 is no limit.
    pub bytes_max: u64,
    /// What it does when it is full.
    pub eviction: EvictionPolicy,
}

impl NodeMemory {
    /// The limits for a plan that aims at the share `wanted`, while the share `present` applies. They leave some slack below the
    /// bounds that a learner enforces (`interface/intake.rs`).
    fn limits(&self, wanted: Share, present: Share) -> Limits {
        if self.bytes_max == 0 {
            return Limits::NONE;
        }
        let [wanted, present] =
            [wanted, present].map(|it| MemoryBounds::new(self.bytes_max, self.eviction, it));
        let for_balance: u64 = present.for_balance().min(present.limit - present.slack());
        Limits {
            writable: wanted.kept().min(for_balance),
            for_balance,
            for_needed: present.for_needed() - present.slack().max(present.eviction_margin),
            evicts: self.eviction.evicts_any_key(),
        }
    }
}

/// The memory of the members that have reported it.
pub(super) type Memories = SmallMap<NodeId, NodeMemory>;
/// The size of each partition, as far as its primary has reported it.
pub(super) type Sizes = BTreeMap<PartitionId, u64>;

/// The members that are given partitions, sorted by id. If their weights are equal and all have a memory limit, the limits serve
/// as weights. A member that has not reported its memory is assumed to have the median limit.
pub(super) fn candidates(table: &Table, memories: &Memories) -> Vec<Candidate> {
    let owners: Vec<&Member> = table.owners().collect();
    let mut known: Vec<&NodeMemory> = owners.iter().filter_map(|it| memories.get(&it.node)).collect();
    known.sort_by_key(|memory| memory.bytes_max);
    let [least, median, most] = [0, known.len() / 2, known.len().saturating_sub(1)]
        .map(|at| known.get(at).map_or_else(NodeMemory::default, |it| **it));
    let weighs_limits: bool = (1..most.bytes_max).contains(&least.bytes_max)
        && owners.iter().all(|member| member.weight == owners[0].weight)
        && table.level >= Level::PLACEMENT_BY_BYTES;
    let reserve = Reserve::of(table);
    let wanted: Share = if reserve.is_spent { Share::WHOLE } else { Share::usual(table) };
    let candidate = |member: &&Member| {
        let memory: &NodeMemory = memories.get(&member.node).unwrap_or(&median);
        let weight: u16 = match weighs_limits {
            true => memory.bytes_max.saturating_mul(WEIGHT_MAX).div_ceil(most.bytes_max) as u16,
            false => member.weight,
        };
        Candidate {
            node: member.node,
            weight,
            zone: member.zone.clone(),
            limits: memory.limits(wanted, reserve.share()),
        }
    };
    owners.iter().map(candidate).collect()
}

/// The memory that a replica of each partition takes. The `reported` sizes leave out some bookkeeping, so they are raised by the
/// fraction that every member uses beyond them.
pub(super) fn footprints(table: &Table, memories: &Memories, reported: &Sizes) -> Vec<u64> {
    let sizes = sizes(table, memories, |id| reported.get(&id).copied().or(reported.is_empty().then_some(0)));
    let sums: SmallMap<NodeId, u64> = held_bytes(table, &sizes);
    let parts = sums.iter().filter_map(|(node, &sum)| (memories.get(node)?.bytes << 8).checked_div(sum));
    let parts: u64 = parts.min().unwrap_or(0).clamp(256, 256 + 256 / BOOKKEEPING_PART);
    sizes.iter().map(|size| size * parts / 256).collect()
}

/// Adds up the `sizes` of each member's in-sync replicas.
pub(super) fn held_bytes(table: &Table, sizes: &[u64]) -> SmallMap<NodeId, u64> {
    let mut sums: SmallMap<NodeId, u64> = SmallMap::new();
    for (held, size) in table.partitions.iter().zip(sizes) {
        held.isr.iter().for_each(|&node| *sums.entry(node).or_default() += size);
    }
    sums
}

/// The bookkeeping of a member that uses `bytes`, as far as the footprints of the replicas that it has `held` leave it out.
pub(super) fn excess(bytes: u64, held: u64) -> u64 {
    bytes.saturating_sub(held).min(held / BOOKKEEPING_PART)
}

/// The [`excess`] of each member that has a memory limit.
pub(super) fn excesses(table: &Table, memories: &Memories, reported: &Sizes) -> SmallMap<NodeId, u64> {
    let mut excesses: SmallMap<NodeId, u64> = SmallMap::new();
    for (&node, &held) in held_bytes(table, &footprints(table, memories, reported)).iter() {
        if let Some(memory) = memories.get(&node).filter(|memory| memory.bytes_max > 0) {
            excesses.insert(node, excess(memory.bytes, held).min(memory.bytes_max / BOOKKEEPING_PART));
        }
    }
    excesses
}
