//! Decodes an RDB value from a byte slice: lengths, strings and collections. The compact encodings of small collections
//! are in `packs.rs`.

use super::packs::{self, Pack};
use super::{DumpError, Dumped, Items, types};
use crate::EntryKind;
use std::borrow::Cow;

/// A length, or how a string is encoded.
pub(super) enum Length {
    Plain(usize),
    Special(u8),
}

/// A cursor over the bytes that are not yet decoded.
pub(super) struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    pub fn new(bytes: &'a [u8]) -> Reader<'a> {
        Reader(bytes)
    }

    /// Whether nothing is left.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn take(&mut self, len: usize) -> Result<&'a [u8], DumpError> {
        let (taken, rest) = self.0.split_at_checked(len).ok_or(DumpError::Format)?;
        self.0 = rest;
        Ok(taken)
    }

    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], DumpError> {
        let (taken, rest) = self.0.split_first_chunk().ok_or(DumpError::Format)?;
        self.0 = rest;
        Ok(*taken)
    }

    pub fn byte(&mut self) -> Result<u8, DumpError> {
        self.array().map(|[byte]| byte)
    }

    /// Returns the next byte without consuming it.
    pub fn peek(&self) -> Result<u8, DumpError> {
        self.0.first().copied().ok_or(DumpError::Format)
    }

    pub fn length(&mut self) -> Result<Length, DumpError> {
        let first = self.byte()?;
        let length = match first >> 6 {
            0 => u64::from(first),
            1 => u64::from(first & 0x3f) << 8 | u64::from(self.byte()?),
            2 if first == 0x80 => u64::from(u32::from_be_bytes(self.array()?)),
            2 if first == 0x81 => u64::from_be_bytes(self.array()?),
            3 => return Ok(Length::Special(first & 0x3f)),
            _ => return Err(DumpError::Format),
        };
        usize::try_from(length).map(Length::Plain).map_err(|_| DumpError::Format)
    }

    /// Reads a count. It is untrusted: the input may hold fewer items than it announces.
    fn count(&mut self) -> Result<usize, DumpError> {
        match self.length()? {
            Length::Plain(count) => Ok(count),
            Length::Special(_) => Err(DumpError::Format),
        }
    }

    pub fn string(&mut self, items: &mut Items) -> Result<Cow<'a, [u8]>, DumpError> {
        let number = match self.length()? {
            Length::Plain(len) => return self.take(len).map(Cow::Borrowed),
            Length::Special(0) => i64::from(i8::from_le_bytes(self.array()?)),
            Length::Special(1) => i64::from(i16::from_le_bytes(self.array()?)),
            Length::Special(2) => i64::from(i32::from_le_bytes(self.array()?)),
            Length::Special(3) => {
                let (packed_len, len) = (self.count()?, self.count()?);
                let packed = self.take(packed_len)?;
                items.spend(len)?;
                return decompress(packed, len).map(Cow::Owned).ok_or(DumpError::Format);
            }
            Length::Special(_) => return Err(DumpError::Format),
        };
        Ok(Cow::Owned(number.to_string().into_bytes()))
    }

    /// Reads a score that is stored as length-prefixed text.
    fn text_score(&mut self) -> Result<f64, DumpError> {
        match self.byte()? {
            253 => Err(DumpError::Format),
            254 => Ok(f64::INFINITY),
            255 => Ok(f64::NEG_INFINITY),
            len => packs::parse_number(self.take(usize::from(len))?),
        }
    }

    fn strings(&mut self, per_element: usize, items: &mut Items) -> Result<(), DumpError> {
        let count = self.count()?;
        for _ in 0..count.checked_mul(per_element).ok_or(DumpError::Format)? {
            let string = self.string(items)?;
            items.push(&string)?;
        }
        Ok(())
    }

    fn members(
        &mut self,
        items: &mut Items,
        score: impl Fn(&mut Reader<'a>) -> Result<f64, DumpError>,
    ) -> Result<(), DumpError> {
        for _ in 0..self.count()? {
            let name = self.string(items)?;
            items.push(&name)?;
            items.push_score(score(self)?)?;
        }
        Ok(())
    }

    /// Reads the fields of a hash, each preceded by its expiry. An expiry is stored as its offset from the earliest
    /// one, plus one; 0 means never.
    fn expiring_fields(&mut self, items: &mut Items) -> Result<(), DumpError> {
        let first_ms = u64::from_le_bytes(self.array()?);
        for _ in 0..self.count()? {
            let expire_at_ms = match self.count()? as u64 {
                0 => 0,
                after => first_ms.checked_add(after - 1).ok_or(DumpError::Format)?,
            };
            let (name, value) = (self.string(items)?, self.string(items)?);
            items.push_field(&name, &value, expire_at_ms)?;
        }
        Ok(())
    }

    /// Reads the nodes of a quicklist. If `tagged`, each node starts with a tag that says whether it is a single item
    /// or a listpack. Otherwise all nodes are ziplists.
    fn pieces(&mut self, items: &mut Items, tagged: bool) -> Result<(), DumpError> {
        for _ in 0..self.count()? {
            let tag = if tagged { self.count()? } else { 2 };
            let piece = self.string(items)?;
            match tag {
                1 => items.push(&piece)?,
                2 if tagged => Pack::List.read(&piece, items)?,
                2 => Pack::Zip.read(&piece, items)?,
                _ => return Err(DumpError::Format),
            }
        }
        Ok(())
    }

    fn pack(&mut self, pack: Pack, items: &mut Items) -> Result<(), DumpError> {
        let bytes = self.string(items)?;
        pack.read(&bytes, items)
    }

    /// Reads a type byte and a value, which must consume the whole input.
    pub fn value(mut self, mut items: Items) -> Result<Dumped, DumpError> {
        use EntryKind::{Hash, List, Set, SortedSet, String};
        let (number, all) = (self.byte()?, &mut items);
        let kind = match number {
            types::STRING => {
                let string = self.string(all)?;
                all.push(&string)?;
                String
            }
            types::LIST | types::LIST_IN_ZIPLISTS | types::LIST_IN_LISTPACKS | types::LIST_ZIPLIST => List,
            types::SET | types::SET_INTSET | types::SET_LISTPACK => Set,
            types::HASH | types::HASH_ZIPMAP | types::HASH_ZIPLIST | types::HASH_LISTPACK => Hash,
            types::HASH_EXPIRING | types::HASH_EXPIRING_LISTPACK => Hash,
            types::SORTED_SET_TEXT
            | types::SORTED_SET
            | types::SORTED_SET_ZIPLIST
            | types::SORTED_SET_LISTPACK => SortedSet,
            _ => return Err(DumpError::Format),
        };
        match number {
            types::LIST | types::SET => self.strings(1, all)?,
            types::HASH => self.strings(2, all)?,
            types::SORTED_SET_TEXT => self.members(all, Reader::text_score)?,
            types::SORTED_SET => self.members(all, |reader| reader.array().map(f64::from_le_bytes))?,
            types::LIST_IN_ZIPLISTS => self.pieces(all, false)?,
            types::LIST_IN_LISTPACKS => self.pieces(all, true)?,
            types::HASH_ZIPMAP => self.pack(Pack::Map, all)?,
            types::HASH_EXPIRING => self.expiring_fields(all)?,
            types::HASH_EXPIRING_LISTPACK => {
                // Skip the earliest expiry, because the listpack has the expiry of every field.
                self.array::<8>()?;
                self.pack(Pack::List, all)?;
                items = packs::expiring(&items)?;
            }
            types::SET_INTSET => self.pack(Pack::Integers, all)?,
            types::LIST_ZIPLIST | types::HASH_ZIPLIST | types::SORTED_SET_ZIPLIST => {
                self.pack(Pack::Zip, all)?
            }
            types::SET_LISTPACK | types::HASH_LISTPACK | types::SORTED_SET_LISTPACK => {
                self.pack(Pack::List, all)?;
            }
            _ => {}
        }
        let is_paired = matches!(kind, Hash | SortedSet);
        if !self.is_empty() || (is_paired && !items.len().is_multiple_of(2)) {
            return Err(DumpError::Format);
        }
        if matches!(number, types::SORTED_SET_ZIPLIST | types::SORTED_SET_LISTPACK) {
            items = packs::scored(&items)?;
        }
        Ok(Dumped { kind, items })
    }
}

