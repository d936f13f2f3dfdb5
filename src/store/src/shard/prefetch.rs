//! Reads the memory that lookups will need, so that the cache misses of several lookups overlap.

use super::Shard;
use crate::arena::{Arena, PREFETCHED_MAX};
use crate::elements::Elements;
use arrayvec::ArrayVec;

impl Shard {
    /// Prefetches the shard itself, and returns the data read.
    ///
    /// Prefetching for a whole batch first lets the processor overlap the cache misses. Before running the commands,
    /// make three passes over the batch: call this function, read the result of [`slots_of`](Shard::slots_of), and read
    /// the result of [`entry_of`](Shard::entry_of). Pass the sum of all data read to [`std::hint::black_box`], so that
    /// the reads are not optimised away.
    #[inline]
    pub fn prefetch(&self) -> u64 {
        self.digest.value() ^ self.index.prefetch()
    }

    /// The slots of the index that a lookup of this hash reads first; see [`prefetch`](Shard::prefetch).
    #[inline]
    pub fn slots_of(&self, hash: u64) -> &[u64] {
        self.index.slots_of((hash >> 32) as u32)
    }

    /// The bytes of the first entry whose hash has the same prefix, empty if there is none; see
    /// [`prefetch`](Shard::prefetch).
    #[inline]
    pub fn entry_of<'a>(&self, arena: &'a Arena, hash: u64) -> &'a [u8] {
        self.index.first_of((hash >> 32) as u32).map_or(&[], |id| arena.bytes(id))
    }

    /// Prefetches for the next lookups; call it before looking up each `listed[at]`. Every item starts with a key
    /// hash.
    #[inline]
    pub fn prefetch_listed(&self, arena: &Arena, listed: &[[u8; 16]], at: usize) {
        if at.is_multiple_of(PREFETCHED_MAX) {
            let hashes = listed[at..].iter().filter_map(|entry| entry.first_chunk());
            Shard::prefetch_heads(hashes.map(|hash| (arena, self, u64::from_le_bytes(*hash))));
        }
    }

    /// Prefetches the index slots and the entry headers for up to [`PREFETCHED_MAX`] key hashes. Each shard comes with its
    /// arena.
    pub fn prefetch_heads<'s>(keys: impl Iterator<Item = (&'s Arena, &'s Shard, u64)>) {
        let mut found = ArrayVec::<_, PREFETCHED_MAX>::new();
        found.extend(
            keys.take(PREFETCHED_MAX).map(|(arena, shard, hash)| (arena, shard, hash, shard.slots_of(hash))),
        );
        let ends = found.iter().map(|(.., slots)| slots.first().unwrap_or(&0) ^ slots.last().unwrap_or(&0));
        std::hint::black_box(ends.fold(0, |read, ends| read ^ ends));
        Arena::prefetch_heads_in(found.iter().filter_map(|(arena, shard, hash, _)| {
            Some((*arena, shard.index.first_of((hash >> 32) as u32)?))
        }));
    }

    /// The elements of the entry that [`entry_of`](Shard::entry_of) finds, if it is a large collection.
    #[inline]
    pub fn elements_of<'a>(&self, arena: &'a Arena, hash: u64) -> Option<&'a Elements> {
        arena.elements(self.index.first_of((hash >> 32) as u32)?)
    }
}
