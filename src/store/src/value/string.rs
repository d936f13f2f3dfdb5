//! Strings, which hold arbitrary bytes. A string is stored whole, and is reference-counted if it is large. Once a command
//! has changed a part of a long string, the string is stored in [pages](super::paged_string).

use super::paged_string::Pages;
use super::{EntryKind, Value};
use ringdove_core::large::LargeValue;
use ringdove_core::limits::VALUE_BYTES_MAX;
use std::borrow::Cow;
use std::ops::Range;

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
        let piece: &[u8] = match self {
            StringValue::Whole { bytes, .. } => bytes.get(offset..).unwrap_or_default(),
            StringValue::Paged(pages) if offset < VALUE_BYTES_MAX as usize => pages.rest_of_page(offset),
            StringValue::Paged(_) => &[],
        };
        if let Some(bytes) = piece.first_chunk() {
            return *bytes;
        }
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
        Value::new(EntryKind::STRING, bytes.as_ref())
    }

    /// A string that is stored without copying if `large` is its reference-counted allocation.
    #[inline]
    pub fn shared_string(bytes: &'a [u8], large: Option<&'a LargeValue>) -> Value<'a> {
        Value { kind: EntryKind::STRING, bytes, large, elements: None }
    }

    /// The bytes of a string that is stored whole; `None` for any other value.
    pub fn whole_string(&self) -> Option<&'a [u8]> {
        self.bytes_of(EntryKind::STRING)
    }

    /// The string; `None` if the value is of another kind.
    #[inline]
    pub fn as_string(&self) -> Option<StringValue<'a>> {
        match self.kind {
            EntryKind::STRING => Some(StringValue::Whole { bytes: self.bytes, large: self.large }),
            _ => Some(StringValue::Paged(Pages(self.collection(EntryKind::PAGED_STRING)?))),
        }
    }
}
