//! Finds the piece of a place, with few cache misses.
//!
//! Hashes and ordinals are spread evenly, and so are most scores within a group. So the search begins where the place would
//! be if all pieces were alike.

use super::{Elements, GROUP_LEN_MAX, Group, Piece, Sought};
use crate::engine::store::elements::{Order, packed};
use crate::engine::store::entry;
use arrayvec::ArrayVec;
use std::ops::Range;

/// Lookups whose cache misses overlap. The pieces of more would not stay in the fastest cache.
const PREFETCHED_MAX: usize = 16;

/// The index that a head would have among the `len` pieces of a group, if they were spread evenly over these heads.
#[inline]
fn interpolated(head: u64, heads: Range<u64>, len: usize) -> usize {
    // The product has to fit.
    const SHIFT: u32 = GROUP_LEN_MAX.ilog2() + 1;
    let [part, all] = [head, heads.end].map(|head| head.saturating_sub(heads.start) >> SHIFT);
    ((part * len as u64 / all.max(1)) as usize).min(len - 1)
}

/// The index of the last item that is not `above`; 0 if there is none. Looks around `guess`, in steps that double.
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
    fn covering(&self, place: Sought<'_>, guess: usize) -> usize {
        covering(&self.pieces, guess, |piece| piece.from.is_above(place))
    }
}

impl Elements {
    /// The index of the group that covers a place, and a guess at the index of the piece.
    #[inline(always)]
    fn approach(&self, place: Sought<'_>) -> Option<(usize, usize)> {
        let groups = &self.groups[..];
        let is_above = |group: &Group| group.from.is_above(place);
        let at = match groups {
            [] => return None,
            _ if self.order != Order::Name => self.hashed_group(place),
            // Lists are used at their ends.
            [_, second, ..] if is_above(second) => return Some((0, 0)),
            [.., last] if !is_above(last) => return Some((groups.len() - 1, last.pieces.len() - 1)),
            _ => groups.partition_point(|group| !is_above(group)).saturating_sub(1),
        };
        Some((at, self.guess(at, place)))
    }

    /// The index of the group that covers a place in the order by hash.
    #[inline(always)]
    fn hashed_group(&self, place: Sought<'_>) -> usize {
        let guess = (u128::from(place.head) * self.groups.len() as u128) >> u64::BITS;
        covering(&self.groups, guess as usize, |group| group.from.is_above(place))
    }

    /// A guess at the index of the piece that covers a place, in the group at an index.
    #[inline(always)]
    fn guess(&self, at: usize, place: Sought<'_>) -> usize {
        let end = self.groups.get(at + 1).map_or(u64::MAX, |next| next.from.head());
        interpolated(place.head, self.groups[at].from.head()..end, self.groups[at].pieces.len())
    }

    /// The indexes of the group and the piece that cover a place; `None` if there are no pieces.
    pub(super) fn locate(&self, place: &[u8]) -> Option<(usize, usize)> {
        let place = Sought::new(place);
        let (at, guess) = self.approach(place)?;
        Some((at, self.groups[at].covering(place, guess)))
    }

    /// Prefetches the pieces for elements of these names, so that the cache misses of several lookups overlap.
    pub fn prefetch<'a>(lookups: impl Iterator<Item = (&'a Elements, &'a [u8])>) {
        // The pieces of one group are probably in a cache.
        let far = lookups.filter(|(elements, _)| elements.groups.len() > 1 && elements.order != Order::Name);
        let mut groups = far.map(|(elements, name)| {
            let place = packed::hashed_place(name);
            (elements, elements.hashed_group(Sought::new(&place)), place)
        });
        loop {
            // A guess reads the group's number of pieces. Apart from the search, those misses overlap as well.
            let next: ArrayVec<_, PREFETCHED_MAX> = groups.by_ref().take(PREFETCHED_MAX).collect();
            let guesses = next
                .iter()
                .map(|&(all, at, place)| (&all.groups[at], place, all.guess(at, Sought::new(&place))));
            let next: ArrayVec<_, PREFETCHED_MAX> = guesses.collect();
            let mut read = 0;
            for &(group, _, guess) in &next {
                let near = group.pieces[guess.saturating_sub(2)..].iter().take(6);
                read ^= near.fold(0, |read, piece| read ^ u64::from(piece.count));
            }
            let pieces = next
                .iter()
                .map(|(group, place, guess)| &group.pieces[group.covering(Sought::new(place), *guess)]);
            let pieces: ArrayVec<&Piece, PREFETCHED_MAX> = pieces.collect();
            // One byte of each first: the translation of its address takes longest.
            read ^= pieces.iter().fold(0, |read, piece| read ^ u64::from(*piece.bytes.first().unwrap_or(&0)));
            read ^= pieces.iter().fold(0, |read, piece| read ^ entry::prefetch(&piece.bytes));
            std::hint::black_box(read);
            if !next.is_full() {
                return;
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_guess_leads_to_the_same_item() {
        for len in 0..40usize {
            let bounds: Vec<usize> = (0..len).map(|at| 2 * at + 1).collect();
            for place in 0..2 * len + 2 {
                let expected = bounds.iter().rposition(|&bound| bound <= place).unwrap_or(0);
                for guess in 0..len.max(1) {
                    assert_eq!(
                        covering(&bounds, guess, |&bound| bound > place),
                        expected,
                        "{len} {place} {guess}"
                    );
                }
            }
        }
    }
}
