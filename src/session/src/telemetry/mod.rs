//! Telemetry of commands: calls, durations and errors, and the slow log.
//!
//! All connections of a thread share one [`Telemetry`], and all threads share a [`TelemetryStore`]. Neither reads a
//! clock; the callers pass in the durations. Short commands that were received together are timed together, and each
//! gets an equal share of the time, because reading the clock for every command would slow a pipeline by 5%.

mod commands;
mod histogram;
mod rate;
mod slow_log;
mod store;

pub use commands::{CommandStats, CommandTotals, Commands};
pub use histogram::Histogram;
use rate::Rate;
pub use slow_log::{SlowCommand, SlowLog};
pub(super) use slow_log::{logged_args, logged_args_of_resp};
use store::LocalStore;
pub use store::{CallStats, Logs, SLOWER_THAN_US_DEFAULT, TelemetryStore};

use ringdove_core::time::Now;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

/// The maximum number of entries that wait for [`Telemetry::flush`].
const UNFLUSHED_MAX: usize = 64;

/// Statistics about the commands of a node's Redis clients.
#[derive(Debug)]
pub struct Telemetry {
    store: Box<dyn TelemetryStore>,
    /// Calls that are not in the store yet. Collecting them here lets a whole pipeline share one use of the store.
    unflushed: RefCell<Vec<Calls>>,
    /// When the clock was last read for a measurement.
    measured_at_us: Cell<u64>,
    /// When the node started, in seconds since 1970.
    pub started_s: u64,
}

/// `count` calls of one command that took `us` microseconds each.
#[derive(Debug)]
struct Calls {
    name: &'static str,
    count: u64,
    us: u64,
}

impl Default for Telemetry {
    /// The telemetry of a node with one thread.
    fn default() -> Telemetry {
        Telemetry::new(Now::default(), Box::new(LocalStore::default()))
    }
}

impl Telemetry {
    /// The telemetry of one thread of a node that has started at `started`.
    pub fn new(started: Now, store: Box<dyn TelemetryStore>) -> Telemetry {
        let started_s = started.wall_ms / 1_000;
        Telemetry { store, unflushed: RefCell::default(), measured_at_us: Cell::new(0), started_s }
    }

    /// Uses the logs that all threads share.
    pub(crate) fn with_logs<R>(&self, act: impl FnOnce(&mut Logs) -> R) -> R {
        let (mut act, mut result) = (Some(act), None);
        self.store.with_logs(&mut |logs| result = act.take().map(|act| act(logs)));
        result.expect("a store calls the closure once")
    }

    /// Counts `count` calls that took `us` microseconds each until their replies.
    #[inline]
    pub fn note_calls(&self, name: &'static str, count: u64, us: u64) {
        let mut unflushed = self.unflushed.borrow_mut();
        match unflushed.last_mut() {
            Some(last) if std::ptr::eq(last.name, name) && last.us == us => last.count += count,
            _ => unflushed.push(Calls { name, count, us }),
        }
        if unflushed.len() >= UNFLUSHED_MAX {
            drop(unflushed);
            self.flush();
        }
    }

    /// Makes the calls that this thread has counted visible to other threads. Call this before their replies are sent.
    pub fn flush(&self) {
        let mut unflushed = self.unflushed.borrow_mut();
        if unflushed.is_empty() {
            return;
        }
        self.store.with_own_calls(&mut |CallStats { commands, rate }| {
            for &Calls { name, count, us } in &*unflushed {
                let stats = commands.of(name);
                stats.durations.add(us, count);
                stats.us += us * count;
                rate.add(self.measured_at_us.get(), count);
            }
        });
        unflushed.clear();
    }

    fn with_all_calls(&self, mut visit: impl FnMut(&mut CallStats)) {
        self.flush();
        self.store.with_all_calls(&mut visit);
    }

    /// Counts an error reply, which may begin with `-`. `name` is the command's name, if it is in the command table.
    #[cold]
    pub fn note_error(&self, name: Option<&'static str>, has_run: bool, text: &[u8]) {
        self.store.with_own_calls(&mut |CallStats { commands, .. }| {
            commands.note_error(text.strip_prefix(b"-").unwrap_or(text));
            if let Some(name) = name {
                let stats = commands.of(name);
                *if has_run { &mut stats.failed } else { &mut stats.rejected } += 1;
            }
        });
    }

    /// Whether a command that took `us` microseconds belongs in the slow log.
    #[inline]
    pub fn is_slow(&self, us: u64) -> bool {
        u64::try_from(self.slower_than_us()).is_ok_and(|slower_than_us| us >= slower_than_us)
    }

    /// Adds a command that [is slow](Telemetry::is_slow) to the slow log.
    #[cold]
    pub fn note_slow(&self, entry: SlowCommand) {
        self.with_logs(|logs| logs.slow.push(entry, logs.slow_len_max));
    }

    /// The time since the last measurement ended, or since `now_us` if that is later. Begins the next measurement.
    #[inline]
    pub fn lap_us(&self, now_us: u64, clock_us: u64) -> u64 {
        clock_us.saturating_sub(self.measured_at_us.replace(clock_us).max(now_us))
    }

    /// Notes that the time is at least `now_us`.
    #[inline]
    pub fn note_time(&self, now_us: u64) {
        self.measured_at_us.set(self.measured_at_us.get().max(now_us));
    }

    /// Calls per second over the last 1.6 s.
    pub fn calls_per_s(&self, now_us: u64) -> u64 {
        let mut per_s = 0;
        self.with_all_calls(|calls| per_s += calls.rate.per_s(now_us));
        per_s
    }

    /// Statistics by command, of all threads.
    pub fn commands(&self) -> CommandTotals {
        let mut totals = CommandTotals::default();
        self.with_all_calls(|calls| calls.commands.add_to(&mut totals));
        totals
    }

    /// The error replies of all threads, by code.
    pub fn errors(&self) -> BTreeMap<Box<str>, u64> {
        let mut totals = BTreeMap::new();
        self.with_all_calls(|calls| calls.commands.add_errors_to(&mut totals));
        totals
    }

    /// Resets the command statistics and the error counts. The slow log is not cleared.
    pub fn reset(&self) {
        self.with_all_calls(|calls| calls.commands = Commands::default());
        self.with_logs(|logs| logs.acl.denials.fill(0));
    }

    /// The minimum duration of commands in the slow log, in microseconds. A negative value disables the slow log.
    #[inline]
    pub fn slower_than_us(&self) -> i64 {
        self.store.slower_than_us()
    }

    /// Sets the minimum duration of commands in the slow log, in microseconds.
    pub fn set_slower_than_us(&self, us: i64) {
        self.store.set_slower_than_us(us);
    }

    /// Sets the maximum number of entries in the slow log, and removes the oldest entries beyond it.
    pub fn set_slow_len_max(&self, len: usize) {
        self.with_logs(|logs| {
            logs.slow_len_max = len;
            logs.slow.shorten(len);
        });
    }
}
