//! Redis's RDB serialization format. This module encodes and decodes single values for DUMP and RESTORE; the `file`
//! submodule reads and writes whole files.
//!
//! A dump consists of a type byte, the value, the format version (2 bytes) and a CRC64 of all preceding bytes (8
//! bytes). The version and the checksum are little-endian. There are many type bytes, because Redis dumps small
//! collections in their in-memory encodings, which have changed between releases. [`decode`] reads the types of Redis
//! 2.8 to 8.8. [`encode`] writes only plain types, which Redis 4.0 and later can read, except that hashes with expiring
//! fields need Redis 7.4.

mod batches;
pub mod file;
#[cfg(test)]
mod file_tests;
mod packs;
mod reader;
#[cfg(test)]
mod tests;

use crate::elements::Element;
use crate::elements::packed::EXPIRY_MS_MAX;
use crate::value::sorted_set::Score;
use crate::{EntryKind, Value};
use crc::{CRC_64_REDIS, Crc, Table};
use reader::Reader;
use thiserror::Error;

/// The format version that is written. It is that of Redis 4.0, the first release with all of the plain types.
const VERSION: u16 = 8;
/// The format version that is written for hashes with expiring fields (Redis 7.4).
const EXPIRING_VERSION: u16 = 12;
/// The newest format version that can be read (Redis 8.8).
const VERSION_MAX: u16 = 14;
/// The size of the footer, which holds the version and the checksum.
#[cfg(test)]
const FOOTER_BYTES: usize = 2 + 8;
static CHECKSUM: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);

/// RDB type bytes. Only plain types are written; their names don't mention an encoding such as `ZIPLIST`.
mod types {
    pub const STRING: u8 = 0;
    pub const LIST: u8 = 1;
    pub const SET: u8 = 2;
    /// With scores as text.
    pub const SORTED_SET_TEXT: u8 = 3;
    pub const HASH: u8 = 4;
    pub const SORTED_SET: u8 = 5;
    pub const HASH_ZIPMAP: u8 = 9;
    pub const LIST_ZIPLIST: u8 = 10;
    pub const SET_INTSET: u8 = 11;
    pub const SORTED_SET_ZIPLIST: u8 = 12;
    pub const HASH_ZIPLIST: u8 = 13;
    pub const LIST_IN_ZIPLISTS: u8 = 14;
    pub const HASH_LISTPACK: u8 = 16;
    pub const SORTED_SET_LISTPACK: u8 = 17;
    pub const LIST_IN_LISTPACKS: u8 = 18;
    pub const SET_LISTPACK: u8 = 20;
    pub const HASH_EXPIRING: u8 = 24;
    pub const HASH_EXPIRING_LISTPACK: u8 = 25;
}

/// An error from decoding a dump.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum DumpError {
    /// The footer is missing, the checksum is wrong, or the format version is too new.
    #[error("DUMP payload version or checksum are wrong")]
    Footer,
    /// The payload is malformed, has an unsupported type, or exceeds the size limit.
    #[error("Bad data format")]
    Format,
}

/// A decoded value.
#[derive(Debug)]
pub struct Dumped {
    /// The kind of the value: a string or a collection.
    pub kind: EntryKind,
    /// The contents, as a flat sequence. A string has one item, and a list or a set has one per element. A hash
    /// alternates fields and values, and a sorted set alternates members and their [`Score`].
    pub items: Items,
}

/// A sequence of byte strings, stored in one buffer.
#[derive(Debug)]
pub struct Items {
    text: Vec<u8>,
    ends: Vec<usize>,
    /// The absolute expiry of each hash field, in wall milliseconds; 0 is never. Empty if no field expires.
    expiries: Vec<u64>,
    /// The remaining allocation budget, in bytes.
    bytes_left: usize,
}

impl Items {
    fn new(bytes_max: usize) -> Items {
        Items { text: Vec::new(), ends: Vec::new(), expiries: Vec::new(), bytes_left: bytes_max }
    }

