//! Waiting for something to become true.

use std::time::{Duration, Instant};

/// Pause between two attempts.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// Calls `look` until it succeeds, and returns its value and the elapsed time.
///
/// # Panics
/// If the deadline passes. The message includes the error of the last attempt.
#[track_caller]
pub fn eventually<T>(
    what: &str,
    deadline: Duration,
    mut look: impl FnMut() -> Result<T, String>,
) -> (T, Duration) {
    let start = Instant::now();
    loop {
        match look() {
            Ok(found) => return (found, start.elapsed()),
            Err(reason) if start.elapsed() > deadline => {
                panic!("not within {deadline:?}: {what}; the last look: {reason}")
            }
            Err(_) => std::thread::sleep(LOOK_EVERY),
        }
    }
}
