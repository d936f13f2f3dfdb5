//! The entries whose keys and values are on the heap.

use crate::defragmentation::Pass;
use crate::elements::{Elements, TreeCursor};
use crate::entry::EntryView;
use crate::heap::{Ledger, heap_bytes};
use ringdove_core::large::LargeValue;

/// An entry beyond [`SMALL_BYTES_MAX`](crate::entry::SMALL_BYTES_MAX), or a large collection.
#[derive(Debug)]
pub(super) struct Large {
    /// Header and key.
    pub head: Box<[u8]>,
    pub value: LargeBody,
}

#[derive(Debug)]
pub(super) enum LargeBody {
    Bytes(LargeValue),
    /// The elements of a large collection.
    Elements(Box<Elements>),
}

impl Large {
    pub(super) fn new(view: &EntryView<'_>, value_hash: u64) -> Large {
        let value = match (view.value.elements, view.value.large) {
            (Some(elements), _) => LargeBody::Elements(Box::new(elements.clone())),
            (_, Some(large)) => LargeBody::Bytes(large.clone()),
            _ => LargeBody::Bytes(LargeValue::copied(view.value.bytes, value_hash)),
        };
        Large { head: view.large_head(value_hash), value }
    }

    pub(super) fn lazy_free_bytes(&self) -> u64 {
        if let LargeBody::Elements(elements) = &self.value { elements.lazy_free_bytes() } else { 0 }
    }

    /// The memory that the entry uses, in bytes: its allocations and its slot in the page.
    pub(super) fn size(&self) -> u64 {
        let value = match &self.value {
            LargeBody::Bytes(large) => heap_bytes(large.bytes().len()),
            LargeBody::Elements(elements) => elements.bytes(),
        };
        heap_bytes(self.head.len()) + value + size_of::<Option<Large>>() as u64
    }

    /// Counts the head and a string as allocated (`sign` is 1) or as freed (-1).
    pub(super) fn note_bytes(&self, ledger: &mut Ledger, sign: i64) {
        let string: usize = if let LargeBody::Bytes(large) = &self.value { large.bytes().len() } else { 0 };
        for size in [self.head.len(), string].map(heap_bytes) {
            ledger.note(size, sign * size as i64);
        }
    }

    /// Offers the entry's allocations to the compactor. Returns where to continue if the step ends first.
    pub(super) fn compact(&mut self, from: TreeCursor, pass: &mut Pass) -> Option<TreeCursor> {
        let head_bytes: usize = self.head.len();
        pass.note_visited(head_bytes as u64);
        pass.note_moved(head_bytes);
        pass.heap.offer(&mut self.head, head_bytes, |it| it.as_ptr().addr(), |it| it.clone());
        match &mut self.value {
            LargeBody::Bytes(large) => {
                let bytes: usize = large.bytes().len();
                pass.note_visited(bytes as u64);
                if pass.admits(bytes) {
                    let copy = |it: &mut LargeValue| LargeValue::copied(it.bytes(), it.hash());
                    pass.heap.offer(large, bytes, |it| it.bytes().as_ptr().addr(), copy);
                }
                None
            }
            LargeBody::Elements(elements) => {
                pass.heap.offer_box(elements);
                elements.compact(from, pass)
            }
        }
    }
}
