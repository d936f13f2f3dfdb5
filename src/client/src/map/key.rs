//! Encoding of keys.

use crate::codec::{Codec, Json};
use crate::error::Error;
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::borrow::Cow;

/// A type that can be a map's key. Different keys must have different bytes.
///
/// Strings and bytes are stored unchanged, and integers in decimal digits, so that Redis clients
/// see the same keys. Wrap any other type in [`JsonKey`], or implement this trait. The following type has the bytes that `Coded` wrote
/// before version 0.6.0:
///
/// ```
/// use ringdove_client::Error;
/// use ringdove_client::codec::{Codec, Postcard};
/// use ringdove_client::map::Key;
/// use std::borrow::Cow;
///
/// struct PostcardKey<T>(T);
///
/// impl<T: serde::Serialize + serde::de::DeserializeOwned> Key for PostcardKey<T> {
///     type Owned = Self;
///
///     fn to_bytes(&self) -> Result<Cow<'_, [u8]>, Error> {
///         Postcard.encode(&self.0)
///     }
///
///     fn from_bytes(bytes: Vec<u8>) -> Result<Self, Error> {
///         Postcard.decode(&bytes).map(PostcardKey)
///     }
/// }
///
/// assert_eq!(*PostcardKey((1u8, true)).to_bytes()?, [1, 1]);
/// # Ok::<(), Error>(())
/// ```
pub trait Key {
    /// The type of the keys that a scan returns.
    type Owned;

    /// Encodes the key as bytes.
    ///
    /// # Errors
    /// Returns [`Error::Encode`] if the key can't be encoded.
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

    /// Decodes a key.
    ///
    /// # Errors
    /// Returns [`Error::Decode`] if the bytes aren't a key of this type.
    fn from_bytes(bytes: Vec<u8>) -> Result<Self::Owned, Error>;
}

/// A key, a field or a member of any type that serde supports, encoded as [`Json`]. Two keys are equal if their text is, so a
/// type that gains or reorders fields no longer finds its earlier keys, although it can still read them.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct JsonKey<T>(pub T);

impl<T: Serialize + DeserializeOwned> Key for JsonKey<T> {
    type Owned = JsonKey<T>;

    fn to_bytes(&self) -> Result<Cow<'_, [u8]>, Error> {
        Json.encode(&self.0)
    }

    fn from_bytes(bytes: Vec<u8>) -> Result<JsonKey<T>, Error> {
        Json.decode(&bytes).map(JsonKey)
    }
}

impl Key for str {
    type Owned = String;

    #[inline]
    fn to_bytes(&self) -> Result<Cow<'_, [u8]>, Error> {
        Ok(Cow::Borrowed(self.as_bytes()))
    }

    fn from_bytes(bytes: Vec<u8>) -> Result<String, Error> {
        String::from_utf8(bytes).map_err(|error| Error::Decode(error.to_string()))
    }
}

impl Key for String {
    type Owned = String;

    #[inline]
    fn to_bytes(&self) -> Result<Cow<'_, [u8]>, Error> {
        self.as_str().to_bytes()
    }

    fn from_bytes(bytes: Vec<u8>) -> Result<String, Error> {
        str::from_bytes(bytes)
    }
}

impl Key for [u8] {
    type Owned = Vec<u8>;

    #[inline]
    fn to_bytes(&self) -> Result<Cow<'_, [u8]>, Error> {
        Ok(Cow::Borrowed(self))
    }

    fn from_bytes(bytes: Vec<u8>) -> Result<Vec<u8>, Error> {
        Ok(bytes)
    }
}

impl Key for Vec<u8> {
    type Owned = Vec<u8>;

    #[inline]
    fn to_bytes(&self) -> Result<Cow<'_, [u8]>, Error> {
        Ok(Cow::Borrowed(self))
    }

    fn from_bytes(bytes: Vec<u8>) -> Result<Vec<u8>, Error> {
        Ok(bytes)
    }
}

macro_rules! integer_keys {
    ($($integer:ty),*) => {$(
        impl Key for $integer {
            type Owned = $integer;

            fn to_bytes(&self) -> Result<Cow<'_, [u8]>, Error> {
                Ok(Cow::Owned(itoa::Buffer::new().format(*self).as_bytes().to_vec()))
            }

            #[inline]
            fn to_bytes_in<'a>(&'a self, buffer: &'a mut [u8]) -> Result<Cow<'a, [u8]>, Error> {
                let mut digits = itoa::Buffer::new();
                let digits = digits.format(*self).as_bytes();
                let Some(used) = buffer.get_mut(..digits.len()) else { return Key::to_bytes(self) };
                used.copy_from_slice(digits);
                Ok(Cow::Borrowed(used))
            }

            fn from_bytes(bytes: Vec<u8>) -> Result<$integer, Error> {
                let text = str::from_bytes(bytes)?;
                text.parse().map_err(|_| Error::Decode(format!("{text:?} is not a valid {}", stringify!($integer))))
            }
        }
    )*};
}

integer_keys!(u8, u16, u32, u64, u128, usize, i8, i16, i32, i64, i128, isize);

#[cfg(test)]
mod tests {
    use super::*;

    fn comes_back<K: Key<Owned = K> + PartialEq + std::fmt::Debug>(key: K, bytes: &[u8]) {
        assert_eq!(&*key.to_bytes().unwrap(), bytes);
        for len in [0, bytes.len() - 1, bytes.len(), 32] {
            assert_eq!(&*key.to_bytes_in(&mut vec![0; len]).unwrap(), bytes);
        }
        assert_eq!(K::from_bytes(bytes.to_vec()), Ok(key));
    }

    #[test]
    fn keys_are_what_redis_clients_see() {
        comes_back("user:1".to_owned(), b"user:1");
        comes_back(vec![0, 255], &[0, 255]);
        comes_back(-42i64, b"-42");
        comes_back(7u128, b"7");
        comes_back(JsonKey((1u8, true)), b"[1,true]");
    }

    #[test]
    fn other_bytes_are_refused() {
        assert!(matches!(u8::from_bytes(b"256".to_vec()), Err(Error::Decode(_))));
        assert!(matches!(str::from_bytes(vec![0xff]), Err(Error::Decode(_))));
    }
}
