//! Counts the memory of a tree, and moves that memory for the defragmenter.

use super::{Elements, Group, Leaf};
use crate::defragmentation::Pass;
use crate::heap::{Ledger, reallocated};
use std::sync::Arc;

/// The size of the allocation through which clones share a group's leaves.
pub(super) const SHARED_LEAVES_BYTES: usize = 48;
/// Moving a shared leaf duplicates it, which the memory limit allows for, because every key counts all its leaves. A larger
/// collection keeps sharing, because its clone may be a temporary one that the limit does not count.
const UNSHARED_BYTES_MAX: u64 = 1 << 20;

/// The memory of a tree's leaves.
#[derive(Debug, Default)]
pub(super) struct Tally {
    pub total: u64,
    /// The arena's ledger, during [`Elements::with_ledgers`].
    ledger: Option<Box<Ledger>>,
}

impl Clone for Tally {
    fn clone(&self) -> Tally {
        Tally { total: self.total, ledger: None }
    }
}

impl Tally {
    pub(super) fn add(&mut self, leaf: &Leaf) {
        self.total += leaf.size();
        self.note(0, leaf.bytes.size());
    }

    pub(super) fn remove(&mut self, leaf: &Leaf) {
        self.total -= leaf.size();
        self.note(leaf.bytes.size(), 0);
    }

    /// Applies a change to the elements of a leaf.
    #[inline(always)]
    pub(super) fn change(&mut self, leaf: &mut Leaf, change: impl FnOnce(&mut Leaf)) {
        let before: u64 = leaf.bytes.size();
        change(leaf);
        if leaf.bytes.size() != before {
            self.total = self.total + leaf.bytes.size() - before;
            self.note(before, leaf.bytes.size());
        }
    }

    fn note(&mut self, freed: u64, allocated: u64) {
        if let Some(ledger) = &mut self.ledger {
            ledger.note(freed, -(freed as i64));
            ledger.note(allocated, allocated as i64);
        }
    }
}

/// Makes room for `more` leaves, and keeps the spare capacity as small as [`Leaf::size`] assumes.
pub(super) fn fit(leaves: &mut Vec<Leaf>, more: usize) {
    let len: usize = leaves.len() + more;
    if !(len..=len + len / 4 + 1).contains(&leaves.capacity()) {
        *leaves = reallocated(leaves, len + len / 8);
    }
}

/// The leaf of a collection at which a pass continues. If the collection changes between two steps, the pass may miss some
/// leaves, or visit them twice.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct TreeCursor {
    is_in_ranking: bool,
    group: usize,
    leaf: usize,
}

impl Elements {
    /// Runs `change`, and counts the leaves that it allocates and frees in `ledgers`.
    #[inline(always)]
    pub(crate) fn with_ledgers<R>(
        &mut self,
        ledgers: &mut [Option<Box<Ledger>>; 2],
        change: impl FnOnce(&mut Elements) -> R,
    ) -> R {
        ledgers[0].get_or_insert_default();
        std::mem::swap(&mut self.bytes.ledger, &mut ledgers[0]);
        if let Some(ranking) = &mut self.ranking {
            ledgers[1].get_or_insert_default();
            std::mem::swap(&mut ranking.bytes.ledger, &mut ledgers[1]);
        }
        let result: R = change(self);
        std::mem::swap(&mut self.bytes.ledger, &mut ledgers[0]);
        if let Some(ranking) = &mut self.ranking {
            std::mem::swap(&mut ranking.bytes.ledger, &mut ledgers[1]);
        }
        result
    }

    /// Counts all leaves as allocated (`sign` is 1) or as freed (-1). A sample of the groups stands for a large tree.
    pub(crate) fn note_leaves(&self, ledger: &mut Ledger, sign: i64) {
        const SAMPLES_MAX: usize = 16;
        for alike in self.groups.chunks(self.groups.len().div_ceil(SAMPLES_MAX).max(1)) {
            for size in alike[alike.len() / 2].leaves.iter().map(|leaf| leaf.bytes.size()) {
                ledger.note(size, sign * size as i64 * alike.len() as i64);
            }
        }
        self.ranking.iter().for_each(|ranking| ranking.note_leaves(ledger, sign));
    }

    /// Offers the collection's allocations to the compactor. Returns where to continue if the step ends first.
    pub(crate) fn compact(&mut self, mut at: TreeCursor, pass: &mut Pass) -> Option<TreeCursor> {
        let may_unshare: bool = self.bytes() <= UNSHARED_BYTES_MAX;
        if !at.is_in_ranking {
            if !compact_groups(&mut self.groups, &mut at, may_unshare, pass) {
                return Some(at);
            }
            at = TreeCursor { is_in_ranking: true, ..TreeCursor::default() };
        }
        let ranking: &mut Box<Elements> = self.ranking.as_mut()?;
        pass.heap.offer_box(ranking);
        (!compact_groups(&mut ranking.groups, &mut at, may_unshare, pass)).then_some(at)
    }
}

/// Advances `at` by at least one leaf. Returns whether it has reached the end.
fn compact_groups(groups: &mut Vec<Group>, at: &mut TreeCursor, may_unshare: bool, pass: &mut Pass) -> bool {
    pass.heap.offer_vec(groups);
    while let Some(Group { from, leaves, .. }) = groups.get_mut(at.group) {
        pass.note_moved(size_of_val(&leaves[..]));
        from.compact(&mut pass.heap);
        if may_unshare || Arc::get_mut(leaves).is_some() {
            pass.heap.offer_vec(Arc::make_mut(leaves));
            let copy = |it: &mut Arc<Vec<Leaf>>| Arc::new(std::mem::take(Arc::make_mut(it)));
            pass.heap.offer(leaves, SHARED_LEAVES_BYTES, |it| Arc::as_ptr(it).addr(), copy);
            for leaf in Arc::make_mut(leaves).iter_mut().skip(at.leaf) {
                leaf.from.compact(&mut pass.heap);
                if pass.admits(leaf.bytes.size() as usize) {
                    leaf.bytes.compact(may_unshare, &mut pass.heap);
                }
                pass.note_visited(leaf.size());
                at.leaf += 1;
                if !pass.has_time() {
                    return false;
                }
            }
        } else {
            leaves.iter().for_each(|leaf| pass.note_visited(leaf.size()));
        }
        (at.group, at.leaf) = (at.group + 1, 0);
        if !pass.has_time() {
            break;
        }
    }
    at.group >= groups.len()
}
