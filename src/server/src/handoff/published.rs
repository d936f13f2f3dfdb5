//! A value that changes rarely and that many threads read for every request.

use super::sync::{AtomicU64, Mutex};
use std::sync::Arc;
use std::sync::atomic::Ordering::{Acquire, Release};

/// The latest version of a value. Readers keep a [`Cached`] copy, and checking that copy writes no shared memory.
pub struct Published<T> {
    version: AtomicU64,
    latest: Mutex<Cached<T>>,
}

/// One reader's copy of a [`Published`] value.
pub struct Cached<T> {
    version: u64,
    value: Arc<T>,
}

impl<T> Cached<T> {
    /// The value as of the last [`Published::refresh`].
    #[inline(always)]
    pub fn get(&self) -> &T {
        &self.value
    }
}

impl<T> Published<T> {
    /// Publishes the first version.
    pub fn new(value: T) -> Published<T> {
        Published {
            version: AtomicU64::new(0),
            latest: Mutex::new(Cached { version: 0, value: Arc::new(value) }),
        }
    }

    /// Replaces the value. Every refresh that begins after this call returns sees this version or a later one.
    pub fn publish(&self, value: T) {
        let mut latest = self.latest.lock();
        *latest = Cached { version: latest.version + 1, value: Arc::new(value) };
        self.version.store(latest.version, Release);
    }

    /// Returns a copy of the latest version.
    pub fn latest(&self) -> Cached<T> {
        let latest = self.latest.lock();
        Cached { version: latest.version, value: latest.value.clone() }
    }

    /// Replaces `cached` if there is a later version.
    #[inline(always)]
    pub fn refresh(&self, cached: &mut Cached<T>) {
        if self.version.load(Acquire) != cached.version {
            *cached = self.latest();
        }
    }
}
