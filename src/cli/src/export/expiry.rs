//! Keeps keys and hash fields from expiring at the target before they expire in the cluster.
//!
//! A renewal may always be on its way, for any length of time if the export has died. The export therefore *holds* each expiry by
//! adding [`HOLD_MS`], and deletes a key when the cluster does. The final step *releases* the expiries: the distant ones before
//! writes pause, and the others once the cluster has retired.

use ringdove_store::elements::packed::EXPIRY_MS_MAX;

/// About 1,900 years. The sum still fits into the expiry of a hash field.
pub const HOLD_MS: u64 = 60_000_000_000_000;

/// Converts the cluster's expiries to the target's.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Expiries {
    /// The expiries up to this time are held.
    pub held_until_ms: u64,
    /// How far the target's clock is ahead of the cluster's. Released expiries are later by this time.
    pub ahead_ms: u64,
}

impl Expiries {
    pub const HELD: Expiries = Expiries { held_until_ms: u64::MAX, ahead_ms: 0 };

    /// The target's expiry for an expiry in the cluster; `None` for 0, which means never.
    pub fn at_target(self, at_ms: u64) -> Option<u64> {
        let delay_ms: u64 = if at_ms <= self.held_until_ms { HOLD_MS } else { self.ahead_ms };
        // An expiry that leaves no room for the delay is centuries away.
        (at_ms > 0).then(|| at_ms.checked_add(delay_ms).filter(|&sum| sum <= EXPIRY_MS_MAX).unwrap_or(at_ms))
    }
}

/// How far the target's clock is ahead at most, given its times before and after the cluster's time was read. Clocks that may be
/// equal count as equal, so that expiries usually stay exact.
pub fn ahead_ms(before_ms: u64, cluster_ms: u64, after_ms: u64) -> u64 {
    /// A node reads its clock once for a batch of work.
    const PRECISION_MS: u64 = 20;
    if before_ms > cluster_ms.saturating_add(PRECISION_MS) { after_ms.saturating_sub(cluster_ms) } else { 0 }
}
