//! Keeps keys and hash fields from expiring at the target before they expire in the cluster.
//!
//! A renewal may always be on its way, for any length of time if the export has died. The export therefore *holds* each expiry by
//! adding [`HOLD_MS`], and deletes a key when the cluster does. It *releases* the expiries only once the cluster has retired,
//! when no renewal can follow.

use ringdove_store::elements::packed::EXPIRY_MS_MAX;

/// About 1,900 years. The sum still fits into the expiry of a hash field.
pub const HOLD_MS: u64 = 60_000_000_000_000;

/// Converts the cluster's expiries to the target's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expiries {
    /// [`HOLD_MS`], or after the release, the most by which the target's clock may be ahead of the cluster's.
    pub delay_ms: u64,
}

impl Expiries {
    pub const HELD: Expiries = Expiries { delay_ms: HOLD_MS };

    /// The target's expiry for an expiry in the cluster; `None` for 0, which means never.
    pub fn at_target(self, at_ms: u64) -> Option<u64> {
        // An expiry that leaves no room for the delay is centuries away.
        (at_ms > 0)
            .then(|| at_ms.checked_add(self.delay_ms).filter(|&sum| sum <= EXPIRY_MS_MAX).unwrap_or(at_ms))
    }
}
