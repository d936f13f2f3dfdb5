//! Optimistic transactions on the keys of any maps.
//!
//! A read records the version of its key, and a write is buffered. The commit is a single `RD.TX RUN` command, which
//! applies the writes only if all keys still have the recorded versions.

use super::options::millis;
use super::{BorrowKey, Caller, Key, Map, Value, reply};
use crate::error::Error;
use futures_util::future::try_join_all;
use ringdove_core::ids::{MapId, Version};
use ringdove_core::resp::Reply;
use std::collections::BTreeMap;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// The maximum number of times that a transaction runs.
const ATTEMPTS_MAX: u32 = 100;
/// The bounds of the backoff after a conflict. The actual pause is a random part of the backoff.
const BACKOFF_MIN: Duration = Duration::from_millis(1);
const BACKOFF_MAX: Duration = Duration::from_millis(100);
/// A longer value is compared with its primary's size limit before the commit, which costs a round trip.
const UNCHECKED_VALUE_BYTES_MAX: usize = 1 << 10;
/// The bounds of a time to live. `SET` would refuse 0 and an overflow, while the other writes are applied.
const TTL_MIN: Duration = Duration::from_millis(1);
const TTL_MAX: Duration = Duration::from_secs(1_000 * 365 * 86_400);

/// A key with its map. Databases 1 to 15 sort last, so they only coordinate a commit that writes to no other map.
type Place = (MapId, Vec<u8>);

/// One attempt of a transaction. See [`Client::transaction`](crate::Client::transaction).
///
/// All maps must belong to the cluster in which the transaction runs. A transaction works on plain values: reading or
/// writing a key that holds a collection, a stream or a lock fails with [`Error::WrongType`].
pub struct Transaction<C> {
    caller: C,
    /// `None` once the closure has returned.
    accesses: Arc<Mutex<Option<Accesses>>>,
}

/// The reads and writes of an attempt.
#[derive(Default)]
struct Accesses {
    reads: BTreeMap<Place, Read>,
    writes: BTreeMap<Place, Write>,
}

struct Read {
    value: Option<Vec<u8>>,
    /// 0 if the key doesn't exist.
    version: Version,
}

enum Write {
    Put { value: Vec<u8>, ttl: Option<Duration> },
    Delete,
}

impl<C: Caller> Transaction<C> {
    /// Runs `body` until it commits.
    ///
    /// # Errors
    /// See [`Client::try_transaction`](crate::Client::try_transaction).
    #[doc(hidden)]
    pub async fn run<T, E: From<Error>, F: Future<Output = Result<T, E>>>(
        caller: &C,
        mut body: impl FnMut(Transaction<C>) -> F,
    ) -> Result<T, E> {
        let mut backoff: Duration = BACKOFF_MIN;
        for attempt in 0..ATTEMPTS_MAX {
            if attempt > 0 {
                tokio::time::sleep(backoff.mul_f64(rand::random_range(0.0..1.0))).await;
                backoff = (backoff * 2).min(BACKOFF_MAX);
            }
            let shared: Arc<Mutex<Option<Accesses>>> = Arc::new(Mutex::new(Some(Accesses::default())));
            let mut result: Result<T, E> =
                body(Transaction { caller: caller.clone(), accesses: shared.clone() }).await;
            let mut accesses: Accesses =
                shared.lock().unwrap_or_else(PoisonError::into_inner).take().unwrap_or_default();
            if result.is_ok()
                && let Err(error) = accesses.check_writes(caller).await
            {
                result = Err(error.into());
            }
            if result.is_err() {
                // The reads are still validated, because an inconsistent snapshot may have caused the error.
                accesses.writes.clear();
            }
            if accesses.commit(caller).await? {
                return result;
            }
        }
        Err(Error::Conflict { attempts: ATTEMPTS_MAX }.into())
    }

