//! How the values of a map become bytes.
//!
//! | Codec | Values | Use it |
//! |---|---|---|
//! | [`Json`] | anything that serde supports | by default. Structs can change, and Redis clients and scripts can read the values |
//! | [`Postcard`] | most that serde supports | for small and fast values whose types never change |
//! | [`Utf8`] | strings, numbers, and others with `Display` and `FromStr` | for text that Redis clients also use |
//! | [`Binary`] | `Vec<u8>` and `Bytes` | for bytes that are stored unchanged |
//!
//! A codec of your own implements [`Encoding`] and [`Codec`]:
//!
//! ```
//! use ringdove_client::Error;
//! use ringdove_client::codec::{Codec, Encoding};
//! use std::borrow::Cow;
//!
//! #[derive(Clone)]
//! struct BigEndian;
//!
//! impl Encoding for BigEndian {
//!     fn name(&self) -> &str {
//!         "big-endian"
//!     }
//! }
//!
//! impl Codec<u32> for BigEndian {
//!     fn encode<'a>(&self, value: &'a u32) -> Result<Cow<'a, [u8]>, Error> {
//!         Ok(value.to_be_bytes().to_vec().into())
//!     }
//!
//!     fn decode(&self, bytes: &[u8]) -> Result<u32, Error> {
//!         bytes.try_into().map(u32::from_be_bytes).map_err(|_| Error::Decode("expected 4 bytes".into()))
//!     }
//! }
//!
//! assert_eq!(BigEndian.decode(&BigEndian.encode(&7)?)?, 7);
//! # Ok::<(), Error>(())
//! ```

mod survey;
#[cfg(test)]
mod tests;

pub(crate) use survey::Nulls;

use crate::error::Error;
use bytes::Bytes;
use serde::Serialize;
use serde::de::DeserializeOwned;
use serde_json::de::{Deserializer, SliceRead};
use std::any::type_name;
use std::borrow::Cow;
use std::fmt::Display;
use std::str::FromStr;
use survey::{Unread, fingerprint};

/// A codec that a named map can record.
pub trait Encoding: Clone + Send + Sync {
    /// The name that the map records, which has 1 to 64 visible ASCII characters. Codecs with the same name must be able to
    /// read each other's values.
    fn name(&self) -> &str;
}

/// Converts values of type `V` to bytes and back.
pub trait Codec<V>: Clone + Send + Sync {
    /// Encodes a value.
    ///
    /// # Errors
    /// Returns [`Error::Encode`] if the codec cannot represent the value. Only [`Json`] also checks that it can decode the bytes.
    fn encode<'a>(&self, value: &'a V) -> Result<Cow<'a, [u8]>, Error>;

    /// Decodes a value.
    ///
    /// # Errors
    /// Returns [`Error::Decode`] if the bytes aren't a value of this type.
    fn decode(&self, bytes: &[u8]) -> Result<V, Error>;

    /// Like `encode`, but may use `buffer` instead of an allocation.
    #[doc(hidden)]
    #[inline]
    fn encode_in<'a>(&self, value: &'a V, _buffer: &'a mut [u8]) -> Result<Cow<'a, [u8]>, Error> {
        self.encode(value)
    }

    /// Like `decode`, but may keep the allocation.
    #[doc(hidden)]
    #[inline]
    fn decode_owned(&self, bytes: Vec<u8>) -> Result<V, Error> {
        self.decode(&bytes)
    }
}

/// A codec that stores an [`Integer`] as decimal digits, so that nodes can add to it.
#[diagnostic::on_unimplemented(
    message = "`increment` needs a codec that stores integers as digits, and `{Self}` does not",
    note = "open the map with the default codec, or with `Utf8`"
)]
pub trait Decimal: Encoding {}

/// The types that can hold every result of `increment`: `i64`, and `u64` for a counter that only grows.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot hold every result of `increment`",
    note = "use `i64`, or `u64` for a counter that only grows"
)]
pub trait Integer: Display + TryFrom<i64> + sealed::Sealed {}

mod sealed {
    pub trait Sealed {}
    impl Sealed for i64 {}
    impl Sealed for u64 {}
}

impl Integer for i64 {}
impl Integer for u64 {}

/// JSON, the default codec. Fields are stored with their names, so a struct can lose, reorder and, with `#[serde(default)]`,
/// gain fields.
///
/// Each value is decoded once before it is written, and is refused unless it comes back with the same structure. That refuses:
///
/// - NaN and infinity, a map whose keys are not strings or numbers, and more than 127 levels of nesting;
/// - a `Some` whose content becomes null, such as `Some(None)`, and a flattened `Option` that would change;
/// - a variant of an untagged enum that would be read as a variant with other fields;
/// - in a tagged enum or a flattened struct, a field with `skip_deserializing` whose default has another structure.
///
/// The codec cannot protect a type that does not read what it writes. A field that is read under another name gets its default, and
/// of two untagged variants with the same fields, the first is returned.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Json;

/// The compact [postcard](https://postcard.jamesmunns.com/wire-format) format.
///
/// It stores neither names nor types, so bytes that were written for another type may decode as a wrong value. It cannot read
/// types that need a self-describing format, such as `serde_json::Value` and enums with `#[serde(tag)]`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Postcard;

