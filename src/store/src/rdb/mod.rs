//! The primitives of Redis's RDB serialization format: lengths, strings, and the footer of a dump. The data types build
//! their encodings on them.
//!
//! A dump consists of a body, the format version (2 bytes) and a CRC64 of all preceding bytes (8 bytes). The version and
//! the checksum are little-endian.

pub mod functions;
mod reader;

pub use reader::{Length, Reader};

use crate::elements::packed::EXPIRY_MS_MAX;
use crc::{CRC_64_REDIS, Crc, Table};
use thiserror::Error;

/// The format version that is written by default. Redis 4.0, the first release with all plain types, introduced it.
pub const VERSION: u16 = 8;
/// The format version of Valkey 9. Earlier releases of Valkey write the format of Redis 7.2.
pub const VALKEY_VERSION: u16 = 80;
/// The checksum of dumps and files.
pub static CHECKSUM: Crc<u64, Table<16>> = Crc::<u64, Table<16>>::new(&CRC_64_REDIS);

/// An error from decoding a dump.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum DumpError {
    /// The footer is missing, or the checksum is wrong.
    #[error("DUMP payload version or checksum are wrong")]
    Footer,
    /// The payload is malformed, or has an unsupported type.
    #[error("Bad data format")]
    Format,
    /// The value, or a part of it, exceeds a limit.
    #[error("Bad data format, or the value exceeds a size limit")]
    TooLarge,
}

/// A sequence of byte strings, stored in one buffer.
#[derive(Debug)]
pub struct Items {
    text: Vec<u8>,
    ends: Vec<usize>,
    /// The absolute expiry of each element, in wall milliseconds; 0 is never. Empty if no element expires.
    expiries: Vec<u64>,
    /// How many more bytes decoding may allocate.
    bytes_left: usize,
}

impl Items {
    /// An empty sequence that may allocate `bytes_max` bytes.
    pub fn new(bytes_max: usize) -> Items {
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

    /// Iterates over the items two at a time.
    pub fn pairs(&self) -> impl Iterator<Item = (&[u8], &[u8])> {
        let mut items = self.iter();
        std::iter::from_fn(move || Some((items.next()?, items.next()?)))
    }

    /// The expiry of the element with this index, in wall milliseconds; 0 is never.
    pub fn expire_at_ms(&self, element: usize) -> u64 {
        self.expiries.get(element).copied().unwrap_or(0)
    }

    /// Moves all items into the returned value, so that a decoder can convert them. Their memory still counts against
    /// the allocation limit of `self`.
    pub fn take(&mut self) -> Items {
        std::mem::replace(self, Items::new(self.bytes_left))
    }

    /// An empty sequence for temporary use, which may allocate as much as `self` still may.
    pub fn scratch(&self) -> Items {
        Items::new(self.bytes_left)
    }

    /// Appends the expiry of the next element. Fails if the store cannot represent so late a time.
    pub fn push_expiry(&mut self, expire_at_ms: u64) -> Result<(), DumpError> {
        self.spend(size_of::<u64>())?;
        self.expiries.push(expire_at_ms);
        if expire_at_ms > EXPIRY_MS_MAX { Err(DumpError::Format) } else { Ok(()) }
    }

    /// Subtracts an upcoming allocation from `bytes_left`. Fails if too few bytes are left.
    fn spend(&mut self, bytes: usize) -> Result<(), DumpError> {
        self.bytes_left = self.bytes_left.checked_sub(bytes).ok_or(DumpError::TooLarge)?;
        Ok(())
    }

    /// Appends an item. Fails at the allocation limit.
    pub fn push(&mut self, item: &[u8]) -> Result<(), DumpError> {
        self.spend(item.len() + size_of::<usize>())?;
        self.text.extend_from_slice(item);
        self.ends.push(self.text.len());
        Ok(())
    }

    /// Appends a number as decimal text.
    pub fn push_integer(&mut self, number: i64) -> Result<(), DumpError> {
        self.push(itoa::Buffer::new().format(number).as_bytes())
    }

    /// Whether the items form a valid collection with `step` items per element. There must be at least one element, no
    /// item may be left over, and all names must differ. The name of an element is its first item.
    pub fn are_unique_elements(&self, step: usize) -> bool {
        !self.is_empty() && self.len().is_multiple_of(step) && !self.has_duplicates(step)
    }

    fn has_duplicates(&self, step: usize) -> bool {
        let mut names: Vec<&[u8]> = self.iter().step_by(step).collect();
        names.sort_unstable();
        names.windows(2).any(|pair| pair[0] == pair[1])
    }
}

/// Checks the footer of a dump, and returns the bytes before it with the format version. Every version is accepted,
/// because a new layout always gets a new type byte.
pub fn open(dump: &[u8]) -> Result<(&[u8], u16), DumpError> {
    let (rest, checksum) = dump.split_last_chunk::<8>().ok_or(DumpError::Footer)?;
    let (body, version) = rest.split_last_chunk::<2>().ok_or(DumpError::Footer)?;
    if CHECKSUM.checksum(rest) != u64::from_le_bytes(*checksum) {
        return Err(DumpError::Footer);
    }
    Ok((body, u16::from_le_bytes(*version)))
}

/// Computes the checksum of a dump that has 0 in its place. Redis writes such dumps to its log, for example for HIMPORT.
pub fn fill_in_checksum(dump: &mut [u8]) {
    if let Some((rest, checksum)) = dump.split_last_chunk_mut::<8>()
        && *checksum == [0; 8]
    {
        *checksum = CHECKSUM.checksum(rest).to_le_bytes();
    }
}

/// Turns a type byte and a value into a dump, by appending the version and the checksum.
pub fn seal(value: &[u8]) -> Vec<u8> {
    let mut dump = value.to_vec();
    push_footer(0, VERSION, &mut dump);
    dump
}

/// Appends the footer of the dump that begins at `start`.
pub fn push_footer(start: usize, version: u16, out: &mut Vec<u8>) {
    out.extend_from_slice(&version.to_le_bytes());
    let checksum = CHECKSUM.checksum(&out[start..]);
    out.extend_from_slice(&checksum.to_le_bytes());
}

/// Appends a length.
pub fn push_len(len: usize, out: &mut Vec<u8>) {
    push_number(len as u64, out);
}

/// Appends a number that is encoded like a length.
pub fn push_number(number: u64, out: &mut Vec<u8>) {
    match number {
        0..64 => out.push(number as u8),
        64..16_384 => out.extend([0x40 | (number >> 8) as u8, number as u8]),
        _ => match u32::try_from(number) {
            Ok(number) => {
                out.push(0x80);
                out.extend_from_slice(&number.to_be_bytes());
            }
            Err(_) => {
                out.push(0x81);
                out.extend_from_slice(&number.to_be_bytes());
            }
        },
    }
}

/// Appends a string without compression.
pub fn push_string(text: &[u8], out: &mut Vec<u8>) {
    push_len(text.len(), out);
    out.extend_from_slice(text);
}
