//! Bounds the copies of the commands that an embedding program has queued for the node's thread.
//!
//! A semaphore would hand its permits to a future that the program may have stopped polling, and all other calls would then
//! wait for that future. Here, a caller takes space only while it runs.

use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::SeqCst;
use tokio::sync::Notify;

/// The size of the queue. The last command may exceed it.
const BYTES_MAX: usize = 4 << 20;
/// The space that a command takes beyond its arguments. It keeps the commands from filling the channel, so that no caller
/// waits while it holds space.
const COMMAND_BYTES: usize = 2 * BYTES_MAX / super::CALLS_MAX;

#[derive(Debug, Default)]
pub(super) struct QueueSpace {
    bytes: AtomicUsize,
    freed: Notify,
}

/// The space of one command, which is free again when this value is dropped.
#[derive(Debug)]
pub(super) struct Taken {
    space: Arc<QueueSpace>,
    bytes: usize,
}

impl QueueSpace {
    /// Waits for space for a command with arguments of this total length.
    pub async fn take(self: &Arc<Self>, args_bytes: usize) -> Taken {
        let bytes: usize = args_bytes + COMMAND_BYTES;
        loop {
            let freed = self.freed.notified();
            if self.bytes.fetch_update(SeqCst, SeqCst, |all| (all < BYTES_MAX).then_some(all + bytes)).is_ok()
            {
                return Taken { space: self.clone(), bytes };
            }
            freed.await;
        }
    }
}

impl Drop for Taken {
    fn drop(&mut self) {
        let before: usize = self.space.bytes.fetch_sub(self.bytes, SeqCst);
        if before >= BYTES_MAX && before - self.bytes < BYTES_MAX {
            self.space.freed.notify_waiters();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;

    #[test]
    fn a_caller_that_is_not_polled_holds_no_space() {
        let space = Arc::new(QueueSpace::default());
        let first = space.take(2 * BYTES_MAX).now_or_never().expect("one command may be longer");
        let [mut forgotten, mut other] = [(); 2].map(|()| Box::pin(space.take(BYTES_MAX)));
        assert!((&mut forgotten).now_or_never().is_none() && (&mut other).now_or_never().is_none());
        drop(first);
        assert!(other.now_or_never().is_some());
    }
}
