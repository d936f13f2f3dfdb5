//! Time slices for long-running tasks, so that they share the node's thread with requests.

use ringdove_core::time::TURN_US;
use std::time::{Duration, Instant};

/// The longest time slice, however long other tasks have taken.
const TURN_MAX: Duration = Duration::from_millis(1);

/// The time slice of a task that works in small steps. A slice lasts half as long as the other tasks ran before it, and
/// at least [`TURN_US`]. Under light load the task therefore barely delays requests, and under heavy load it is not
/// starved.
pub struct Turn {
    left: Duration,
}

impl Turn {
    /// The time slice that follows after other tasks have run for the duration `others`.
    fn after(others: Duration) -> Turn {
        Turn { left: (others / 2).clamp(Duration::from_micros(TURN_US), TURN_MAX) }
    }

    /// Does a step of the work, and lets other tasks run if the step has used up the time slice.
    pub async fn step<R>(&mut self, step: impl FnOnce() -> R) -> R {
        let began = Instant::now();
        let result = step();
        let ended = Instant::now();
        self.left = self.left.saturating_sub(ended - began);
        if self.left.is_zero() {
            tokio::task::yield_now().await;
            *self = Turn::after(ended.elapsed());
        }
        result
    }
}

impl Default for Turn {
    fn default() -> Turn {
        Turn::after(Duration::ZERO)
    }
}
