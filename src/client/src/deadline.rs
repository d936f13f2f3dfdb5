//! Deadlines that cannot overflow.

use std::time::Duration;
use tokio::time::Instant;

/// The time at which `timeout` ends if it starts now. A timeout of more than 30 years, such as [`Duration::MAX`], is
/// shortened to that, because an `Instant` could overflow.
pub fn deadline_after(timeout: Duration) -> Instant {
    Instant::now() + timeout.min(Duration::from_secs(30 * 365 * 86_400))
}
