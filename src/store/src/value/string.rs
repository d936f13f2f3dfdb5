//! Strings, which hold arbitrary bytes. Large strings are reference-counted.

use super::{EntryKind, Traits, Value};
use crate::rdb::{Codec, Encoded, RdbType, VERSION, push_string};
use ringdove_core::large::LargeValue;
use ringdove_core::number::parse_integer;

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
const RDB: Codec = Codec {
    types: &[RdbType {
        number: RDB_STRING,
        decode: |dump, items| dump.string(items).and_then(|string| items.push(&string)),
        scan: |file| file.string(),
    }],
    is_valid: |_| true,
    encode: |value, _, out| {
        out.push(RDB_STRING);
        push_string(value.bytes, out);
        Encoded { version: VERSION, next: 0 }
    },
    commands: None,
};

/// A string as it is stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StringValue<'a> {
    /// The bytes of the string.
    pub bytes: &'a [u8],
    /// The same bytes, if the string is large and has a reference-counted allocation.
    pub large: Option<&'a LargeValue>,
}

impl<'a> Value<'a> {
    /// A string.
    #[inline]
    pub fn string(bytes: &'a (impl AsRef<[u8]> + ?Sized)) -> Value<'a> {
        Value::new(EntryKind::String, bytes.as_ref())
    }

    /// The string; `None` if the value is of another kind.
    #[inline]
    pub fn as_string(&self) -> Option<StringValue<'a>> {
        let bytes = self.bytes_of(EntryKind::String)?;
        Some(StringValue { bytes, large: self.large })
    }
}

impl<'a> From<StringValue<'a>> for Value<'a> {
    #[inline]
    fn from(string: StringValue<'a>) -> Value<'a> {
        Value { kind: EntryKind::String, bytes: string.bytes, large: string.large, elements: None }
    }
}
