//! Counters: integers stored in decimal digits, as in Redis.

use super::{Caller, reply};
use crate::error::Error;
use ringdove_core::ids::MapId;
use std::fmt;

/// A handle to the integer that is stored at one key. Clones are cheap and refer to the same integer.
#[derive(Clone)]
pub struct Counter<C> {
    caller: C,
    map: MapId,
    key: Vec<u8>,
}

impl<C: Caller> Counter<C> {
    pub(super) fn new(caller: C, map: MapId, key: Vec<u8>) -> Counter<C> {
        Counter { caller, map, key }
    }

    /// Adds `by` to the counter, and returns the new value. A key that doesn't exist counts as 0.
    ///
    /// # Errors
    /// Returns [`Error::Command`] if the stored value isn't an integer, or the sum overflows.
    ///
    /// # Cancel safety
    /// If the future is dropped, the write may still take effect.
    pub async fn add(&self, by: i64) -> Result<i64, Error> {
        let by = by.to_string();
        reply::integer(self.caller.call(self.map, &[b"INCRBY", &self.key, by.as_bytes()]).await?)
    }

    /// Returns the value of the counter, or 0 if the key doesn't exist.
    ///
    /// # Errors
    /// Returns [`Error::Decode`] if the stored value isn't an integer.
    ///
    /// # Cancel safety
    /// Dropping the future changes no data.
    pub async fn get(&self) -> Result<i64, Error> {
        let stored = reply::bytes(self.caller.call(self.map, &[b"GET", &self.key]).await?)?;
        let Some(digits) = stored else { return Ok(0) };
        let integer = std::str::from_utf8(&digits).ok().and_then(|digits| digits.parse().ok());
        integer.ok_or_else(|| Error::Decode("not an integer".to_owned()))
    }

    /// Sets the value of the counter.
    ///
    /// # Errors
    /// Returns an [`Error`] if the command fails.
    ///
    /// # Cancel safety
    /// If the future is dropped, the write may still take effect.
    pub async fn set(&self, to: i64) -> Result<(), Error> {
        let to = to.to_string();
        reply::ok(self.caller.call(self.map, &[b"SET", &self.key, to.as_bytes()]).await?)
    }
}

impl<C> fmt::Debug for Counter<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Counter({}, {})", self.map, self.key.escape_ascii())
    }
}
