//! Prefetching for the lookups of later commands.
//!
//! A lookup in a large collection misses the caches twice: for the bounds of the pieces, and for the elements. Each miss
//! first needs its address translated, which in a virtual machine takes as long again. So a lookup is prepared in stages,
//! one before each earlier command, and memory is read while those commands run.

use super::{Elements, Group, Piece, Sought};
use crate::engine::ids::PartitionId;
use crate::engine::store::elements::{Order, packed};
use prefetch_index::prefetch_index;

const CACHE_LINE_BYTES: usize = 64;
/// For longer pieces the processor's own prefetcher reads ahead.
const LINES_MAX: usize = 32;

/// A stage of prefetching a lookup.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Stage {
    /// The bound of the piece at which the search begins.
    Guess,
    /// The bounds around it.
    Bounds,
    /// The first and the last byte of the piece that covers the element.
    Ends,
    /// All its bytes.
    Bytes,
    /// The lookup is next: it need not search for the piece again.
    Next,
}

impl Stage {
    /// All stages, in their order.
    pub const ALL: [Stage; 5] = [Stage::Guess, Stage::Bounds, Stage::Ends, Stage::Bytes, Stage::Next];
}

/// The lookup of an element by a later command.
#[derive(Clone, Copy, Debug)]
pub struct Lookup<'a> {
    /// The partition and the hash of the collection's key.
    pub key: (PartitionId, u64),
    /// The name of the element.
    pub name: &'a [u8],
    /// How far it has been prefetched.
    pub progress: Progress,
}

/// The results of a lookup's stages so far. They may be outdated, as the collection changes between two stages.
#[derive(Clone, Copy, Debug, Default)]
pub struct Progress {
    place: [u8; 8],
    group_at: usize,
    at: usize,
}

impl Elements {
    /// Runs a stage for the element of this name. `None` if further ones are of no use.
    #[inline(always)]
    pub fn prefetch(&self, stage: Stage, name: &[u8], progress: &mut Progress) -> Option<()> {
        let Progress { place, group_at, at } = progress;
        match stage {
            // The pieces of one group are probably in a cache.
            Stage::Guess if self.groups.len() < 2 || self.order == Order::Name => return None,
            Stage::Guess => {
                *place = packed::hashed_place(name);
                (*group_at, *at) = self.approach(Sought::new(place))?;
                prefetch_index(&self.groups[*group_at].pieces[..], *at);
            }
            Stage::Bounds => self.groups.get(*group_at)?.prefetch_around(*at),
            Stage::Ends => {
                let group = self.groups.get(*group_at).filter(|group| *at < group.pieces.len())?;
                *at = group.covering(Sought::new(place), *at);
                let bytes = &group.pieces[*at].bytes[..];
                prefetch_index(bytes, 0);
                prefetch_index(bytes, bytes.len().saturating_sub(1));
            }
            Stage::Bytes => self.groups.get(*group_at)?.pieces.get(*at)?.prefetch(),
            Stage::Next => self.expected.set((*group_at, *at)),
        }
        Some(())
    }
}

impl Group {
    /// Prefetches the bounds that a search from this guess usually reads.
    #[inline(always)]
    pub(super) fn prefetch_around(&self, guess: usize) {
        let first = guess.saturating_sub(3);
        (first..first + 8).for_each(|at| prefetch_index(&self.pieces[..], at));
    }
}

impl Piece {
    /// Prefetches its elements.
    #[inline(always)]
    pub(super) fn prefetch(&self) {
        let lines = self.bytes.len().div_ceil(CACHE_LINE_BYTES).min(LINES_MAX);
        (0..=lines).for_each(|line| prefetch_index(&self.bytes[..], line * CACHE_LINE_BYTES));
    }
}
