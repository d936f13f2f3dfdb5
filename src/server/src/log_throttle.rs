//! Rate-limits log lines about frequent events. Each line reports the number of events since the previous line.

use std::cell::Cell;

/// Minimum time between two lines, in microseconds.
const LINE_EVERY_US: u64 = 60_000_000;

/// Counts the events of one kind between log lines.
#[derive(Default)]
pub struct LogThrottle {
    unlogged: Cell<u64>,
    logged_at_us: Cell<Option<u64>>,
}

impl LogThrottle {
    /// Counts one event. If a log line is due, returns the number of events since the previous line.
    pub fn note(&self, now_us: u64) -> Option<u64> {
        self.unlogged.set(self.unlogged.get() + 1);
        let is_due = |at_us| now_us.saturating_sub(at_us) >= LINE_EVERY_US;
        self.logged_at_us.get().is_none_or(is_due).then(|| {
            self.logged_at_us.set(Some(now_us));
            self.unlogged.take()
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_line_a_minute() {
        let log_throttle = LogThrottle::default();
        assert_eq!(log_throttle.note(5), Some(1));
        assert!((0..1_000).all(|i| log_throttle.note(6 + i).is_none()));
        assert_eq!(log_throttle.note(5 + LINE_EVERY_US), Some(1_001));
        assert_eq!(log_throttle.note(6 + LINE_EVERY_US), None);
    }
}
