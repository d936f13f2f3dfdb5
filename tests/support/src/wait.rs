//! Waiting for something to become true.

use std::time::{Duration, Instant};

/// Pause between two attempts.
pub const LOOK_EVERY: Duration = Duration::from_millis(50);

/// Calls `look` until it succeeds, and returns its value and the elapsed time.
///
/// # Errors
/// If the deadline passes. The error includes that of the last attempt.
pub fn wait<T>(
    what: &str,
    deadline: Duration,
    mut look: impl FnMut() -> Result<T, String>,
) -> Result<(T, Duration), String> {
    let start = Instant::now();
    loop {
        match look() {
            Ok(found) => return Ok((found, start.elapsed())),
            Err(reason) if start.elapsed() > deadline => {
                return Err(format!("not within {deadline:?}: {what}; the last look: {reason}"));
            }
            Err(_) => std::thread::sleep(LOOK_EVERY),
        }
    }
}

/// Like [`wait`], but panics if the deadline passes.
#[track_caller]
pub fn eventually<T>(
    what: &str,
    deadline: Duration,
    look: impl FnMut() -> Result<T, String>,
) -> (T, Duration) {
    match wait(what, deadline, look) {
        Ok(found) => found,
        Err(reason) => panic!("{reason}"),
    }
}
