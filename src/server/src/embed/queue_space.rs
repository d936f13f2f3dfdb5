//! Bounds the copies of the commands that an embedding program has queued for the node's thread.
//!
//! A semaphore would hand its permits to a future that the program may have stopped polling, and all other calls would then
//! wait for that future. Here, a caller takes space only while it runs.

use parking_lot::Mutex;
use std::sync::Arc;
use tokio::sync::Notify;

/// The size of the queue. The last command may exceed it.
const BYTES_MAX: usize = 4 << 20;
/// The space that a command takes beyond its arguments. It keeps the commands from filling the channel, so that no caller
/// waits while it holds space.
const COMMAND_BYTES: usize = 2 * BYTES_MAX / super::CALLS_MAX;

#[derive(Debug, Default)]
pub(super) struct QueueSpace {
    level: Mutex<Level>,
    freed: Notify,
}

#[derive(Debug, Default)]
struct Level {
    bytes: usize,
    /// A full queue opens again only when it is half empty, because each opening wakes all callers.
    is_full: bool,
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
            if let Level { bytes: all, is_full: is_full @ false } = &mut *self.level.lock() {
                *all += bytes;
                *is_full = *all >= BYTES_MAX;
                return Taken { space: self.clone(), bytes };
            }
            freed.await;
        }
    }
}

impl Drop for Taken {
    fn drop(&mut self) {
        let mut level = self.space.level.lock();
        level.bytes -= self.bytes;
        if level.bytes <= BYTES_MAX / 2 && std::mem::take(&mut level.is_full) {
            drop(level);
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
