//! The copy-on-write buffer of a leaf. It is changed in place unless a clone of the collection shares it.

use crate::heap::{Compactor, heap_bytes};
use std::ops::{Deref, Range};
use std::sync::Arc;

/// The overhead of an allocation: two reference counts, and a word that the allocator adds.
pub(super) const OVERHEAD_BYTES: usize = 3 * size_of::<usize>();
/// Allocation sizes are multiples of this many bytes.
const STEP_BYTES: usize = 128;

/// A byte buffer whose allocation size depends only on its current length.
#[derive(Clone, Debug)]
pub(super) struct Buffer {
    storage: Arc<[u8]>,
    len: usize,
}

/// The usable capacity of the allocation for `len` bytes.
#[inline]
fn capacity_for(len: usize) -> usize {
    heap_bytes((len + OVERHEAD_BYTES).next_multiple_of(STEP_BYTES)) as usize - OVERHEAD_BYTES
}

impl Buffer {
    /// A buffer with the concatenation of `parts`.
    pub(super) fn of(parts: &[&[u8]]) -> Buffer {
        let len = parts.iter().map(|part| part.len()).sum();
        let mut storage: Arc<[u8]> = std::iter::repeat_n(0, capacity_for(len)).collect();
        fill(Arc::make_mut(&mut storage), parts);
        Buffer { storage, len }
    }

    /// The memory that the buffer uses, in bytes.
    pub(super) fn size(&self) -> u64 {
        (self.storage.len() + OVERHEAD_BYTES) as u64
    }

    /// Offers the allocation to the compactor.
    pub(super) fn compact(&mut self, may_unshare: bool, heap: &mut Compactor) {
        let bytes: usize = self.size() as usize;
        let copy = |it: &mut Arc<[u8]>| Arc::from(&it[..]);
        if may_unshare || Arc::strong_count(&self.storage) == 1 {
            heap.offer(&mut self.storage, bytes, |it| it.as_ptr().addr(), copy);
        }
    }

    /// Overwrites bytes from an offset on.
    #[inline]
    pub(super) fn overwrite(&mut self, at: usize, new: &[u8]) {
        Arc::make_mut(&mut self.storage)[at..at + new.len()].copy_from_slice(new);
    }

    /// Replaces a byte range with an encoded element, given as its header, name and value.
    #[inline]
    pub(super) fn replace(&mut self, range: Range<usize>, new: [&[u8]; 3]) {
        let new_end = range.start + new.iter().map(|part| part.len()).sum::<usize>();
        let len = new_end + self.len - range.end;
        if capacity_for(len) == self.storage.len()
            && let Some(storage) = Arc::get_mut(&mut self.storage)
        {
            if new_end != range.end {
                storage.copy_within(range.end..self.len, new_end);
            }
            fill(&mut storage[range.start..], &new);
            self.len = len;
        } else {
            *self = Buffer::of(&[&self[..range.start], new[0], new[1], new[2], &self[range.end..]]);
        }
    }
}

#[inline]
fn fill(storage: &mut [u8], parts: &[&[u8]]) {
    let mut at = 0;
    for part in parts.iter().filter(|part| !part.is_empty()) {
        storage[at..at + part.len()].copy_from_slice(part);
        at += part.len();
    }
}

impl Deref for Buffer {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        &self.storage[..self.len]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::collection::vec;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn a_buffer_behaves_as_a_vector_and_its_clones_are_unaffected(
            steps in vec((0..2_000usize, 0..60usize, vec(any::<u8>(), 0..90), any::<bool>()), 0..80),
        ) {
            let (mut buffer, mut model) = (Buffer::of(&[]), Vec::new());
            for (at, gone, new, is_shared) in steps {
                let copy = is_shared.then(|| (buffer.clone(), model.clone()));
                let start = at % (model.len() + 1);
                let range = start..model.len().min(start + gone);
                let (first, second) = new.split_at(new.len() / 3);
                buffer.replace(range.clone(), [first, &[], second]);
                model.splice(range, new);
                prop_assert_eq!(&buffer[..], &model[..]);
                prop_assert_eq!(buffer.size(), Buffer::of(&[&model]).size());
                prop_assert!(copy.is_none_or(|(copy, bytes)| *copy == *bytes));
            }
        }
    }
}
