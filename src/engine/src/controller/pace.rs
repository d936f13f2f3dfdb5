//! Rate-limits the moves of replicas and primaries that only improve balance. No client waits for these moves, and they
//! compete with clients for resources.

use super::ControllerConfig;
use ringdove_core::table::Table;
use ringdove_core::time::Now;

/// Minimum moves per interval, however few partitions there are.
const MOVES_MIN: usize = 4;

/// Limits how many moves begin per interval.
#[derive(Debug, Default)]
pub(super) struct Pace {
    /// Moves that may still begin in this interval.
    left: usize,
    /// When the next interval begins.
    until_us: u64,
}

impl Pace {
    /// Uses up one move of the current interval. Returns false if none is left.
    pub(super) fn take(&mut self, now: Now, config: &ControllerConfig, table: &Table) -> bool {
        if now.mono_us >= self.until_us {
            self.left = (table.partitions.len() / config.moves_share).max(MOVES_MIN);
            self.until_us = now.mono_us + config.moves_every_ms * 1_000;
        }
        let open = self.left > 0;
        self.left = self.left.saturating_sub(1);
        open
    }

    /// When delayed moves may begin; `None` if none was delayed.
    pub(super) fn alarm_us(&self) -> Option<u64> {
        (self.left == 0).then_some(self.until_us)
    }
}
