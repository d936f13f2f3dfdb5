//! Frees the memory of deleted data between requests, and returns it to the system.

use super::NodeCore;
use crate::drivers::process;
use crate::drivers::turn::Turn;
use std::sync::mpsc::{SyncSender, sync_channel};

const RETURN_PERIOD_US: u64 = 1_000_000;
/// The allocator has returned memory this long after it was freed.
const RETURNED_AFTER_US: u64 = 15_000_000;

/// When and where memory is returned next.
#[derive(Default)]
pub(super) struct Freeing {
    return_at_us: u64,
    /// Wakes a thread that returns memory, while there may be much of it. The system takes 0.2 s for each GB, on the first
    /// thread that frees anything once it is due: so this one tries at every tick.
    thread: Option<SyncSender<()>>,
    thread_until_us: u64,
}

impl Freeing {
    /// Frees memory until none is left to be freed, or until this time.
    pub(super) async fn run_until(&mut self, core: &NodeCore, until_us: u64) {
        let mut turn = Turn::default();
        while turn.step(|| core.0.engine.borrow_mut().free_some()).await {
            self.thread_until_us = until_us + RETURNED_AFTER_US;
            if core.mono_us() >= until_us {
                break;
            }
        }
        self.thread =
            if until_us < self.thread_until_us { self.thread.take().or_else(start_thread) } else { None };
        if let Some(thread) = &self.thread {
            let _still_busy = thread.try_send(());
        } else if until_us >= self.return_at_us {
            self.return_at_us = until_us + RETURN_PERIOD_US;
            process::return_freed_memory();
        }
    }
}

/// Starts a thread that ends with the sender; `None` if the system refuses.
fn start_thread() -> Option<SyncSender<()>> {
    let (wake, woken) = sync_channel(1);
    let run = move || woken.iter().for_each(|()| process::return_freed_memory());
    std::thread::Builder::new().name("memory".to_owned()).spawn(run).ok().map(|_| wake)
}
