//! Locks with a lease and a fencing token.

use super::options::millis;
use super::{Caller, reply};
use crate::deadline::deadline_after;
use crate::error::Error;
use ringdove_core::ids::{Epoch, Incarnation, MapId, Sequence};
use ringdove_core::resp::Reply;
use ringdove_core::token::FencingToken;
use std::fmt;
use std::time::Duration;
use tokio::time::Instant;

/// Minimum and maximum backoff between attempts to acquire a lock.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(250);

/// A lock that is held until its lease expires.
///
/// Dropping this handle does not release the lock, because that requires a request to the cluster. Call
/// [`unlock`](Lock::unlock), or let the lease expire.
#[must_use = "a lock that isn't unlocked stays taken until its lease runs out"]
pub struct Lock<C> {
    caller: C,
    map: MapId,
    key: Vec<u8>,
    /// A random id that distinguishes this holder from all others.
    owner: [u8; 16],
    token: FencingToken,
}

impl<C: Caller> Lock<C> {
    pub(super) async fn acquire(
        caller: C,
        map: MapId,
        key: Vec<u8>,
        lease: Duration,
    ) -> Result<Option<Lock<C>>, Error> {
        let owner: [u8; 16] = rand::random();
        let reply = caller.call(map, &[b"RD.LOCK", &key, &owner, millis(lease).as_bytes()]).await?;
        if reply == Reply::Null {
            return Ok(None);
        }
        let [incarnation, epoch, sequence] = reply::three(reply)?;
        let token = FencingToken {
            incarnation: Incarnation(reply::unsigned(incarnation)?),
            epoch: Epoch(reply::unsigned(epoch)?),
            sequence: Sequence(reply::unsigned(sequence)?),
        };
        Ok(Some(Lock { caller, map, key, owner, token }))
    }

    pub(super) async fn acquire_within(
        caller: C,
        map: MapId,
        key: Vec<u8>,
        lease: Duration,
        wait: Duration,
    ) -> Result<Option<Lock<C>>, Error> {
        let until = deadline_after(wait);
        let mut pause = PAUSE_MIN;
        loop {
            if let Some(lock) = Lock::acquire(caller.clone(), map, key.clone(), lease).await? {
                return Ok(Some(lock));
            }
            let left = until.saturating_duration_since(Instant::now());
            if left.is_zero() {
                return Ok(None);
            }
            // Add jitter, so that waiting callers don't all retry at the same time.
            tokio::time::sleep(pause.mul_f64(rand::random_range(0.5..1.0)).min(left)).await;
            pause = (pause * 2).min(PAUSE_MAX);
        }
    }

    /// Returns the fencing token. Send it with each access to the resource that the lock protects. A resource that
    /// stores the highest token it has seen, and refuses lower ones, is safe from a holder that continues after its
    /// lease has expired.
    pub fn token(&self) -> FencingToken {
        self.token
    }

    /// Extends the lease to `lease` from now. Returns whether the lock was still held.
    ///
    /// # Errors
    /// Returns an [`Error`] if the command fails.
    pub async fn extend(&self, lease: Duration) -> Result<bool, Error> {
        let lease_ms = millis(lease);
        let args: [&[u8]; 4] = [b"RD.EXTEND", &self.key, &self.owner, lease_ms.as_bytes()];
        match self.caller.call(self.map, &args).await? {
            Reply::Null => Ok(false),
            reply => reply::flag(reply),
        }
    }

    /// Releases the lock. Returns whether it was still held.
    ///
    /// # Errors
    /// Returns an [`Error`] if the command fails.
    pub async fn unlock(self) -> Result<bool, Error> {
        match self.caller.call(self.map, &[b"RD.UNLOCK", &self.key, &self.owner]).await? {
            Reply::Null => Ok(false),
            reply => reply::flag(reply),
        }
    }
}

impl<C> fmt::Debug for Lock<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Lock")
            .field("map", &self.map)
            .field("key", &self.key.escape_ascii().to_string())
            .field("token", &self.token)
            .finish_non_exhaustive()
    }
}