/// Text without quotes, as `Display` writes it and `FromStr` reads it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Utf8;

/// Bytes that are stored unchanged.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Binary;

macro_rules! encodings {
    ($($codec:ident = $name:literal),+) => {$(
        impl Encoding for $codec {
            fn name(&self) -> &str {
                $name
            }
        }
    )+};
}
encodings!(Json = "json", Postcard = "postcard", Utf8 = "text", Binary = "bytes");

impl Decimal for Json {}
impl Decimal for Utf8 {}

pub(crate) fn unencodable(error: impl Display) -> Error {
    Error::Encode(error.to_string())
}

pub(crate) fn undecodable(error: impl Display) -> Error {
    Error::Decode(error.to_string())
}

/// Encodes a value as JSON, with the checks that need no decoding. Also returns the fingerprint of the value.
pub(crate) fn to_json(value: &(impl Serialize + ?Sized), nulls: Nulls) -> Result<(Vec<u8>, u64), Error> {
    let written: u64 = fingerprint(value, &Unread::new(), nulls).map_err(unencodable)?;
    Ok((serde_json::to_vec(value).map_err(unencodable)?, written))
}

/// Decodes all of `input`.
pub(crate) fn from_json<V: DeserializeOwned>(mut input: Deserializer<SliceRead<'_>>) -> Result<V, Error> {
    V::deserialize(&mut input)
        .and_then(|value| input.end().map(|()| value))
        .map_err(|error| Error::Decode(format!("not a {} in JSON: {error}", type_name::<V>())))
}

impl<V: Serialize + DeserializeOwned> Codec<V> for Json {
    fn encode<'a>(&self, value: &'a V) -> Result<Cow<'a, [u8]>, Error> {
        let mut unread: Unread = Unread::new();
        // Decoding shows whether the type can tell `Some(None)` from `None`.
        let (bytes, mut written): (Vec<u8>, u64) = to_json(value, Nulls::Anywhere)?;
        let note_unread = |path: serde_ignored::Path<'_>| {
            if let serde_ignored::Path::Map { key, .. } = path {
                unread.insert(key);
            }
        };
        let read: V = serde_ignored::deserialize(&mut Deserializer::from_slice(&bytes), note_unread)
            .map_err(|error| {
                Error::Encode(format!("the value could not be read again from JSON: {error}"))
            })?;
        if !unread.is_empty() {
            written = fingerprint(value, &unread, Nulls::Anywhere).map_err(unencodable)?;
        }
        match fingerprint(&read, &unread, Nulls::Anywhere).is_ok_and(|it| it == written) {
            true => Ok(Cow::Owned(bytes)),
            false => Err(Error::Encode(format!(
                "JSON would return another {}. The documentation of `codec::Json` lists the causes, such as `Some(None)`",
                type_name::<V>()
            ))),
        }
    }

    fn decode(&self, bytes: &[u8]) -> Result<V, Error> {
        from_json(Deserializer::from_slice(bytes))
    }
}

impl<V: Serialize + DeserializeOwned> Codec<V> for Postcard {
    fn encode<'a>(&self, value: &'a V) -> Result<Cow<'a, [u8]>, Error> {
        postcard::to_vec(value).map(Cow::Owned).map_err(unencodable)
    }

    #[inline]
    fn decode(&self, bytes: &[u8]) -> Result<V, Error> {
        match postcard::take_from_bytes(bytes).map_err(undecodable)? {
            (value, []) => Ok(value),
            (_, rest) => Err(left_over(rest.len(), type_name::<V>())),
        }
    }

    #[inline]
    fn encode_in<'a>(&self, value: &'a V, buffer: &'a mut [u8]) -> Result<Cow<'a, [u8]>, Error> {
        match postcard::to_slice(value, buffer) {
            Ok(used) => Ok(Cow::Borrowed(used)),
            // The buffer is probably too short. If there is another cause, `encode` reports it.
            Err(_) => self.encode(value),
        }
    }
}

#[cold]
fn left_over(bytes: usize, type_name: &str) -> Error {
    Error::Decode(format!(
        "{bytes} bytes are left after a {type_name}, so the value was written for another type"
    ))
}

impl<V: Display + FromStr<Err: Display>> Codec<V> for Utf8 {
    fn encode<'a>(&self, value: &'a V) -> Result<Cow<'a, [u8]>, Error> {
        Ok(Cow::Owned(value.to_string().into_bytes()))
    }

    fn decode(&self, bytes: &[u8]) -> Result<V, Error> {
        str::from_utf8(bytes).map_err(undecodable)?.parse().map_err(undecodable)
    }
}

macro_rules! binary {
    ($($bytes:ty),+) => {$(
        impl Codec<$bytes> for Binary {
            #[inline]
            fn encode<'a>(&self, value: &'a $bytes) -> Result<Cow<'a, [u8]>, Error> {
                Ok(Cow::Borrowed(value))
            }

            fn decode(&self, bytes: &[u8]) -> Result<$bytes, Error> {
                self.decode_owned(bytes.to_vec())
            }

            fn decode_owned(&self, bytes: Vec<u8>) -> Result<$bytes, Error> {
                Ok(<$bytes>::from(bytes))
            }
        }
    )+};
}
binary!(Vec<u8>, Bytes);