    /// The number of items.
    pub fn len(&self) -> usize {
        self.ends.len()
    }

    /// Whether there are no items.
    pub fn is_empty(&self) -> bool {
        self.ends.is_empty()
    }

    /// Iterates over the items in order.
    pub fn iter(&self) -> impl Iterator<Item = &[u8]> {
        let starts = std::iter::once(0).chain(self.ends.iter().copied());
        starts.zip(&self.ends).map(|(start, &end)| &self.text[start..end])
    }

    /// When a field of a hash expires, in wall milliseconds; 0 is never.
    pub fn expire_at_ms(&self, field: usize) -> u64 {
        self.expiries.get(field).copied().unwrap_or(0)
    }

    fn push_field(&mut self, name: &[u8], value: &[u8], expire_at_ms: u64) -> Result<(), DumpError> {
        self.push(name)?;
        self.push(value)?;
        self.spend(size_of::<u64>())?;
        self.expiries.push(expire_at_ms);
        if expire_at_ms > EXPIRY_MS_MAX { Err(DumpError::Format) } else { Ok(()) }
    }

    /// Charges an upcoming allocation to the budget. Fails if the budget is exhausted.
    fn spend(&mut self, bytes: usize) -> Result<(), DumpError> {
        self.bytes_left = self.bytes_left.checked_sub(bytes).ok_or(DumpError::Format)?;
        Ok(())
    }

    fn push(&mut self, item: &[u8]) -> Result<(), DumpError> {
        self.spend(item.len() + size_of::<usize>())?;
        self.text.extend_from_slice(item);
        self.ends.push(self.text.len());
        Ok(())
    }

    fn push_integer(&mut self, number: i64) -> Result<(), DumpError> {
        self.push(itoa::Buffer::new().format(number).as_bytes())
    }

    fn push_score(&mut self, number: f64) -> Result<(), DumpError> {
        if number.is_nan() {
            return Err(DumpError::Format);
        }
        self.push(Score::of(number).as_bytes())
    }

    /// Whether any two names are equal. The names are every item if `step` is 1, and every other item if it is 2.
    fn has_duplicates(&self, step: usize) -> bool {
        let mut names: Vec<&[u8]> = self.iter().step_by(step).collect();
        names.sort_unstable();
        names.windows(2).any(|pair| pair[0] == pair[1])
    }
}

/// Decodes a dump. Allocates at most a small multiple of `bytes_max`.
///
/// # Errors
/// See [`DumpError`].
pub fn decode(dump: &[u8], bytes_max: usize) -> Result<Dumped, DumpError> {
    let (rest, checksum) = dump.split_last_chunk::<8>().ok_or(DumpError::Footer)?;
    let (body, version) = rest.split_last_chunk::<2>().ok_or(DumpError::Footer)?;
    let is_intact = CHECKSUM.checksum(rest) == u64::from_le_bytes(*checksum);
    if u16::from_le_bytes(*version) > VERSION_MAX || !is_intact {
        return Err(DumpError::Footer);
    }
    let dumped = Reader::new(body).value(Items::new(bytes_max))?;
    let is_sound = match dumped.kind {
        EntryKind::String => true,
        EntryKind::List => !dumped.items.is_empty(),
        EntryKind::Set => !dumped.items.is_empty() && !dumped.items.has_duplicates(1),
        _ => !dumped.items.is_empty() && !dumped.items.has_duplicates(2),
    };
    if is_sound { Ok(dumped) } else { Err(DumpError::Format) }
}

/// Appends the dump of a value, without the elements that have expired at the wall time `now_ms`. Returns false if
/// Redis has no such type.
pub fn encode(value: &Value<'_>, now_ms: u64, out: &mut Vec<u8>) -> bool {
    let start = out.len();
    let version = encode_value(value, now_ms, out);
    version.map(|version| push_footer(start, version, out)).is_some()
}

