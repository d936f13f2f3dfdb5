//! The encoding of values in the maps that the deprecated `map` methods open.

use crate::codec::{Codec, Postcard, undecodable};
use crate::error::Error;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::borrow::Cow;
use std::sync::Once;

/// The codec of a map that has none of its own: each type encodes itself as a [`Value`]. No map records this codec.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct ValueCodec;

impl<V: Value> Codec<V> for ValueCodec {
    #[inline]
    fn encode<'a>(&self, value: &'a V) -> Result<Cow<'a, [u8]>, Error> {
        value.to_bytes()
    }

    #[inline]
    fn decode(&self, bytes: &[u8]) -> Result<V, Error> {
        V::from_borrowed_bytes(bytes)
    }

    #[inline]
    fn encode_in<'a>(&self, value: &'a V, buffer: &'a mut [u8]) -> Result<Cow<'a, [u8]>, Error> {
        value.to_bytes_in(buffer)
    }

    #[inline]
    fn decode_owned(&self, bytes: Vec<u8>) -> Result<V, Error> {
        V::from_bytes(bytes)
    }
}

/// A type that can be the value of a map with the [`ValueCodec`]. Every type that serde supports implements this trait, and is
/// encoded like [`Postcard`], except that decoding ignores bytes that are left over. [`Raw`] and [`Text`] are stored unchanged.
pub trait Value: Sized {
    /// Whether the type is encoded with postcard, and has any bytes at all.
    #[doc(hidden)]
    const IS_POSTCARD: bool = false;

    /// Encodes the value as bytes.
    ///
    /// # Errors
    /// Returns [`Error::Encode`] if the value can't be encoded.
    fn to_bytes(&self) -> Result<Cow<'_, [u8]>, Error>;

    /// Like `to_bytes`, but may use `buffer` instead of an allocation.
    ///
    /// # Errors
    /// As for `to_bytes`.
    #[doc(hidden)]
    #[inline]
    fn to_bytes_in<'a>(&'a self, _buffer: &'a mut [u8]) -> Result<Cow<'a, [u8]>, Error> {
        self.to_bytes()
    }

    /// Decodes a value.
    ///
    /// # Errors
    /// Returns [`Error::Decode`] if the bytes aren't a value of this type.
    fn from_bytes(bytes: Vec<u8>) -> Result<Self, Error>;

    /// Like `from_bytes`, for borrowed bytes.
    ///
    /// # Errors
    /// As for `from_bytes`.
    #[doc(hidden)]
    #[inline]
    fn from_borrowed_bytes(bytes: &[u8]) -> Result<Self, Error> {
        Self::from_bytes(bytes.to_vec())
    }
}

/// Bytes that are stored unchanged, to share values with Redis clients.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Raw(pub Vec<u8>);

/// UTF-8 text that is stored unchanged, to share values with Redis clients.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Text(pub String);

impl<T: Serialize + DeserializeOwned> Value for T {
    const IS_POSTCARD: bool = size_of::<T>() > 0;

    fn to_bytes(&self) -> Result<Cow<'_, [u8]>, Error> {
        Postcard.encode(self)
    }

    fn to_bytes_in<'a>(&'a self, buffer: &'a mut [u8]) -> Result<Cow<'a, [u8]>, Error> {
        Postcard.encode_in(self, buffer)
    }

    fn from_bytes(bytes: Vec<u8>) -> Result<T, Error> {
        Value::from_borrowed_bytes(&bytes)
    }

    fn from_borrowed_bytes(bytes: &[u8]) -> Result<T, Error> {
        let (value, rest) = postcard::take_from_bytes(bytes).map_err(undecodable)?;
        if !rest.is_empty() {
            warn_of_left_over(rest.len(), std::any::type_name::<T>());
        }
        Ok(value)
    }
}

#[cold]
fn warn_of_left_over(bytes: usize, type_name: &str) {
    static WARNED: Once = Once::new();
    WARNED.call_once(|| {
        tracing::warn!(
            bytes,
            type_name,
            "bytes were left over after decoding a stored value, so it was written for another type and the result may be \
             wrong (logged once); open the map with `open`, which refuses such values"
        );
    });
}

impl Value for Raw {
    #[inline]
    fn to_bytes(&self) -> Result<Cow<'_, [u8]>, Error> {
        Ok(Cow::Borrowed(&self.0))
    }

    fn from_bytes(bytes: Vec<u8>) -> Result<Raw, Error> {
        Ok(Raw(bytes))
    }
}

impl Value for Text {
    #[inline]
    fn to_bytes(&self) -> Result<Cow<'_, [u8]>, Error> {
        Ok(Cow::Borrowed(self.0.as_bytes()))
    }

    fn from_bytes(bytes: Vec<u8>) -> Result<Text, Error> {
        String::from_utf8(bytes).map(Text).map_err(|error| Error::Decode(error.to_string()))
    }
}

impl<T: Into<Vec<u8>>> From<T> for Raw {
    fn from(bytes: T) -> Raw {
        Raw(bytes.into())
    }
}

impl<T: Into<String>> From<T> for Text {
    fn from(text: T) -> Text {
        Text(text.into())
    }
}
