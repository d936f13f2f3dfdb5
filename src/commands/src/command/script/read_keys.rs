//! Collects the keys that the scripts of an operation read, for client-side caching.

use std::collections::BTreeSet;

/// The limit for the keys of one operation, which travel in one message.
const BYTES_MAX: usize = 1 << 20;
/// The bytes that each key counts in addition to its length.
const KEY_OVERHEAD_BYTES: usize = 32;

/// The keys that were read. They are unknown unless they have been collected from the start, and fit the limit.
#[derive(Debug, Default)]
pub(super) struct ReadKeys {
    keys: Option<BTreeSet<Box<[u8]>>>,
    bytes: usize,
}

impl ReadKeys {
    pub fn collecting() -> ReadKeys {
        ReadKeys { keys: Some(BTreeSet::new()), bytes: 0 }
    }

    pub fn is_collecting(&self) -> bool {
        self.keys.is_some()
    }

    pub fn add(&mut self, key: &[u8]) {
        let Some(keys) = self.keys.as_mut().filter(|keys| !keys.contains(key)) else { return };
        keys.insert(key.into());
        self.bytes += key.len() + KEY_OVERHEAD_BYTES;
        if self.bytes > BYTES_MAX {
            self.keys = None;
        }
    }

    /// Returns `None` if the keys are unknown.
    pub fn take(&mut self) -> Option<Vec<Box<[u8]>>> {
        self.keys.take().map(Vec::from_iter)
    }
}
