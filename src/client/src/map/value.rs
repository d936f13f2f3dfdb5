//! Encoding of values.

use crate::error::Error;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::borrow::Cow;

/// A type that can be a map's value. Every type that serde supports implements this trait, and is encoded with
/// postcard. [`Raw`] and [`Text`] are stored unchanged.
pub trait Value: Sized {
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
    fn to_bytes(&self) -> Result<Cow<'_, [u8]>, Error> {
        let bytes = postcard::to_stdvec(self).map_err(|error| Error::Encode(error.to_string()))?;
        Ok(Cow::Owned(bytes))
    }

    fn to_bytes_in<'a>(&'a self, buffer: &'a mut [u8]) -> Result<Cow<'a, [u8]>, Error> {
        match postcard::to_slice(self, buffer) {
            Ok(used) => Ok(Cow::Borrowed(used)),
            // The buffer is probably too short. If there is another cause, `to_bytes` reports it.
            Err(_) => self.to_bytes(),
        }
    }

    fn from_bytes(bytes: Vec<u8>) -> Result<T, Error> {
        Value::from_borrowed_bytes(&bytes)
    }

    fn from_borrowed_bytes(bytes: &[u8]) -> Result<T, Error> {
        postcard::from_bytes(bytes).map_err(|error| Error::Decode(error.to_string()))
    }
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
