//! Rate-limits log lines about frequent events. Each line reports the number of events since the previous line.

use parking_lot::Mutex;

/// Minimum time between two lines, in microseconds.
const LINE_EVERY_US: u64 = 60_000_000;

/// Counts the events of one kind between log lines.
#[derive(Default)]
pub struct LogThrottle(Mutex<State>);

#[derive(Default)]
struct State {
    unlogged: u64,
    logged_at_us: Option<u64>,
}

impl LogThrottle {
    /// Counts one event. If a log line is due, returns the number of events since the previous line.
    pub fn note(&self, now_us: u64) -> Option<u64> {
        let mut state = self.0.lock();
        state.unlogged += 1;
        let is_due = |at_us| now_us.saturating_sub(at_us) >= LINE_EVERY_US;
        state.logged_at_us.is_none_or(is_due).then(|| {
            state.logged_at_us = Some(now_us);
            std::mem::take(&mut state.unlogged)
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