/// Appends the type byte and the value, and returns the format version needed to read them.
fn encode_value(value: &Value<'_>, now_ms: u64, out: &mut Vec<u8>) -> Option<u16> {
    if let Some(string) = value.as_string() {
        out.push(types::STRING);
        push_string(string.bytes, out);
        return Some(VERSION);
    }
    let collection = value.collection(value.kind())?.at_time(now_ms);
    let expiries = collection.iter().map(|element| element.expire_at_ms).filter(|&ms| ms != 0);
    let first_ms = if collection.expires() { expiries.min().unwrap_or(0) } else { 0 };
    let layout = Layout::of(value.kind(), first_ms)?;
    out.push(layout.number);
    layout.begin(collection.len(), out);
    collection.iter().for_each(|element| layout.push(&element, out));
    Some(if first_ms != 0 { EXPIRING_VERSION } else { VERSION })
}

/// How a collection is written.
struct Layout {
    /// The RDB type byte.
    number: u8,
    element: fn(&Element<'_>, &mut Vec<u8>),
    /// The base for the expiries of hash fields, in wall milliseconds. No field expires earlier. 0 if no field expires.
    first_ms: u64,
}

impl Layout {
    /// `None` if Redis has no such type.
    fn of(kind: EntryKind, first_ms: u64) -> Option<Layout> {
        let (number, element): (_, fn(&Element<'_>, &mut Vec<u8>)) = match kind {
            EntryKind::List => (types::LIST, |item, out| push_string(item.value, out)),
            EntryKind::Set => (types::SET, |member, out| push_string(member.name, out)),
            EntryKind::Hash => {
                (if first_ms != 0 { types::HASH_EXPIRING } else { types::HASH }, |field, out| {
                    push_string(field.name, out);
                    push_string(field.value, out);
                })
            }
            EntryKind::SortedSet => (types::SORTED_SET, |member, out| {
                push_string(member.name, out);
                out.extend_from_slice(&Score::of_member(member).number().to_le_bytes());
            }),
            _ => return None,
        };
        Some(Layout { number, element, first_ms })
    }

    /// Appends the header that follows the type byte: the base of the expiries, if any, and the number of elements.
    fn begin(&self, len: usize, out: &mut Vec<u8>) {
        if self.first_ms != 0 {
            out.extend_from_slice(&self.first_ms.to_le_bytes());
        }
        push_len(len, out);
    }

    fn push(&self, element: &Element<'_>, out: &mut Vec<u8>) {
        if self.first_ms != 0 {
            // The expiry is written as its offset from `first_ms`, plus one; 0 means never.
            push_len((element.expire_at_ms + 1).saturating_sub(self.first_ms) as usize, out);
        }
        (self.element)(element, out);
    }
}

/// Turns a type byte and a value into a dump, by appending the version and the checksum.
pub fn seal(value: &[u8]) -> Vec<u8> {
    let mut dump = value.to_vec();
    push_footer(0, VERSION, &mut dump);
    dump
}

/// Appends the footer of the dump that begins at `start`.
fn push_footer(start: usize, version: u16, out: &mut Vec<u8>) {
    out.extend_from_slice(&version.to_le_bytes());
    let checksum = CHECKSUM.checksum(&out[start..]);
    out.extend_from_slice(&checksum.to_le_bytes());
}

fn push_len(len: usize, out: &mut Vec<u8>) {
    match len {
        0..64 => out.push(len as u8),
        64..16_384 => out.extend([0x40 | (len >> 8) as u8, len as u8]),
        _ => match u32::try_from(len) {
            Ok(len) => {
                out.push(0x80);
                out.extend_from_slice(&len.to_be_bytes());
            }
            Err(_) => {
                out.push(0x81);
                out.extend_from_slice(&(len as u64).to_be_bytes());
            }
        },
    }
}

fn push_string(text: &[u8], out: &mut Vec<u8>) {
    push_len(text.len(), out);
    out.extend_from_slice(text);
}
