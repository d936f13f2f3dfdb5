//! Prefetching for the lookups of later commands.
//!
//! A lookup in a large collection has two cache misses: one for the bounds of the leaves, and one for the elements.
//! Each miss first needs an address translation, which is slow in a virtual machine. The CPU stalls on translations but
//! can do several in parallel, so this module requests the translations for a whole batch of lookups together. The rest
//! of a command's leaf is prefetched while the previous command runs.

use super::{Elements, Group, Leaf, SearchKey};
use crate::elements::{Order, packed};
use arrayvec::ArrayVec;
use prefetch_index::prefetch_index;

const CACHE_LINE_BYTES: usize = 64;
/// The most cache lines that are prefetched per leaf. In longer leaves, the processor's own prefetcher reads ahead.
const LINES_MAX: usize = 32;
/// The number of lookups that are prefetched together, so that their cache misses overlap.
pub const HINTS_MAX: usize = 16;
/// In a batch of lookups, each one prefetches the leaf for the lookup this many positions later.
const AHEAD: usize = 2;

/// The indexes of the group and the leaf in which a lookup will probably end. This is only a hint, because the
/// collection may change before the lookup.
#[derive(Clone, Copy, Debug)]
pub struct Hint(usize, usize);

/// The hints for a batch of consecutive lookups in one collection.
pub struct Hints([Option<Hint>; HINTS_MAX + AHEAD]);

impl Elements {
    /// Begins to prefetch for lookups of the first `HINTS_MAX` of these names.
    #[inline]
    pub fn hints<'a>(&'a self, names: impl Iterator<Item = &'a [u8]>) -> Hints {
        let mut hints = [None; HINTS_MAX + AHEAD];
        Elements::find_hints(names.zip(&mut hints[..HINTS_MAX]).map(|(name, hint)| (self, name, hint)));
        hints[..AHEAD].iter().flatten().for_each(|&hint| self.prefetch(hint));
        Hints(hints)
    }

    /// Applies the hint for lookup number `at`, and prefetches for a later lookup. Call it just before lookup `at`.
    #[inline]
    pub fn follow(&self, Hints(hints): &Hints, at: usize) {
        if let Some(&[Some(hint), .., later]) = hints.get(at..=at + AHEAD) {
            self.expect(hint);
            later.into_iter().for_each(|later| self.prefetch(later));
        }
    }

    /// Finds the leaf for each name, and prefetches the leaf's first and last bytes. A lookup gets no hint if its leaf
    /// is probably cached already.
    pub fn find_hints<'a, 'h>(lookups: impl Iterator<Item = (&'a Elements, &'a [u8], &'h mut Option<Hint>)>) {
        let far = lookups.filter(|(elements, ..)| elements.groups.len() > 1 && elements.order != Order::Name);
        let mut guesses = far.filter_map(|(elements, name, hint)| {
            let sort_key = packed::hashed_sort_key(name);
            let (group_at, guess) = elements.guess_leaf(SearchKey::new(&sort_key))?;
            Some((&elements.groups[group_at], sort_key, hint.insert(Hint(group_at, guess))))
        });
        // Keep each loop that misses the cache short, so that more misses overlap.
        loop {
            let mut next = ArrayVec::<_, HINTS_MAX>::new();
            next.extend(guesses.by_ref().take(HINTS_MAX));
            next.iter().for_each(|(group, _, hint)| prefetch_index(&group.leaves[..], hint.1));
            next.iter().for_each(|(group, _, hint)| group.prefetch_around(hint.1));
            let mut leaves = [&[][..]; HINTS_MAX];
            for ((group, sort_key, hint), bytes) in next.iter_mut().zip(&mut leaves) {
                hint.1 = group.covering(SearchKey::new(sort_key), hint.1);
                *bytes = &group.leaves[hint.1].bytes;
            }
            for bytes in &leaves[..next.len()] {
                prefetch_index(bytes, 0);
                prefetch_index(bytes, bytes.len().saturating_sub(1));
            }
            if !next.is_full() {
                return;
            }
        }
    }

    /// Prefetches all elements of a leaf.
    #[inline]
    pub fn prefetch(&self, Hint(group_at, at): Hint) {
        if let Some(leaf) = self.groups.get(group_at).and_then(|group| group.leaves.get(at)) {
            leaf.prefetch();
        }
    }

    /// Prefetches the whole collection, if changes of `count` scattered elements would touch most of its leaves anyway.
    pub fn prefetch_for(&self, count: usize) {
        let trees = || std::iter::once(self).chain(self.ranking.as_deref());
        if trees().all(|tree| matches!(&tree.groups[..], [only] if only.leaves.len() <= 2 * count)) {
            let leaves = || trees().map(|tree| &tree.groups[0].leaves[..]);
            leaves().for_each(|leaves| (0..leaves.len()).for_each(|at| prefetch_index(leaves, at)));
            leaves().flatten().for_each(Leaf::prefetch);
        }
    }

    /// Makes the next lookup try this leaf first.
    #[inline]
    pub fn expect(&self, Hint(group_at, at): Hint) {
        self.expected.set((group_at, at));
    }
}

impl Group {
    /// Prefetches the lower bounds of the leaves around index `guess`, which a search that starts there usually reads.
    #[inline(always)]
    pub(super) fn prefetch_around(&self, guess: usize) {
        let first = guess.saturating_sub(3);
        (first..first + 8).for_each(|at| prefetch_index(&self.leaves[..], at));
    }
}

impl Leaf {
    /// Prefetches the elements of this leaf.
    #[inline(always)]
    pub(super) fn prefetch(&self) {
        let lines = self.bytes.len().div_ceil(CACHE_LINE_BYTES).min(LINES_MAX);
        (0..=lines).for_each(|line| prefetch_index(&self.bytes[..], line * CACHE_LINE_BYTES));
    }
}
