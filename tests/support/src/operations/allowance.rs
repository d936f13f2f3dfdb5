//! Extends time limits when the machine is busy.

use std::time::Duration;

/// The largest factor by which a time limit is extended, however busy the machine is.
pub const FACTOR_MAX: f64 = 4.0;

/// Multiplies a time limit by the load average per core, clamped between 1 and `FACTOR_MAX`.
pub fn allowance(promised: Duration) -> Duration {
    promised.mul_f64(tasks_per_core().clamp(1.0, FACTOR_MAX))
}

fn tasks_per_core() -> f64 {
    let load = std::fs::read_to_string("/proc/loadavg").unwrap_or_default();
    let load: f64 = load.split(' ').next().and_then(|load| load.parse().ok()).unwrap_or(0.0);
    load / std::thread::available_parallelism().map_or(1.0, |cores| cores.get() as f64)
}
