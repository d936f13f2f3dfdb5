//! The earlier elements of a large collection, which a transaction changes in place.
//!
//! The transaction first saves a copy of each element that it changes. When those copies would cost more than a
//! copy-on-write clone of the collection, the transaction takes such a clone, and saves nothing afterwards. A rollback
//! of a collection is therefore quick, however many elements were changed.

use crate::arena::Arena;
use crate::elements::{Change, Changed, Elements, packed};
use std::ops::Range;

/// Copying this many bytes of elements takes about as long as the first writes to a cloned collection, which copy a
/// group's list of leaves.
const COPIED_BYTES_MIN: usize = 16 << 10;

/// Frees a clone of a collection. Freeing in steps visits every leaf, so a clone that still shares nearly all its leaves
/// is dropped at once.
pub(super) fn free_clone(clone: Elements, arena: &mut Arena) {
    const DROPPED_LEAVES_MAX: usize = 2_048;
    if clone.unshared_leaves() > DROPPED_LEAVES_MAX {
        arena.free_elements(clone);
    }
}

/// What a rollback needs to restore the elements of one collection.
#[derive(Debug, Default)]
pub(crate) struct SavedElements {
    /// The packed inverse of each change before `clone` was taken, oldest first.
    inverses: Vec<u8>,
    clone: Option<Box<Elements>>,
}

impl SavedElements {
    /// Saves the elements that the packed `changes` are about to replace or remove.
    pub fn save_changed(&mut self, elements: &Elements, changes: &[u8]) {
        let inverse = |name| elements.get(name).map_or(Change::Remove(name), Change::Put);
        self.save(elements, packed::changes(changes).map(|change| inverse(change.name())));
    }

    /// Saves the elements at these positions, which are about to be removed.
    pub fn save_range(&mut self, elements: &Elements, positions: Range<usize>) {
        self.save(elements, elements.iter_from(positions.start).take(positions.len()).map(Change::Put));
    }

    fn save<'a>(&mut self, elements: &Elements, inverses: impl Iterator<Item = Change<'a>>) {
        if self.clone.is_some() {
            return;
        }
        let (start, bytes_max) = (self.inverses.len(), COPIED_BYTES_MIN + elements.clone_bytes());
        self.inverses.reserve(128);
        for inverse in inverses {
            if self.inverses.len() + packed::len_of(&inverse) > bytes_max {
                self.inverses.truncate(start);
                self.clone = Some(Box::new(elements.clone()));
                return;
            }
            packed::push(&inverse, &mut self.inverses);
        }
    }

    /// The memory that was allocated for saving, in bytes; 0 if nothing was saved.
    pub(super) fn bytes(&self) -> usize {
        self.inverses.capacity() + self.clone.as_deref().map_or(0, Elements::clone_bytes)
    }

    /// Restores the earlier elements. Call [`SavedElements::free`] afterwards.
    pub(super) fn restore(&mut self, elements: &mut Elements) -> Changed {
        if let Some(clone) = &mut self.clone {
            std::mem::swap(elements, clone);
        }
        let inverses: Vec<_> = packed::changes(&self.inverses).collect();
        elements.change(inverses.into_iter().rev())
    }

    /// Frees the version of the collection that is no longer needed.
    pub(super) fn free(self, arena: &mut Arena) {
        if let Some(clone) = self.clone {
            free_clone(*clone, arena);
        }
    }
}
