//! The data that the store keeps on the heap: large entries, the trees of collections, and indexes.
//!
//! The allocator is not asked about its state, because an embedding program brings its own. The store only assumes what
//! mimalloc and similar allocators do: a *page* holds allocations of one size class, the allocator fills one page before it
//! turns to the next, and it reuses *holes* (freed allocations) before it takes a new page. With any other allocator, the
//! data stays correct, but moving it may release less memory.

use std::collections::BTreeMap;

/// The allocator's smallest page. Larger pages are multiples of it.
const PAGE_BYTES: usize = 64 << 10;
/// Allocations beyond this size lie in pages of [`MEDIUM_PAGE_BYTES`].
const SMALL_BYTES_MAX: usize = 10 << 10;
const MEDIUM_PAGE_BYTES: usize = 512 << 10;
/// A larger allocation has a page to itself. It keeps no other memory resident, and so never has to move.
const SHARING_BYTES_MAX: usize = 80 << 10;
const CLASS_COUNT: usize = 96;
/// Stands for the allocations that are not counted by size: indexes, and the inner nodes of trees.
const STRUCTURE_CLASS: usize = 0;

/// The number of bytes that the allocator uses for an allocation. It has 4 size classes per doubling, as most
/// allocators do.
#[inline]
pub(crate) const fn heap_bytes(bytes: usize) -> u64 {
    let step: usize = match bytes {
        0..=8 => 8,
        9..=SHARING_BYTES_MAX => 1 << ((bytes - 1).ilog2() - 2),
        _ => PAGE_BYTES,
    };
    ((bytes + step - 1) & !(step - 1)) as u64
}

#[inline]
fn class_of(bytes: u64) -> usize {
    let last: u64 = bytes.max(8) - 1;
    let doubling: u32 = last.ilog2();
    (doubling as usize * 4 + (last >> (doubling - 2)) as usize % 4).min(CLASS_COUNT - 1)
}

/// For each size class, the bytes that were allocated minus those that were freed.
#[derive(Debug)]
pub(crate) struct Ledger([i64; CLASS_COUNT]);

impl Default for Ledger {
    fn default() -> Ledger {
        Ledger([0; CLASS_COUNT])
    }
}

impl Ledger {
    /// Counts `bytes` more in allocations of `size`. Freed bytes are negative.
    #[inline]
    pub(crate) fn note(&mut self, size: u64, bytes: i64) {
        self.0[class_of(size)] += bytes;
    }

    /// Adds the counts of other ledgers. `total` is the change of all allocations, including those that these ledgers lack.
    pub(crate) fn merge(&mut self, others: impl Iterator<Item = Box<Ledger>>, total: i64) {
        self.0[STRUCTURE_CLASS] += total;
        for other in others {
            self.0.iter_mut().zip(other.0).for_each(|(own, other)| *own += other);
            self.0[STRUCTURE_CLASS] -= other.0.iter().sum::<i64>();
        }
    }
}

/// A set of size classes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Classes(u128);

impl Classes {
    pub(crate) const ALL: Classes = Classes(u128::MAX);
}

/// For each size class, the freed bytes that no allocation has reused. This overestimates the holes if whole pages have
/// become free.
#[derive(Debug, Default)]
pub(crate) struct Holes {
    classes: Ledger,
    bytes: u64,
}

impl Holes {
    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Applies recent allocations and frees. Returns the allocated bytes that have found no hole.
    pub(crate) fn apply(&mut self, ledger: &Ledger) -> u64 {
        let mut grown: i64 = 0;
        for (holes, allocated) in self.classes.0.iter_mut().zip(ledger.0) {
            grown += (allocated - *holes).max(0);
            *holes = (*holes - allocated).max(0);
        }
        self.bytes = self.classes.0.iter().sum::<i64>() as u64;
        grown as u64
    }

    /// Forgets the holes of all classes that have a noticeable share of them. Returns the classes whose allocations have to
    /// move for these holes to disappear.
    pub(crate) fn take(&mut self) -> Classes {
        let (bytes_min, mut taken) = ((self.bytes / 256) as i64, Classes::default());
        for (class, holes) in self.classes.0.iter_mut().enumerate().filter(|(_, holes)| **holes > bytes_min) {
            self.bytes -= std::mem::take(holes) as u64;
            taken.0 |= u128::from(class <= class_of(SHARING_BYTES_MAX as u64)) << class;
        }
        taken
    }
}

