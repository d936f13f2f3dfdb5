//! A cache for a number that is slow to compute from a value, such as the count of a HyperLogLog.
//!
//! The cache is indexed by the [hash](crate::Value::hash) of the value, so no write has to invalidate it, and a command that only
//! reads can fill it at any replica.

use crate::Keyspace;

/// The number of results in the cache.
const SLOTS: usize = 1 << 10;

/// The latest results, each with the hash of its value. The slots are allocated when the first result arrives.
#[derive(Debug, Default)]
pub(crate) struct Memo(Vec<Option<(u64, u64)>>);

impl Keyspace<'_> {
    /// Returns the number for the value with this hash, and calls `compute` unless it is cached. Callers with different functions
    /// must not pass the same hash.
    ///
    /// # Errors
    /// Passes on the error of `compute`, which is not cached.
    pub fn memoized<E>(
        &mut self,
        hash: u64,
        compute: impl FnOnce(&Self) -> Result<u64, E>,
    ) -> Result<u64, E> {
        let slot: usize = hash as usize % SLOTS;
        if let Some(&Some((cached, number))) = self.arena.memo.0.get(slot)
            && cached == hash
        {
            return Ok(number);
        }
        let number: u64 = compute(self)?;
        self.arena.memo.0.resize(SLOTS, None);
        self.arena.memo.0[slot] = Some((hash, number));
        Ok(number)
    }
}
