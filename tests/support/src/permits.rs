//! Limits how many tests of one test program run nodes at the same time.
//!
//! Most tests of real processes wait for timers, so several of them share a core. A test takes one permit, or more if it
//! keeps its nodes busy. A measurement that needs a quiet machine takes all permits. Smaller requests overtake
//! larger ones, so that no core idles while a large request waits.

use std::cell::Cell;
use std::marker::PhantomData;
use std::sync::{Condvar, LazyLock, Mutex, PoisonError};

const PERMITS_PER_CORE: usize = 4;
/// The permits of a test that keeps about one core busy.
const BUSY: usize = PERMITS_PER_CORE - 1;

static MACHINE: LazyLock<Pool> = LazyLock::new(|| {
    Pool::new(PERMITS_PER_CORE * std::thread::available_parallelism().map_or(1, usize::from))
});

thread_local! {
    /// Whether the test on this thread holds permits.
    static HOLDS_PERMITS: Cell<bool> = const { Cell::new(false) };
}

/// Waits for the permit of a test whose nodes mostly wait. Hold the result for as long as the nodes run.
///
/// Only the first request of a test counts, so a test can ask for more permits before it starts a cluster.
pub fn permit() -> Permits<'static> {
    MACHINE.take(1)
}

/// Like [`permit`], for a test that keeps about one core busy.
pub fn busy_permits() -> Permits<'static> {
    MACHINE.take(BUSY)
}

/// Like [`permit`], but waits until no other test runs nodes.
pub fn all_permits() -> Permits<'static> {
    MACHINE.take(MACHINE.size)
}

struct Pool {
    size: usize,
    free: Mutex<usize>,
    returned: Condvar,
}

/// Permits that return to their pool when this value is dropped.
#[must_use]
pub struct Permits<'a> {
    pool: &'a Pool,
    count: usize,
    /// The permits belong to the thread that took them, but other threads may borrow a cluster that holds them.
    _thread: PhantomData<std::sync::MutexGuard<'a, ()>>,
}

impl Pool {
    fn new(size: usize) -> Pool {
        Pool { size, free: Mutex::new(size), returned: Condvar::new() }
    }

    fn take(&self, wanted: usize) -> Permits<'_> {
        let count: usize = if HOLDS_PERMITS.replace(true) { 0 } else { wanted };
        let free = self.free.lock().unwrap_or_else(PoisonError::into_inner);
        let mut free =
            self.returned.wait_while(free, |free| *free < count).unwrap_or_else(PoisonError::into_inner);
        *free -= count;
        Permits { pool: self, count, _thread: PhantomData }
    }
}

impl Drop for Permits<'_> {
    fn drop(&mut self) {
        if self.count > 0 {
            HOLDS_PERMITS.set(false);
            *self.pool.free.lock().unwrap_or_else(PoisonError::into_inner) += self.count;
            self.pool.returned.notify_all();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::sync::atomic::{AtomicUsize, Ordering::SeqCst};

    #[test]
    fn no_more_permits_are_held_than_exist() {
        let (pool, held) = (Pool::new(4), AtomicUsize::new(0));
        std::thread::scope(|scope| {
            for count in [1, 1, 1, 2, 3, 4, 4] {
                let (pool, held) = (&pool, &held);
                scope.spawn(move || {
                    for _ in 0..200 {
                        let _permits = pool.take(count);
                        assert!(held.fetch_add(count, SeqCst) + count <= 4);
                        std::thread::yield_now();
                        held.fetch_sub(count, SeqCst);
                    }
                });
            }
        });
        assert_eq!(*pool.free.lock().unwrap(), 4);
    }

    #[test]
    fn only_the_first_request_of_a_test_counts() {
        let pool = Pool::new(2);
        let all = pool.take(2);
        drop(pool.take(1));
        assert_eq!(*pool.free.lock().unwrap(), 0);
        drop(all);
        let _one = pool.take(1);
        assert_eq!(*pool.free.lock().unwrap(), 1);
    }
}
