//! Changes of parts of a string, whose cost follows the changed bytes instead of the string's length.

use crate::entry;
use crate::keyspace::Keyspace;
use crate::usage::Usage;
use crate::value::paged_string::{PAGE_BYTES, PageNumber, push_page};
use crate::value::string::StringValue;
use crate::{EntryKind, Value};
use ringdove_core::key::KeyRef;
use std::ops::Range;

/// A shorter string stays whole, because rewriting it costs little more than rewriting one page.
const PAGED_BYTES_MIN: usize = 4 << 10;
/// A shorter string is converted without a check of the memory, as a short value is stored.
const CHECKED_BYTES_MIN: usize = 256 << 10;

/// Bytes that replace those from an offset on.
#[derive(Clone, Copy, Debug)]
pub struct Patch<'a> {
    /// The offset of the first byte.
    pub at: usize,
    /// The new bytes.
    pub bytes: &'a [u8],
}

impl Patch<'_> {
    fn range(&self) -> Range<usize> {
        self.at..self.at + self.bytes.len()
    }
}

/// A string as it will be after patches.
struct Patched<'a> {
    old: StringValue<'a>,
    patches: &'a [Patch<'a>],
    len: usize,
}

impl Patched<'_> {
    /// Replaces the contents of `out` with the bytes of `range`.
    fn read(&self, range: Range<usize>, out: &mut Vec<u8>) {
        out.clear();
        out.reserve(range.len());
        self.old.pieces(range.clone()).for_each(|piece| out.extend_from_slice(piece));
        out.resize(range.len(), 0);
        let first: usize = self.patches.partition_point(|patch| patch.range().end <= range.start);
        for patch in self.patches[first..].iter().take_while(|patch| patch.at < range.end) {
            let (start, end) = (patch.at.max(range.start), patch.range().end.min(range.end));
            out[start - range.start..end - range.start]
                .copy_from_slice(&patch.bytes[start - patch.at..end - patch.at]);
        }
    }

    /// The pages that are new or patched, in order. There is at least one, because every write has a record.
    fn pages(&self) -> Vec<PageNumber> {
        let changed = self.patches.iter().map(Patch::range).chain(std::iter::once(self.old.len()..self.len));
        let mut pages: Vec<PageNumber> = changed.flat_map(PageNumber::covering).collect();
        if pages.is_empty() {
            pages.extend(PageNumber::covering(self.len.saturating_sub(1)..self.len));
        }
        pages.sort_unstable();
        pages.dedup();
        pages
    }
}

impl Keyspace<'_> {
    /// Pads the string at `key` with zeros to at least `len_min` bytes, applies `patches`, and sets the absolute expiry
    /// (0 means never). A missing key counts as an empty string. A long string is converted to
    /// [pages](crate::value::paged_string).
    ///
    /// Returns the number of bytes that were copied. Returns `None`, and changes nothing, if a transaction has no
    /// [room](Keyspace::room_bytes) for a conversion: the whole string stays in memory until the transaction ends.
    ///
    /// The patches must ascend without overlapping. Callers check the limits and the kind of the live value first.
    pub fn patch(
        &mut self,
        key: KeyRef<'_>,
        len_min: usize,
        patches: &[Patch<'_>],
        expire_at_ms: u64,
    ) -> Option<usize> {
        debug_assert!(patches.is_sorted_by(|first, second| first.range().end <= second.at));
        let found = self.shard.find(self.arena, &key);
        let old: Option<StringValue<'_>> =
            found.map_or(Some(StringValue::EMPTY), |(_, id)| self.arena.view(id).value.as_string());
        let old: StringValue<'_> = old.expect("the caller has checked the kind");
        let len: usize = old.len().max(len_min).max(patches.last().map_or(0, |last| last.range().end));
        let (new, mut bytes) = (Patched { old, patches, len }, Vec::new());
        if !old.is_paged() && len < PAGED_BYTES_MIN {
            new.read(0..len, &mut bytes);
            self.put_at(found, key, Value::string(&bytes), expire_at_ms, None);
            return Some(len);
        }
        let converted: usize = if old.is_paged() { 0 } else { old.len() };
        if self.undo_log.is_some() && converted >= CHECKED_BYTES_MIN && converted as u64 > self.room_bytes() {
            return None;
        }
        let (old_len, was_paged) = (old.len(), old.is_paged());
        let pages: Vec<PageNumber> = new.pages();
        let mut changes: Vec<u8> = Vec::with_capacity(pages.len() * (PAGE_BYTES + 8));
        for &number in &pages {
            new.read(number.start()..len.min(number.start() + PAGE_BYTES), &mut bytes);
            push_page(number, &bytes, &mut changes);
        }
        let used: Usage =
            self.usage_after_write(found.map(|(_, id)| entry::usage(self.arena.bytes(id))), &key);
        if self.undo_log.is_none() {
            self.change_at(found, key, EntryKind::PAGED_STRING, &changes, expire_at_ms, used);
        } else {
            let head = self.changed_head(key, EntryKind::PAGED_STRING, expire_at_ms, used);
            if !was_paged {
                self.note_conversion(&key, old_len);
            }
            self.defer_pages(&key, &head, &pages, old_len);
            self.change_with_undo_at(found, key, &head, &changes);
        }
        Some(converted + changes.len())
    }
}
