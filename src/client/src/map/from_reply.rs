//! Conversion of the results of scripts and functions to Rust types.

use super::reply;
use crate::error::Error;
use ringdove_core::resp::Reply;

/// A type that can hold the result of a script or a function.
///
/// | Lua result | Rust type |
/// |---|---|
/// | A number, which loses its fraction, or a string that contains a number | `i32`, `u32`, `i64`, `u64`, `usize`, `f64` |
/// | A boolean, `nil` or a number | `bool` |
/// | A string | `String`, [`Raw`] |
/// | A value of the map | None; use [`run_for_value`](super::ScriptCall::run_for_value) |
/// | `nil` or `false`, or another result | `Option<T>` |
/// | An array | `Vec<T>`, or a tuple of two to four types |
/// | Anything | [`Reply`], or `()` to ignore the result |
pub trait FromReply: Sized {
    /// Converts a reply.
    ///
    /// # Errors
    /// Returns [`Error::Decode`] if the reply isn't a value of this type.
    fn from_reply(reply: Reply) -> Result<Self, Error>;
}

/// A string in a result, which may have any bytes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Default)]
pub struct Raw(pub Vec<u8>);

impl<T: Into<Vec<u8>>> From<T> for Raw {
    fn from(bytes: T) -> Raw {
        Raw(bytes.into())
    }
}

/// Reports a failed conversion as `Error::Decode`, which tells the caller that the script has run.
fn decoded<T>(result: Result<T, Error>) -> Result<T, Error> {
    result.map_err(|error| match error {
        Error::Decode(text) | Error::UnexpectedReply(text) => Error::Decode(text),
        error => Error::Decode(error.to_string()),
    })
}

impl FromReply for Reply {
    fn from_reply(reply: Reply) -> Result<Reply, Error> {
        Ok(reply)
    }
}

impl FromReply for () {
    fn from_reply(_: Reply) -> Result<(), Error> {
        Ok(())
    }
}

impl FromReply for bool {
    fn from_reply(reply: Reply) -> Result<bool, Error> {
        Ok(reply != Reply::Null && decoded(reply::flag(reply))?)
    }
}

impl FromReply for String {
    fn from_reply(reply: Reply) -> Result<String, Error> {
        decoded(reply::text(reply))
    }
}

impl FromReply for Raw {
    fn from_reply(reply: Reply) -> Result<Raw, Error> {
        decoded(reply::raw(reply)).map(Raw)
    }
}

impl<T: FromReply> FromReply for Option<T> {
    fn from_reply(reply: Reply) -> Result<Option<T>, Error> {
        match reply {
            Reply::Null | Reply::Boolean(false) => Ok(None),
            reply => T::from_reply(reply).map(Some),
        }
    }
}

impl<T: FromReply> FromReply for Vec<T> {
    fn from_reply(reply: Reply) -> Result<Vec<T>, Error> {
        decoded(reply::set(reply))?.into_iter().map(T::from_reply).collect()
    }
}

macro_rules! numbers {
    ($($number:ty),+) => {$(
        impl FromReply for $number {
            fn from_reply(reply: Reply) -> Result<$number, Error> {
                let text = match reply {
                    Reply::Integer(number) => number.to_string(),
                    Reply::Double(number) => number.to_string(),
                    reply => String::from_reply(reply)?,
                };
                text.parse().map_err(|error| Error::Decode(format!("expected {}: {error}", stringify!($number))))
            }
        }
    )+};
}
numbers!(i32, u32, i64, u64, usize, f64);

macro_rules! tuple {
    ($($item:ident: $type:ident),+) => {
        impl<$($type: FromReply),+> FromReply for ($($type),+) {
            fn from_reply(reply: Reply) -> Result<Self, Error> {
                let [$($item),+] = decoded(reply::exactly(reply))?;
                Ok(($($type::from_reply($item)?),+))
            }
        }
    };
}
tuple!(a: A, b: B);
tuple!(a: A, b: B, c: C);
tuple!(a: A, b: B, c: C, d: D);
