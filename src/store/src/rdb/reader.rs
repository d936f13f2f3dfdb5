//! Decodes the primitives of RDB from a byte slice: lengths, strings and sequences of strings.

use super::{DumpError, Items};
use std::borrow::Cow;

/// The most bytes that a back-reference of LZF copies.
const REFERENCE_BYTES_MAX: usize = 264;

/// A length, or how a string is encoded.
pub enum Length {
    /// A length.
    Plain(u64),
    /// The string is an integer of 1, 2 or 4 bytes (0 to 2), or compressed (3).
    Special(u8),
}

/// A cursor over the bytes that are not yet decoded.
#[derive(Clone)]
pub struct Reader<'a>(&'a [u8]);

impl<'a> Reader<'a> {
    /// Starts at the first of these bytes.
    pub fn new(bytes: &'a [u8]) -> Reader<'a> {
        Reader(bytes)
    }

    /// Whether nothing is left.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Reads `len` bytes.
    pub fn take(&mut self, len: usize) -> Result<&'a [u8], DumpError> {
        let (taken, rest) = self.0.split_at_checked(len).ok_or(DumpError::Format)?;
        self.0 = rest;
        Ok(taken)
    }

    /// Returns the bytes that are left.
    pub fn rest(&self) -> &'a [u8] {
        self.0
    }

    /// Returns the bytes that `read` consumes.
    pub fn span(
        &mut self,
        read: impl FnOnce(&mut Reader<'a>) -> Result<(), DumpError>,
    ) -> Result<&'a [u8], DumpError> {
        let before: &[u8] = self.0;
        read(self)?;
        Ok(&before[..before.len() - self.0.len()])
    }

    /// Reads `N` bytes.
    pub fn array<const N: usize>(&mut self) -> Result<[u8; N], DumpError> {
        let (taken, rest) = self.0.split_first_chunk().ok_or(DumpError::Format)?;
        self.0 = rest;
        Ok(*taken)
    }

    /// Reads one byte.
    pub fn byte(&mut self) -> Result<u8, DumpError> {
        self.array().map(|[byte]| byte)
    }

    /// Returns the next byte without consuming it.
    pub fn peek(&self) -> Result<u8, DumpError> {
        self.0.first().copied().ok_or(DumpError::Format)
    }

    /// Reads a length, or the encoding of a string.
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
        Ok(Length::Plain(length))
    }

    /// Reads a count. It is untrusted: the input may hold fewer items than it announces.
    pub fn count(&mut self) -> Result<usize, DumpError> {
        self.number().and_then(to_usize)
    }

    /// Reads a number that is encoded like a length.
    pub fn number(&mut self) -> Result<u64, DumpError> {
        match self.length()? {
            Length::Plain(number) => Ok(number),
            Length::Special(_) => Err(DumpError::Format),
        }
    }

    /// Reads a string in any encoding. Decompression counts against the allocation limit of `items`, but no item is
    /// appended.
    pub fn string(&mut self, items: &mut Items) -> Result<Cow<'a, [u8]>, DumpError> {
        let number = match self.length()? {
            Length::Plain(len) => return self.take(to_usize(len)?).map(Cow::Borrowed),
            Length::Special(0) => i64::from(i8::from_le_bytes(self.array()?)),
            Length::Special(1) => i64::from(i16::from_le_bytes(self.array()?)),
            Length::Special(2) => i64::from(i32::from_le_bytes(self.array()?)),
            Length::Special(3) => {
                let (packed_len, len) = (self.count()?, self.count()?);
                let packed = self.take(packed_len)?;
                if len > packed_len.saturating_mul(REFERENCE_BYTES_MAX) {
                    return Err(DumpError::Format);
                }
                items.spend(len)?;
                return decompress(packed, len).map(Cow::Owned).ok_or(DumpError::Format);
            }
            Length::Special(_) => return Err(DumpError::Format),
        };
        Ok(Cow::Owned(number.to_string().into_bytes()))
    }

    /// Skips a string in any encoding.
    pub fn skip_string(&mut self) -> Result<(), DumpError> {
        let len = match self.length()? {
            Length::Plain(len) => to_usize(len)?,
            Length::Special(width @ 0..3) => 1 << width,
            Length::Special(3) => {
                let (packed_len, _len) = (self.count()?, self.count()?);
                packed_len
            }
            Length::Special(_) => return Err(DumpError::Format),
        };
        self.take(len).map(drop)
    }

    /// Reads a count of elements, and then `per_element` strings for each element.
    pub fn strings(&mut self, per_element: usize, items: &mut Items) -> Result<(), DumpError> {
        let count = self.count()?;
        for _ in 0..count.checked_mul(per_element).ok_or(DumpError::Format)? {
            let string = self.string(items)?;
            items.push(&string)?;
        }
        Ok(())
    }
}

fn to_usize(number: u64) -> Result<usize, DumpError> {
    usize::try_from(number).map_err(|_| DumpError::Format)
}

/// Decompresses LZF, which consists of literal runs of up to 32 bytes and back-references that copy up to 264 of the
/// last 8,192 bytes. Returns `None` unless the result has exactly `len` bytes.
fn decompress(packed: &[u8], len: usize) -> Option<Vec<u8>> {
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
