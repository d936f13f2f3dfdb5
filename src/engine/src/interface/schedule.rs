//! Decides when the engine needs its next tick, and which ticks also do the slow periodic work.

use ringdove_core::time::Now;

/// The usual time between two ticks.
const TICK_US: u64 = 20_000;
/// The minimum time between two slow ticks.
const SLOW_TICK_US: u64 = 100_000;
/// The time between two ticks of a node that is alone and idle.
const IDLE_TICK_US: u64 = 250_000;

/// The times of the engine's ticks.
#[derive(Default)]
pub(super) struct TickSchedule {
    last_tick_us: u64,
    last_slow_us: u64,
    is_idle: bool,
}

impl TickSchedule {
    /// The latest time for the next tick.
    pub(super) fn next_wake_us(&self) -> u64 {
        self.last_tick_us + if self.is_idle { IDLE_TICK_US } else { TICK_US }
    }

    /// Records a tick, and returns whether it is a slow tick.
    pub(super) fn begin_tick(&mut self, now: Now) -> bool {
        self.last_tick_us = now.mono_us;
        let is_slow = now.mono_us >= self.last_slow_us + SLOW_TICK_US;
        if is_slow {
            self.last_slow_us = now.mono_us;
        }
        is_slow
    }

    /// Sets whether the node has no work that is due before the next slow tick.
    pub(super) fn set_idle(&mut self, is_idle: bool) {
        self.is_idle = is_idle;
    }
}
