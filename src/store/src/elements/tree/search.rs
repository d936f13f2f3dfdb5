//! Finds the leaf that covers a sort key, with few cache misses.
//!
//! Hashes and list ordinals are evenly distributed, and so are most scores within a group of leaves. The search
//! therefore starts at an interpolated guess.

use super::{Elements, GROUP_LEN_MAX, Group, SearchKey};
use crate::elements::Order;
use std::ops::Range;

/// Estimates which of a group's `len` leaves covers `head`, assuming that they divide the range `heads` evenly.
#[inline]
fn interpolated(head: u64, heads: Range<u64>, len: usize) -> usize {
    // Drop enough low bits that the product below can't overflow.
    const SHIFT: u32 = GROUP_LEN_MAX.ilog2() + 1;
    let [part, all] = [head, heads.end].map(|head| head.saturating_sub(heads.start) >> SHIFT);
    ((part * len as u64 / all.max(1)) as usize).min(len - 1)
}

/// The index of the last item for which `is_above` is false; 0 if there is none. Searches exponentially from `guess`.
#[inline(always)]
fn covering<T>(items: &[T], guess: usize, is_above: impl Fn(&T) -> bool) -> usize {
    let (mut low, mut high, mut step) = (guess, guess + 1, 1);
    while low > 0 && is_above(&items[low]) {
        (low, high, step) = (low.saturating_sub(step), low, step * 2);
    }
    if low == guess {
        while high < items.len() && !is_above(&items[high]) {
            (low, high, step) = (high, items.len().min(high + step), step * 2);
        }
    }
    low + items.get(low + 1..high).map_or(0, |between| between.partition_point(|item| !is_above(item)))
}

impl Group {
    #[inline(always)]
    pub(super) fn covering(&self, sort_key: SearchKey<'_>, guess: usize) -> usize {
        covering(&self.leaves, guess, |leaf| leaf.from.is_above(sort_key))
    }
}

impl Elements {
    /// The index of the group that covers a sort key, and a guess at the index of the leaf.
    #[inline(always)]
    pub(super) fn guess_leaf(&self, sort_key: SearchKey<'_>) -> Option<(usize, usize)> {
        let groups = &self.groups[..];
        let is_above = |group: &Group| group.from.is_above(sort_key);
        let at = match groups {
            [] => return None,
            _ if self.order != Order::Name => self.hashed_group(sort_key),
            // Check both ends first, because lists are mostly accessed there.
            [_, second, ..] if is_above(second) => return Some((0, 0)),
            [.., last] if !is_above(last) => return Some((groups.len() - 1, last.leaves.len() - 1)),
            _ => groups.partition_point(|group| !is_above(group)).saturating_sub(1),
        };
        Some((at, self.guess(at, sort_key)))
    }

    /// The index of the group that covers `sort_key`, in a collection that is ordered by hash.
    #[inline(always)]
    fn hashed_group(&self, sort_key: SearchKey<'_>) -> usize {
        let guess = (u128::from(sort_key.head) * self.groups.len() as u128) >> u64::BITS;
        covering(&self.groups, guess as usize, |group| group.from.is_above(sort_key))
    }

    /// Estimates which leaf of group `at` covers `sort_key`.
    #[inline(always)]
    fn guess(&self, at: usize, sort_key: SearchKey<'_>) -> usize {
        let end = self.groups.get(at + 1).map_or(u64::MAX, |next| next.from.head());
        interpolated(sort_key.head, self.groups[at].from.head()..end, self.groups[at].leaves.len())
    }

    /// Whether the leaf at these indexes covers a sort key.
    #[inline(always)]
    pub(super) fn covers(&self, (group_at, at): (usize, usize), sort_key: SearchKey<'_>) -> bool {
        let Some([leaf, later @ ..]) = self.groups.get(group_at).and_then(|group| group.leaves.get(at..))
        else {
            return false;
        };
        let next_group = || self.groups.get(group_at + 1).map(|group| &group.from);
        let end = later.first().map(|next| &next.from).or_else(next_group);
        !leaf.from.is_above(sort_key) && end.is_none_or(|end| end.is_above(sort_key))
    }

    /// The indexes of the group and the leaf that cover a sort key; `None` if there are no leaves.
    #[inline(always)]
    pub(super) fn locate(&self, sort_key: &[u8]) -> Option<(usize, usize)> {
        let (sort_key, expected) = (SearchKey::new(sort_key), self.expected.get());
        if self.covers(expected, sort_key) { Some(expected) } else { self.search(sort_key) }
    }

    #[inline(never)]
    fn search(&self, sort_key: SearchKey<'_>) -> Option<(usize, usize)> {
        let (group_at, guess) = self.guess_leaf(sort_key)?;
        let group = &self.groups[group_at];
        // The ends of a list are probably cached, so they need no prefetching.
        let is_end = (group_at, guess) == (0, 0)
            || (group_at + 1, guess + 1) == (self.groups.len(), group.leaves.len());
        if !is_end {
            group.prefetch_around(guess);
        }
        let at = group.covering(sort_key, guess);
        if !is_end {
            group.leaves[at].prefetch();
        }
        self.expected.set((group_at, at));
        Some((group_at, at))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_guess_leads_to_the_same_item() {
        for len in 0..40usize {
            let bounds: Vec<usize> = (0..len).map(|at| 2 * at + 1).collect();
            for sort_key in 0..2 * len + 2 {
                let expected = bounds.iter().rposition(|&bound| bound <= sort_key).unwrap_or(0);
                for guess in 0..len.max(1) {
                    assert_eq!(
                        covering(&bounds, guess, |&bound| bound > sort_key),
                        expected,
                        "{len} {sort_key} {guess}"
                    );
                }
            }
        }
    }
}
