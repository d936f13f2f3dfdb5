//! The encoding of an entry's fields and values.
//!
//! The first byte holds the tag of the entry's block (3 bits) and the number of a shared list of field names (5 bits).
//! The values follow. If the number is 0, fields and values alternate instead. Each string begins with a varint. An
//! even varint is twice the length of the bytes that follow. An odd varint `2n + 1` stands for the decimal digits of `n`.

use super::{StreamId, varint};
use arrayvec::ArrayVec;
use smallvec::SmallVec;
use std::ops::Deref;

/// The most lists of field names that a stream shares. A list never changes, and lasts as long as the stream.
pub(super) const FIELD_LISTS_MAX: u8 = 31;
/// The longest list of field names that is shared, in bytes.
pub(super) const FIELD_LIST_BYTES_MAX: usize = 1_024;
/// The list number of an entry that contains its own field names.
pub(super) const OWN_FIELDS: u8 = 0;
/// The most digits of a string that is stored as a number.
const DIGITS_MAX: usize = 18;

pub(super) type Buffer = SmallVec<u8, 256>;

/// Appends the encoding of a field or a value.
#[inline]
pub(super) fn push_text(text: &[u8], out: &mut Buffer) {
    if matches!(text, [b'0'] | [b'1'..=b'9', ..])
        && text.len() <= DIGITS_MAX
        && text.iter().all(u8::is_ascii_digit)
    {
        let number = text.iter().fold(0, |number, digit| number * 10 + u64::from(digit - b'0'));
        return varint::write(number << 1 | 1, |byte| out.push(byte));
    }
    varint::write((text.len() as u64) << 1, |byte| out.push(byte));
    out.extend_from_slice_copy(text);
}

/// Takes the varint of the next string, and the bytes that belong to it.
#[inline]
fn take_raw<'a>(rest: &mut &'a [u8]) -> Option<(u64, &'a [u8])> {
    let head = (!rest.is_empty()).then(|| varint::take(rest))?;
    Some((head, rest.split_off(..if head & 1 == 0 { (head >> 1) as usize } else { 0 })?))
}

/// A field or a value of an entry. It dereferences to its bytes.
#[derive(Clone, Debug)]
pub enum Text<'a> {
    /// A string that is stored as it is.
    Stored(&'a [u8]),
    /// A string that is stored as a number.
    Digits(ArrayVec<u8, 20>),
}

impl<'a> Text<'a> {
    #[inline]
    fn of((head, bytes): (u64, &'a [u8])) -> Text<'a> {
        match head & 1 {
            0 => Text::Stored(bytes),
            _ => Text::Digits(itoa::Buffer::new().format(head >> 1).bytes().collect()),
        }
    }
}

impl Deref for Text<'_> {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        match self {
            Text::Stored(bytes) => bytes,
            Text::Digits(digits) => digits,
        }
    }
}

/// An entry of a stream.
#[derive(Clone, Copy, Debug)]
pub struct Entry<'a> {
    /// The entry's ID.
    pub id: StreamId,
    /// The shared list of field names; `None` if `body` contains the names.
    pub(super) fields: Option<&'a [u8]>,
    pub(super) body: &'a [u8],
}

impl<'a> Entry<'a> {
    /// The fields with their values. If the shared list is too short, the remaining fields have empty names.
    #[inline]
    pub fn pairs(&self) -> impl Iterator<Item = (Text<'a>, Text<'a>)> + use<'a> {
        let Entry { mut fields, mut body, .. } = *self;
        std::iter::from_fn(move || {
            let field = match &mut fields {
                Some(fields) => take_raw(fields).unwrap_or_default(),
                None => take_raw(&mut body)?,
            };
            Some((Text::of(field), Text::of(take_raw(&mut body)?)))
        })
    }

    /// The number of [pairs](Entry::pairs).
    #[inline]
    pub fn pair_count(&self) -> usize {
        let mut body = self.body;
        let strings = std::iter::from_fn(|| take_raw(&mut body)).count();
        if self.fields.is_some() { strings } else { strings / 2 }
    }
}
