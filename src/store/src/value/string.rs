//! Strings, which hold arbitrary bytes. A string is stored whole, and is reference-counted if it is large. Once a command
//! has changed a part of a long string, the string is stored in [pages](super::paged_string).

use super::paged_string::Pages;
use super::{EntryKind, Traits, Value};
use crate::rdb::{Codec, Encoded, RdbType, VERSION, push_len};
use ringdove_core::large::LargeValue;
use ringdove_core::number::parse_integer;
use std::borrow::Cow;
use std::ops::Range;

/// The longest string that Redis stores with the encoding `embstr`.
const EMBEDDED_BYTES_MAX: usize = 44;

pub(super) const TRAITS: Traits = Traits {
    name: "string",
    is_guarded: false,
    order: None,
    encoding: |value| match value.bytes.len() {
        _ if parse_integer(value.bytes).is_some() => "int",
        0..=EMBEDDED_BYTES_MAX => "embstr",
        _ => "raw",
    },
    rdb: Some(RDB),
};

pub(crate) const RDB_STRING: u8 = 0;

/// A decoded string is a single item.
pub(super) const RDB: Codec = Codec {
    types: &[RdbType {
        number: RDB_STRING,
        decode: |dump, items| dump.string(items).and_then(|string| items.push(&string)),
        scan: |file| file.string(),
    }],
    is_valid: |_| true,
    encode: |value, _, out| {
        let string: StringValue<'_> = value.as_string().unwrap_or(StringValue::EMPTY);
        out.push(RDB_STRING);
        push_len(string.len(), out);
        out.reserve(string.len());
        string.pieces(0..string.len()).for_each(|piece| out.extend_from_slice(piece));
        Encoded { version: VERSION, next: 0 }
    },
    commands: None,
};

/// A string as it is stored.
#[derive(Clone, Copy, Debug)]
pub enum StringValue<'a> {
    /// The bytes are contiguous.
    Whole {
        /// The bytes of the string.
        bytes: &'a [u8],
        /// The same bytes, if the string is large and has a reference-counted allocation.
        large: Option<&'a LargeValue>,
    },
    /// The bytes are divided into pages.
    Paged(Pages<'a>),
}

impl<'a> StringValue<'a> {
    /// The empty string, which stands for a missing key.
    pub const EMPTY: StringValue<'static> = StringValue::Whole { bytes: &[], large: None };

    /// The length in bytes.
    #[inline]
    pub fn len(&self) -> usize {
        match self {
            StringValue::Whole { bytes, .. } => bytes.len(),
            StringValue::Paged(pages) => pages.len(),
        }
    }

    /// Whether the string has no bytes.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// Whether the string is divided into pages, so that a part of it can be changed without copying the rest.
    pub fn is_paged(&self) -> bool {
        matches!(self, StringValue::Paged(_))
    }

    /// The part of `range` that lies within the string.
    #[inline]
    fn clamp(&self, range: Range<usize>) -> Range<usize> {
        let end: usize = range.end.min(self.len());
        range.start.min(end)..end
    }

    /// The bytes of `range` that exist, in consecutive pieces.
    #[inline]
    pub fn pieces(&self, range: Range<usize>) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let range: Range<usize> = self.clamp(range);
        let (whole, paged) = match *self {
            StringValue::Whole { bytes, .. } => (Some(&bytes[range]), None),
            StringValue::Paged(pages) => (None, Some(pages.pieces(range))),
        };
        whole.into_iter().chain(paged.into_iter().flatten())
    }

    /// The bytes of `range` that exist. They are copied if the string is paged.
    #[inline]
    pub fn read(&self, range: Range<usize>) -> Cow<'a, [u8]> {
        match *self {
            StringValue::Whole { bytes, .. } => Cow::Borrowed(&bytes[self.clamp(range)]),
            StringValue::Paged(_) => Cow::Owned(self.copy(range)),
        }
    }

    #[inline(never)]
    fn copy(&self, range: Range<usize>) -> Vec<u8> {
        let mut bytes: Vec<u8> = Vec::with_capacity(self.clamp(range.clone()).len());
        self.pieces(range).for_each(|piece| bytes.extend_from_slice(piece));
        bytes
    }

    /// The `N` bytes from `offset` on, with zeros beyond the end of the string.
    pub fn bytes_at<const N: usize>(&self, offset: usize) -> [u8; N] {
        let mut bytes: [u8; N] = [0; N];
        bytes.iter_mut().zip(self.pieces(offset..offset + N).flatten()).for_each(|(to, byte)| *to = *byte);
        bytes
    }
}

impl PartialEq<[u8]> for StringValue<'_> {
    fn eq(&self, mut other: &[u8]) -> bool {
        self.len() == other.len()
            && self.pieces(0..other.len()).all(|piece| other.split_off(..piece.len()) == Some(piece))
    }
}

impl<'a> Value<'a> {
    /// A string.
    #[inline]
    pub fn string(bytes: &'a (impl AsRef<[u8]> + ?Sized)) -> Value<'a> {
        Value::new(EntryKind::String, bytes.as_ref())
    }

    /// A string that is stored without copying if `large` is its reference-counted allocation.
    #[inline]
    pub fn shared_string(bytes: &'a [u8], large: Option<&'a LargeValue>) -> Value<'a> {
        Value { kind: EntryKind::String, bytes, large, elements: None }
    }

    /// The bytes of a string that is stored whole; `None` for any other value.
    pub fn whole_string(&self) -> Option<&'a [u8]> {
        self.bytes_of(EntryKind::String)
    }

    /// The string; `None` if the value is of another kind.
    #[inline]
    pub fn as_string(&self) -> Option<StringValue<'a>> {
        match self.kind {
            EntryKind::String => Some(StringValue::Whole { bytes: self.bytes, large: self.large }),
            _ => Some(StringValue::Paged(Pages(self.collection(EntryKind::PagedString)?))),
        }
    }
}
