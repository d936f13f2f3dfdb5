//! A wake-up for one task, which any thread may trigger.

use super::sync::{AtomicBool, Mutex};
use std::future::poll_fn;
use std::sync::atomic::Ordering::{AcqRel, Relaxed};
use std::task::{Poll, Waker};

/// Wakes one task, even if that task has not started waiting yet. It works like `tokio::sync::Notify` with a single
/// waiter, but is cheaper, because a connection is woken for every reply and stops waiting for every request.
#[derive(Default)]
pub struct Wake {
    is_due: AtomicBool,
    sleeper: Mutex<Option<Waker>>,
}

impl Wake {
    /// Lets [`Wake::notified`] return once: the call in progress, or else the next one. The woken task sees everything
    /// that the caller did before.
    pub fn notify(&self) {
        if !self.is_due.swap(true, AcqRel) {
            let sleeper = self.sleeper.lock().take();
            if let Some(sleeper) = sleeper {
                sleeper.wake();
            }
        }
    }

    /// Waits for a notification, which may have come before the call. Only one task may wait; a
    /// task that stopped waiting may still be woken.
    pub fn notified(&self) -> impl Future<Output = ()> + '_ {
        poll_fn(|context| {
            if self.take() {
                return Poll::Ready(());
            }
            let mut sleeper = self.sleeper.lock();
            if !sleeper.as_ref().is_some_and(|sleeper| sleeper.will_wake(context.waker())) {
                *sleeper = Some(context.waker().clone());
            }
            drop(sleeper);
            // A notification since the first check may have found no waker.
            if self.take() { Poll::Ready(()) } else { Poll::Pending }
        })
    }

    fn take(&self) -> bool {
        self.is_due.load(Relaxed) && self.is_due.swap(false, AcqRel)
    }
}
