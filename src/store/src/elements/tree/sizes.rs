//! Leaves and groups are split and merged as they grow and shrink.

use super::{Bound, Elements, Expiries, GROUP_LEN_MAX, Group, Leaf, OVERHEAD_BYTES, Tally, fit};
use crate::elements::{LEAF_BYTES_MAX, Order};
use std::sync::Arc;

/// A leaf that gets smaller than this is merged with a neighbour.
pub(super) const LEAF_BYTES_MIN: usize = LEAF_BYTES_MAX / 4;
const GROUP_LEN_MIN: usize = GROUP_LEN_MAX / 8;

/// Whether a leaf of a list or a stream may exceed `leaf_bytes_max`, because it has only a few large elements. An element
/// of about 1 KiB would otherwise have a leaf to itself, and waste a quarter of the allocation.
pub(super) fn is_few_large(count: u32, bytes: usize, leaf_bytes_max: usize) -> bool {
    const COUNT_MAX: u32 = 4;
    leaf_bytes_max > LEAF_BYTES_MAX && count <= COUNT_MAX && bytes <= 2 * leaf_bytes_max + OVERHEAD_BYTES
}

/// Splits a leaf, and splits its parts again until none is [overfull](Leaf::is_overfull).
fn split_leaf(leaves: &mut Vec<Leaf>, at: usize, order: Order, bytes: &mut Tally) {
    let leaf: &mut Leaf = &mut leaves[at];
    bytes.remove(leaf);
    let upper: Option<Leaf> = leaf.split(order);
    bytes.add(leaf);
    let Some(upper) = upper else { return };
    bytes.add(&upper);
    fit(leaves, 1);
    leaves.insert(at + 1, upper);
    for part in [at + 1, at] {
        if leaves[part].is_overfull() {
            split_leaf(leaves, part, order, bytes);
        }
    }
}

impl Elements {
    /// Splits or merges the leaf at a position, if a change has made it too large or too small.
    pub(super) fn rebalance(&mut self, group_at: usize, at: usize, has_shrunk: bool) {
        let leaves = Arc::make_mut(&mut self.groups[group_at].leaves);
        let leaf = &mut leaves[at];
        if leaf.bytes.len() > self.leaf_bytes_max
            && leaf.count > 1
            && !is_few_large(leaf.count, leaf.bytes.len(), self.leaf_bytes_max)
        {
            split_leaf(leaves, at, self.order, &mut self.bytes);
            if leaves.len() > GROUP_LEN_MAX {
                self.split_group(group_at, GROUP_LEN_MAX / 2);
            }
        } else if has_shrunk && leaf.bytes.len() < LEAF_BYTES_MIN {
            let is_empty = leaf.bytes.is_empty();
            let merged = if at + 1 < leaves.len() { at } else { at.saturating_sub(1) };
            if is_empty && leaves.len() > 1 {
                let mut empty = leaves.remove(at);
                if at == 0 {
                    std::mem::swap(&mut leaves[0].from, &mut empty.from);
                }
                self.bytes.remove(&empty);
            } else if let [lower, upper, ..] = &leaves[merged..]
                && lower.bytes.len() + upper.bytes.len() <= LEAF_BYTES_MAX - LEAF_BYTES_MIN
            {
                let whole = Leaf::new(lower.from.clone(), &[&lower.bytes, &upper.bytes]);
                self.bytes.add(&whole);
                self.bytes.remove(lower);
                self.bytes.remove(upper);
                leaves[merged] = whole;
                leaves.remove(merged + 1);
            }
            fit(leaves, 0);
            if leaves.len() < GROUP_LEN_MIN {
                self.merge_group(group_at);
            }
        }
    }

    /// Moves the leaves of group `at`, starting at index `leaves_at`, into a new group.
    pub(super) fn split_group(&mut self, at: usize, leaves_at: usize) {
        let lower = &mut self.groups[at];
        let leaves = Arc::make_mut(&mut lower.leaves);
        let upper = leaves.split_off(leaves_at);
        // Hash only the smaller part, and derive the other digest by subtraction.
        let digest = match upper.len() <= leaves.len() {
            true => self.index.digest_of(&upper),
            false => lower.digest.wrapping_sub(self.index.digest_of(leaves)),
        };
        let upper = Group::of(upper, digest);
        fit(leaves, 0);
        lower.count -= upper.count;
        lower.digest = lower.digest.wrapping_sub(upper.digest);
        lower.expiries = Expiries::of(leaves);
        self.groups.insert(at + 1, upper);
    }

    /// Merges a small group with a neighbour, if both fit into one group. An empty group is removed regardless of the
    /// size of its neighbours.
    pub(super) fn merge_group(&mut self, at: usize) {
        if self.groups.len() > 1 && self.groups[at].count == 0 {
            self.groups.remove(at).leaves.iter().for_each(|leaf| self.bytes.remove(leaf));
            return self.lower_first_bound();
        }
        let at = if at + 1 < self.groups.len() { at } else { at.saturating_sub(1) };
        if let [lower, upper, ..] = &mut self.groups[at..]
            && lower.leaves.len() + upper.leaves.len() <= GROUP_LEN_MAX / 2
        {
            let leaves = Arc::make_mut(&mut lower.leaves);
            fit(leaves, upper.leaves.len());
            leaves.extend(upper.leaves.iter().cloned());
            lower.count += upper.count;
            lower.digest = lower.digest.wrapping_add(upper.digest);
            lower.expiries = lower.expiries.and(upper.expiries);
            self.groups.remove(at + 1);
        }
    }

    /// Gives the first leaf the lowest bound, after the groups before it were removed.
    pub(super) fn lower_first_bound(&mut self) {
        if let Some(group) = self.groups.first_mut().filter(|group| !group.from.is_empty()) {
            group.from = Bound::default();
            self.bytes.total -= std::mem::take(&mut Arc::make_mut(&mut group.leaves)[0].from).size();
        }
    }
}
