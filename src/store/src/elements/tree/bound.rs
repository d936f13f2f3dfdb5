//! The lower bounds of leaves. Their first 8 bytes are stored inline, so that most comparisons are of integers.

use crate::elements::SortKey;
use crate::elements::packed::head_of;
use crate::heap::{Compactor, heap_bytes};
use std::ops::Deref;

/// The bits of a head that the name of a page can set. Those names have 4 bytes.
const PAGE_NUMBER_BITS: u64 = 0x00FF_FFFF_0000_0000;

/// The sort key that a search looks for, with its head as an integer.
#[derive(Clone, Copy)]
pub(super) struct SearchKey<'a> {
    pub head: u64,
    sort_key: &'a [u8],
}

impl SearchKey<'_> {
    #[inline]
    pub(super) fn new(sort_key: &[u8]) -> SearchKey<'_> {
        SearchKey { head: head_of(sort_key), sort_key }
    }
}

/// The lowest sort key that an element of a leaf can have. The default is the empty sort key.
#[derive(Debug, Default)]
pub(super) struct Bound {
    head: [u8; 8],
    /// The full sort key, if `head` alone can't represent it. If this is `None`, a head of all zeros means the empty
    /// sort key, and a head with only [`PAGE_NUMBER_BITS`] means its first 4 bytes.
    other: Option<Box<SortKey>>,
}

impl Bound {
    pub(super) fn new(sort_key: &[u8]) -> Bound {
        let bound = Bound { head: head_of(sort_key).to_be_bytes(), other: None };
        if *bound == *sort_key {
            bound
        } else {
            Bound { other: Some(Box::new(SortKey::from(sort_key))), ..bound }
        }
    }

    /// A bound that is above `below` and at most `sort_key`: the shortest prefix of `sort_key` that differs from
    /// `below`, but no shorter than 8 bytes.
    pub(super) fn between(below: &[u8], sort_key: &[u8]) -> Bound {
        let same = below.iter().zip(sort_key).take_while(|(a, b)| a == b).count();
        Bound::new(&sort_key[..sort_key.len().min(size_of::<u64>().max(same + 1))])
    }

    /// The memory of the bound's allocations, in bytes.
    pub(super) fn size(&self) -> u64 {
        let spilled = |key: &SortKey| if key.spilled() { heap_bytes(key.len()) } else { 0 };
        self.other.as_deref().map_or(0, |key| size_of::<SortKey>() as u64 + spilled(key))
    }

    /// Offers the allocations to the compactor.
    pub(super) fn compact(&mut self, heap: &mut Compactor) {
        let Some(key) = &mut self.other else { return };
        heap.offer_box(key);
        let bytes: usize = if key.spilled() { key.len() } else { 0 };
        heap.offer(&mut **key, bytes, |it| it.as_ptr().addr(), |it| SortKey::from(&it[..]));
    }

    #[inline]
    pub(super) fn head(&self) -> u64 {
        u64::from_be_bytes(self.head)
    }

    #[inline]
    pub(super) fn is_above(&self, sought: SearchKey<'_>) -> bool {
        if self.head() == sought.head {
            self.is_above_sort_key(sought.sort_key)
        } else {
            self.head() > sought.head
        }
    }

    #[cold]
    fn is_above_sort_key(&self, sort_key: &[u8]) -> bool {
        **self > *sort_key
    }
}

impl Clone for Bound {
    fn clone(&self) -> Bound {
        // `SortKey::clone` would round the capacity up to a power of two.
        Bound { head: self.head, other: self.other.as_deref().map(|key| Box::new(SortKey::from(&key[..]))) }
    }
}

impl Deref for Bound {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        match &self.other {
            Some(sort_key) => sort_key,
            None if self.head() == 0 => &[],
            None if self.head() & !PAGE_NUMBER_BITS == 0 => &self.head[..4],
            None => &self.head,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    proptest! {
        /// The keys use only a few different bytes, so that their heads are often equal.
        #[test]
        fn bounds_are_compared_as_their_sort_keys(
            sort_keys in vec((0..10usize, vec(0..2u8, 0..4)), 2..8),
        ) {
            let sort_keys: Vec<_> = sort_keys.into_iter().map(|(zeros, end)| [vec![0; zeros], end].concat()).collect();
            for sort_key in &sort_keys {
                let bound = Bound::new(sort_key);
                prop_assert_eq!(&*bound, &sort_key[..]);
                for other in &sort_keys {
                    prop_assert_eq!(bound.is_above(SearchKey::new(other)), sort_key > other);
                }
            }
        }
    }
}