    /// Returns the value of a key, or `None` if the key doesn't exist. The result reflects this transaction's own writes.
    /// Only the first read of a key contacts the cluster. Several reads may run concurrently.
    ///
    /// # Errors
    /// Returns the same errors as [`Map::get`].
    pub async fn get<K, V, Q>(&self, map: &Map<K, V, C>, key: &Q) -> Result<Option<V>, Error>
    where
        K: BorrowKey<Q> + ?Sized,
        V: Value,
        Q: Key + ?Sized,
    {
        let place: Place = (map.id, key.to_bytes()?.into_owned());
        if !self.with(|it| it.writes.contains_key(&place) || it.reads.contains_key(&place))? {
            let read: Read = Read::fetch(&self.caller, &place).await?;
            // A concurrent read of the same key may have finished first, and its result has been used.
            self.with(|it| {
                it.reads.entry(place.clone()).or_insert(read);
            })?;
        }
        self.with(|it| it.value(&place).map(<[u8]>::to_vec))?.map(V::from_bytes).transpose()
    }

    /// Sets a key when the transaction commits. The entry gets the map's default time to live, if there is one.
    ///
    /// # Errors
    /// Returns [`Error::Encode`] if the key or the value can't be encoded.
    pub fn put<K, V, Q>(&self, map: &Map<K, V, C>, key: &Q, value: &V) -> Result<(), Error>
    where
        K: BorrowKey<Q> + ?Sized,
        V: Value,
        Q: Key + ?Sized,
    {
        self.write(map.id, key, Write::Put { value: value.to_bytes()?.into_owned(), ttl: None })
    }

    /// Like [`put`](Self::put), but the entry expires `ttl` after the commit. `ttl` counts as at least a millisecond and
    /// at most 1,000 years.
    ///
    /// # Errors
    /// Returns the same errors as [`put`](Self::put).
    pub fn put_with_ttl<K, V, Q>(
        &self,
        map: &Map<K, V, C>,
        key: &Q,
        value: &V,
        ttl: Duration,
    ) -> Result<(), Error>
    where
        K: BorrowKey<Q> + ?Sized,
        V: Value,
        Q: Key + ?Sized,
    {
        let ttl: Duration = ttl.clamp(TTL_MIN, TTL_MAX);
        self.write(map.id, key, Write::Put { value: value.to_bytes()?.into_owned(), ttl: Some(ttl) })
    }

    /// Deletes a key when the transaction commits.
    ///
    /// # Errors
    /// Returns [`Error::Encode`] if the key can't be encoded.
    pub fn delete<K, V, Q>(&self, map: &Map<K, V, C>, key: &Q) -> Result<(), Error>
    where
        K: BorrowKey<Q> + ?Sized,
        Q: Key + ?Sized,
    {
        self.write(map.id, key, Write::Delete)
    }

    fn write<Q: Key + ?Sized>(&self, map: MapId, key: &Q, write: Write) -> Result<(), Error> {
        let place: Place = (map, key.to_bytes()?.into_owned());
        self.with(|it| drop(it.writes.insert(place, write)))
    }

    fn with<R>(&self, access: impl FnOnce(&mut Accesses) -> R) -> Result<R, Error> {
        let mut accesses = self.accesses.lock().unwrap_or_else(PoisonError::into_inner);
        accesses
            .as_mut()
            .map(access)
            .ok_or_else(|| Error::Command("ERR the transaction has ended".to_owned()))
    }
}

impl<C> fmt::Debug for Transaction<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Transaction").finish_non_exhaustive()
    }
}

impl Read {
    async fn fetch(caller: &impl Caller, (map, key): &Place) -> Result<Read, Error> {
        Ok(match reply::pair(caller.call(*map, &[b"RD.GETV", key]).await?)? {
            Some((value, version)) => {
                Read { value: Some(reply::raw(value)?), version: reply::version(version)? }
            }
            None => Read { value: None, version: Version(0) },
        })
    }
}

impl Accesses {
    /// The value of a key that has been read or written.
    fn value(&self, place: &Place) -> Option<&[u8]> {
        match self.writes.get(place) {
            Some(Write::Put { value, .. }) => Some(value),
            Some(Write::Delete) => None,
            None => self.reads.get(place)?.value.as_deref(),
        }
    }

    /// Makes sure that no write of the commit can fail, because the others would still be applied, as in `EXEC`. Reading
    /// a key shows that it is valid and holds no lock, and watching its version keeps that true.
    async fn check_writes(&mut self, caller: &impl Caller) -> Result<(), Error> {
        let mut checks = Vec::new();
        for (place, write) in &self.writes {
            checks.push(write.check(caller, place, self.reads.contains_key(place)));
        }
        let reads: Vec<Option<(Place, Read)>> = try_join_all(checks).await?;
        self.reads.extend(reads.into_iter().flatten());
        Ok(())
    }