/// Compacts the heap by allocating data anew. A page that has received a copy is being filled by the allocator, so the
/// other allocations in that page stay. Once all data has been offered, every page is therefore either full or free.
///
/// Addresses differ between runs, so no caller learns whether an allocation has moved.
#[derive(Debug, Default)]
pub(crate) struct Compactor {
    classes: Classes,
    /// A sparse bitmap of the pages that have received a copy.
    filled: BTreeMap<usize, u128>,
}

impl Compactor {
    /// Starts again with further classes.
    pub(crate) fn restart(&mut self, classes: Classes) {
        self.classes.0 |= classes.0;
        self.filled.clear();
    }

    /// Whether anything is to be moved.
    pub(crate) fn is_active(&self) -> bool {
        self.classes != Classes::default()
    }

    /// Whether values and leaves of this size have enough holes between them to be offered.
    pub(crate) fn wants(&self, bytes: usize) -> bool {
        bytes <= SHARING_BYTES_MAX && self.classes.0 >> class_of(bytes as u64) & 1 == 1
    }

    /// Replaces `owner` with its `copy`, unless its allocation of `bytes` should stay at its `address`.
    pub(crate) fn offer<T>(
        &mut self,
        owner: &mut T,
        bytes: usize,
        address: impl Fn(&T) -> usize,
        copy: impl FnOnce(&mut T) -> T,
    ) {
        let page_bytes: usize = if bytes <= SMALL_BYTES_MAX { PAGE_BYTES } else { MEDIUM_PAGE_BYTES };
        let bit_of = |owner: &T| {
            let page: usize = (address(owner) & !(page_bytes - 1)) / PAGE_BYTES;
            (page / 128, 1u128 << (page % 128))
        };
        let (word, bit) = bit_of(owner);
        if (1..=SHARING_BYTES_MAX).contains(&bytes)
            && self.filled.get(&word).is_none_or(|bits| bits & bit == 0)
        {
            *owner = copy(owner);
            let (word, bit) = bit_of(owner);
            *self.filled.entry(word).or_default() |= bit;
        }
    }

    /// Offers a vector, which keeps its capacity.
    pub(crate) fn offer_vec<T>(&mut self, items: &mut Vec<T>) {
        let capacity: usize = items.capacity();
        self.offer(items, capacity * size_of::<T>(), |it| it.as_ptr().addr(), |it| reallocated(it, capacity));
    }

    pub(crate) fn offer_box<T: Default>(&mut self, boxed: &mut Box<T>) {
        self.offer(
            boxed,
            size_of::<T>(),
            |it| (&raw const **it).addr(),
            |it| Box::new(std::mem::take(&mut **it)),
        );
    }
}

/// Moves the items into a new allocation. `Vec::shrink_to` would allow the allocator to keep the old one.
pub(crate) fn reallocated<T>(items: &mut Vec<T>, capacity: usize) -> Vec<T> {
    let mut moved: Vec<T> = Vec::with_capacity(capacity);
    moved.append(items);
    moved
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;
    use std::collections::BTreeSet;

    #[test]
    fn sizes_share_a_class_if_they_take_the_same_memory() {
        for bytes in 8..=SHARING_BYTES_MAX {
            let is_same: bool = class_of(bytes as u64) == class_of(bytes as u64 + 1);
            assert_eq!(is_same, heap_bytes(bytes) == heap_bytes(bytes + 1), "{bytes}");
        }
    }

    proptest! {
        /// The model allocator has 8 slots in a page, and continues with an arbitrary page when one is full.
        #[test]
        fn one_pass_leaves_all_pages_but_one_full(slots in vec(0..400usize, 1..900), choice in any::<usize>()) {
            const BYTES: usize = PAGE_BYTES / 8;
            let mut free: BTreeSet<usize> = (0..408).collect();
            let mut live: Vec<usize> = slots.into_iter().filter(|slot| free.remove(slot)).collect();
            let (mut compactor, mut page) = (Compactor::default(), 50);
            for slot in &mut live {
                compactor.offer(slot, BYTES, |slot| slot * BYTES, |old| {
                    let mut candidates = free.range(page * 8..page * 8 + 8).chain(free.iter().skip(choice % free.len()));
                    let new: usize = *candidates.next().expect("a free slot");
                    page = new / 8;
                    free.remove(&new);
                    free.insert(*old);
                    new
                });
            }
            let pages: BTreeSet<usize> = live.iter().map(|slot| slot / 8).collect();
            prop_assert_eq!(pages.len(), live.len().div_ceil(8));
        }
    }
}