/// Decompresses LZF, which consists of literal runs of up to 32 bytes and back-references that copy up to 264 of the
/// last 8,192 bytes. Returns `None` unless the result has exactly `len` bytes.
fn decompress(packed: &[u8], len: usize) -> Option<Vec<u8>> {
    const REFERENCE_BYTES_MAX: usize = 264;
    if len > packed.len().saturating_mul(REFERENCE_BYTES_MAX) {
        return None;
    }
    let (mut out, mut rest) = (Vec::with_capacity(len), packed.iter());
    while let Some(&control) = rest.next() {
        let control = usize::from(control);
        if control < 32 {
            let (run, after) = rest.as_slice().split_at_checked(control + 1)?;
            out.extend_from_slice(run);
            rest = after.iter();
        } else {
            let more = if control >> 5 == 7 { usize::from(*rest.next()?) } else { 0 };
            let back = ((control & 0x1f) << 8 | usize::from(*rest.next()?)) + 1;
            let (from, count) = (out.len().checked_sub(back)?, (control >> 5) + more + 2);
            if out.len() + count > len {
                return None;
            }
            match back >= count {
                true => out.extend_from_within(from..from + count),
                // The source overlaps the bytes being written, so copy one byte at a time.
                false => (from..from + count).for_each(|at| out.push(out[at])),
            }
        }
        if out.len() > len {
            return None;
        }
    }
    (out.len() == len).then_some(out)
}