    /// Validates the reads and applies the writes, atomically. Returns false if the transaction has to run again.
    async fn commit(&self, caller: &impl Caller) -> Result<bool, Error> {
        if self.writes.is_empty() && self.reads.len() <= 1 {
            return Ok(true);
        }
        let words: Vec<Vec<u8>> = self.encode();
        let args: Vec<&[u8]> = words.iter().map(Vec::as_slice).collect();
        match caller.call(MapId(0), &args).await {
            Ok(Reply::Null) => Ok(false),
            Ok(replies) => match reply::array(replies)?.iter().find(|it| matches!(it, Reply::Error(_))) {
                Some(Reply::Error(text)) => Err(Error::UnexpectedReply(format!(
                    "one write of the transaction failed, and the others were applied: {text}"
                ))),
                _ => Ok(true),
            },
            Err(Error::InDoubt) if self.writes.is_empty() => Ok(false),
            Err(error) => Err(error),
        }
    }

    /// The words of the commit. Each item begins with the number of its remaining words.
    fn encode(&self) -> Vec<Vec<u8>> {
        let mut words: Vec<Vec<u8>> = ["RD.TX", "RUN", "ALL", "0", ""].map(Vec::from).into();
        let mut push = |item: &[&[u8]]| {
            words.push(item.len().to_string().into_bytes());
            words.extend(item.iter().map(|word| word.to_vec()));
        };
        for ((map, key), read) in &self.reads {
            push(&[b"WATCH", map.0.to_string().as_bytes(), key, read.version.0.to_string().as_bytes()]);
        }
        for ((map, key), write) in &self.writes {
            let map: String = map.0.to_string();
            match write {
                Write::Put { value, ttl: None } => push(&[map.as_bytes(), b"SET", key, value]),
                Write::Put { value, ttl: Some(ttl) } => {
                    push(&[map.as_bytes(), b"SET", key, value, b"PX", millis(*ttl).as_bytes()]);
                }
                Write::Delete => push(&[map.as_bytes(), b"DEL", key]),
            }
        }
        words
    }
}

impl Write {
    /// Checks the size of the value, and reads the key unless that has been done.
    async fn check(
        &self,
        caller: &impl Caller,
        place: &Place,
        is_read: bool,
    ) -> Result<Option<(Place, Read)>, Error> {
        if let Write::Put { value, .. } = self
            && value.len() > UNCHECKED_VALUE_BYTES_MAX
        {
            let [_, bytes_max] = reply::exactly(caller.call(place.0, &[b"RD.LIMITS", &place.1]).await?)?;
            let (bytes, bytes_max) = (value.len() as u64, reply::unsigned(bytes_max)?);
            if bytes > bytes_max {
                return Err(Error::TooLarge(format!("a value of {bytes} bytes; the limit is {bytes_max}")));
            }
        }
        Ok(if is_read { None } else { Some((place.clone(), Read::fetch(caller, place).await?)) })
    }
}

impl<K: ?Sized, V, C: Caller> Map<K, V, C> {
    /// Runs a transaction through the client or node that opened this map. The transaction may use any maps of the
    /// cluster. See [`Client::transaction`](crate::Client::transaction).
    ///
    /// # Errors
    /// Returns the same errors as [`Client::transaction`](crate::Client::transaction).
    pub async fn transaction<T, F: Future<Output = Result<T, Error>>>(
        &self,
        body: impl FnMut(Transaction<C>) -> F,
    ) -> Result<T, Error> {
        Transaction::run(&self.caller, body).await
    }

    /// Like [`transaction`](Self::transaction), for a closure with an error type of its own.
    ///
    /// # Errors
    /// Returns the same errors as [`Client::try_transaction`](crate::Client::try_transaction).
    pub async fn try_transaction<T, E: From<Error>, F: Future<Output = Result<T, E>>>(
        &self,
        body: impl FnMut(Transaction<C>) -> F,
    ) -> Result<T, E> {
        Transaction::run(&self.caller, body).await
    }
}
