//! Follows the value of one key.
//!
//! Each request waits at the key's primary until the key has another version than the last one received. Every reply is
//! therefore as current as a read, and no change can fall between two requests.

use super::target::Target;
use super::{BorrowKey, Caller, Key, Map, reply};
use crate::codec::{Codec, Json};
use crate::error::Error;
use futures_util::stream::{self, BoxStream, Stream, StreamExt};
use std::fmt;
use std::marker::PhantomData;
use std::pin::Pin;
use std::sync::{Mutex, PoisonError};
use std::task::{Context, Poll};
use std::time::Duration;

/// How long one request waits, in milliseconds. The next request finds out whether its node is still the primary.
const WAIT_MS: &[u8] = b"10000";
/// A version that no key has.
const UNKNOWN: i64 = -1;
/// The pause after an error.
const PAUSE: Duration = Duration::from_millis(500);

type Changes = BoxStream<'static, Result<Option<Vec<u8>>, Error>>;

/// The values of one key, as a [`Stream`]. [`Map::watch`] creates it.
///
/// The first item is the key's current value, and each further item is its value after a later write, which may only
/// have changed its expiry. `None` stands for a key
/// that is missing, was deleted or has expired. A watch that is read slowly skips values. It never returns to an earlier
/// value, and always arrives at the latest one, also across a failover.
///
/// An error does not end the stream, except for [`Error::ShutDown`]. After [`Error::Decode`], the watch waits for the next
/// write. After other errors, such as a long outage, it tries again.
#[must_use = "a watch does nothing unless it is polled"]
pub struct Watch<V, E = Json> {
    /// The mutex only makes the watch `Sync`, and is never locked.
    changes: Mutex<Changes>,
    codec: E,
    values: PhantomData<fn() -> V>,
}

impl<K: Key + ?Sized, V, C: Caller + 'static, E: Codec<V>> Map<K, V, C, E> {
    /// Follows the value of a key. Watching is no use of the key, so it does not keep an idle entry alive.
    ///
    /// # Errors
    /// Returns [`Error::Encode`] if the key can't be encoded.
    pub fn watch<Q: Key + ?Sized>(&self, key: &Q) -> Result<Watch<V, E>, Error>
    where
        K: BorrowKey<Q>,
    {
        let target = Target::new(self.caller.clone(), self.id, &key.to_bytes()?);
        Ok(Watch { changes: Mutex::new(changes(target)), codec: self.codec.clone(), values: PhantomData })
    }
}

struct Position {
    target: Target,
    version: i64,
    /// The error of the latest request.
    error: Option<Error>,
}

impl Position {
    async fn advance(&mut self) -> Result<Option<Vec<u8>>, Error> {
        loop {
            let changed =
                self.target.call("RD.GETWAIT", &[self.version.to_string().as_bytes(), WAIT_MS]).await?;
            if let Some((value, version)) = reply::pair(changed)? {
                self.version = reply::integer(version)?;
                return reply::bytes(value);
            }
        }
    }
}

fn changes(target: Target) -> Changes {
    let changes =
        stream::unfold(Position { target, version: UNKNOWN, error: None }, async |mut position: Position| {
            match position.error.take() {
                Some(Error::ShutDown) => return None,
                // The caller has seen an error in place of the value, so it gets the current value again.
                Some(_) => {
                    position.version = UNKNOWN;
                    tokio::time::sleep(PAUSE).await;
                }
                None => {}
            }
            let changed: Result<Option<Vec<u8>>, Error> = position.advance().await;
            position.error = changed.as_ref().err().cloned();
            Some((changed, position))
        });
    changes.fuse().boxed()
}

impl<V, E: Codec<V>> Watch<V, E> {
    /// Waits for the next value. Returns `None` once the embedded node has stopped.
    ///
    /// # Cancel safety
    /// Dropping the future loses nothing, because the watch keeps its request.
    pub async fn next(&mut self) -> Option<Result<Option<V>, Error>> {
        StreamExt::next(self).await
    }
}

impl<V, E> Unpin for Watch<V, E> {}

impl<V, E: Codec<V>> Stream for Watch<V, E> {
    type Item = Result<Option<V>, Error>;

    fn poll_next(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        let Watch { changes, codec, .. } = &mut *self;
        let decode = |bytes: Option<Vec<u8>>| bytes.map(|bytes| codec.decode_owned(bytes)).transpose();
        let changes: &mut Changes = changes.get_mut().unwrap_or_else(PoisonError::into_inner);
        changes.poll_next_unpin(cx).map(|item| item.map(|changed| changed.and_then(decode)))
    }
}

impl<V, E> fmt::Debug for Watch<V, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").finish_non_exhaustive()
    }
}
