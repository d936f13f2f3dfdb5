//! The shard's part in [transactions](crate::undo_log): pausing, and restoring earlier states of the index.

use super::{NamedEntries, Shard};
use crate::arena::Arena;
use crate::digest::Digest;
use crate::index::{Index, IndexShape};

/// This many discarded entries are freed at once, so that many small indexes don't pile up in the trash.
const FREED_PER_DISCARD: usize = 256;

/// The index and bookkeeping of a shard, detached from it so that a transaction can restore them. The entries stay in
/// the arena.
#[derive(Debug)]
pub(crate) struct TakenOut {
    index: Index,
    digest: Digest,
    named: NamedEntries,
    /// The size in bytes of the entries.
    pub bytes: u64,
}

impl Shard {
    /// Whether a transaction is [paused](crate::Keyspace::pause_transaction). The entries then include changes that
    /// have no records and may be undone, so they must be neither read nor changed; debug builds check this. Expiry,
    /// eviction, defragmentation and the freeing of memory skip a paused shard.
    #[inline]
    pub fn is_paused(&self) -> bool {
        self.is_paused
    }

    #[inline(always)]
    #[track_caller]
    pub(crate) fn assert_not_paused(&self) {
        debug_assert!(!self.is_paused, "the entries of a shard are used while a transaction is paused");
    }

    pub(crate) fn pause(&mut self) {
        self.is_paused = true;
    }

    pub(crate) fn resume(&mut self, arena: &mut Arena) {
        // The arena's flag may have been cleared, because the paused shard reported that it had nothing to free.
        if std::mem::take(&mut self.is_paused) && self.lazy_free_keys.is_some() {
            arena.set_needs_lazy_free(true);
        }
    }

    /// The layout and capacity of the index, and of the segment that covers this key hash.
    pub(crate) fn shape(&self, hash: u64) -> IndexShape {
        self.index.shape((hash >> 32) as u32)
    }

    /// Restores an earlier shape of the index, which must hold the same entries as it did then.
    pub(crate) fn restore_shape(&mut self, arena: &mut Arena, hash: u64, shape: IndexShape) {
        self.index.restore((hash >> 32) as u32, shape);
        self.note_index(arena);
    }

    /// Takes the entries of all maps out of the index. `out_bytes` is the size of the entries that are already taken
    /// out.
    pub(crate) fn take_all(&mut self, out_bytes: u64) -> TakenOut {
        TakenOut {
            index: std::mem::take(&mut self.index),
            digest: std::mem::take(&mut self.digest),
            named: std::mem::take(&mut self.named),
            bytes: self.entry_bytes - self.trash_bytes() - out_bytes,
        }
    }

    /// Puts back the entries that [`take_all`](Shard::take_all) took out. The shard must be empty.
    pub(crate) fn put_all_back(&mut self, arena: &mut Arena, taken: TakenOut) {
        debug_assert_eq!(self.index.len(), 0);
        (self.index, self.digest, self.named) = (taken.index, taken.digest, taken.named);
        self.note_index(arena);
    }

    /// Discards the entries that [`take_all`](Shard::take_all) took out; their memory is freed in steps.
    pub(crate) fn discard(&mut self, arena: &mut Arena, mut taken: TakenOut) {
        self.add_trash(arena, taken.index.take(), taken.bytes);
        self.empty_trash(arena, FREED_PER_DISCARD);
    }
}
