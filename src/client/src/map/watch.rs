//! Follows the value of one key.
//!
//! Each request waits at the key's primary until the key has another version than the last one received. Every reply is
//! therefore as current as a read, and no change can fall between two requests.

use super::target::Target;
use super::{BorrowKey, Caller, Key, Map, reply};
use crate::codec::{Codec, Json};
use crate::error::Error;
use crate::task::Task;
use futures_util::stream::{Stream, StreamExt};
use std::fmt;
use std::marker::PhantomData;
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

/// How long one request waits, in milliseconds. The next request finds out whether its node is still the primary.
const WAIT_MS: &[u8] = b"10000";
/// A version that no key has.
const UNKNOWN: i64 = -1;
/// The pause after an error.
const PAUSE: Duration = Duration::from_millis(500);

/// The value of a key, and its version.
type Change = (Option<Vec<u8>>, i64);

/// What a watch has returned last.
enum Position {
    /// The value with this version.
    At(i64),
    /// An error in place of the value, so the current value comes next.
    Failed,
    Ended,
}

/// The values of one key, as a [`Stream`]. [`Map::watch`] creates it, and polling it needs a Tokio runtime.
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
    target: Target,
    position: Position,
    request: Option<Task<Result<Change, Error>>>,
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
        Ok(Watch {
            target,
            position: Position::At(UNKNOWN),
            request: None,
            codec: self.codec.clone(),
            values: PhantomData,
        })
    }
}

/// Waits for `pause`, and then for another version of a key.
async fn next_change(target: Target, version: i64, pause: Duration) -> Result<Change, Error> {
    if !pause.is_zero() {
        tokio::time::sleep(pause).await;
    }
    loop {
        let changed = target.call("RD.GETWAIT", &[version.to_string().as_bytes(), WAIT_MS]).await?;
        if let Some((value, version)) = reply::pair(changed)? {
            return Ok((reply::bytes(value)?, reply::integer(version)?));
        }
    }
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
        let Watch { target, position, request, codec, .. } = &mut *self;
        let (version, pause): (i64, Duration) = match *position {
            Position::At(version) => (version, Duration::ZERO),
            Position::Failed => (UNKNOWN, PAUSE),
            Position::Ended => return Poll::Ready(None),
        };
        let task = request.get_or_insert_with(|| Task::spawn(next_change(target.clone(), version, pause)));
        let change: Result<Change, Error> = ready!(Pin::new(task).poll(cx)).flatten();
        *request = None;
        *position = match change {
            Ok((_, version)) => Position::At(version),
            Err(Error::ShutDown) => Position::Ended,
            Err(_) => Position::Failed,
        };
        Poll::Ready(Some(change.and_then(|(bytes, _)| bytes.map(|it| codec.decode_owned(it)).transpose())))
    }
}

impl<V, E> fmt::Debug for Watch<V, E> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Watch").finish_non_exhaustive()
    }
}
