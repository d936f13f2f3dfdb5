//! The clocks of one simulated machine. As in a real cluster, each machine's clocks have their own offset and
//! drift.

use ringdove_core::time::Now;

/// Wall time at the start of every run, in milliseconds since the Unix epoch.
pub(crate) const EPOCH_MS: u64 = 1_700_000_000_000;

/// How the clocks of a machine deviate from true time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Clock {
    /// The boot-time clock at true time 0, in microseconds: machines have booted at different
    /// times.
    pub boot_us: u64,
    /// How much faster than true time both clocks run, in parts per million. They share one rate because the operating
    /// system slews them together.
    pub rate_ppm: i64,
    /// How far the wall clock is ahead of true time, in milliseconds. May be stepped.
    pub wall_ahead_ms: i64,
}

impl Clock {
    /// A clock that shows the true time.
    pub const TRUE: Clock = Clock { boot_us: 0, rate_ppm: 0, wall_ahead_ms: 0 };

    /// Reads both clocks at a true time.
    pub fn read(&self, true_us: u64) -> Now {
        let drift_us = true_us as i64 * self.rate_ppm / 1_000_000;
        Now {
            mono_us: self.boot_us + true_us.saturating_add_signed(drift_us),
            wall_ms: (EPOCH_MS + true_us.saturating_add_signed(drift_us) / 1_000)
                .saturating_add_signed(self.wall_ahead_ms),
        }
    }

    /// Simulates a hypervisor that stops the machine for `us` microseconds. Neither clock counts that time.
    pub fn freeze(&mut self, us: u64) {
        self.boot_us -= us;
        self.wall_ahead_ms -= (us / 1_000).cast_signed();
    }

    /// The first true time at which the boot-time clock reads `mono_us` or more.
    pub fn true_us(&self, mono_us: u64) -> u64 {
        let elapsed_us = u128::from(mono_us.saturating_sub(self.boot_us));
        let rate = (1_000_000 + self.rate_ppm) as u128;
        // Both the reading and this result are rounded: start a little early.
        let mut true_us = ((elapsed_us * 1_000_000 / rate) as u64).saturating_sub(2);
        while self.read(true_us).mono_us < mono_us {
            true_us += 1;
        }
        true_us
    }
}
