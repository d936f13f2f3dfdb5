//! Telemetry of commands: calls, durations and errors, and the slow log.
//!
//! All connections of a node share one [`Telemetry`]. It reads no clock; its callers pass in the durations. Short
//! commands that were received together are timed together, and each gets an equal share of the time, because reading
//! the clock for every command would slow a pipeline by 5%.

mod commands;
mod histogram;
mod rate;
mod slow_log;

pub use commands::{CommandStats, Commands};
pub use histogram::Histogram;
use rate::Rate;
pub use slow_log::{SlowCommand, SlowLog};
pub(super) use slow_log::{logged_args, logged_args_of_resp};

use super::AclLog;
use ringdove_core::time::Now;
use std::cell::{Cell, Ref, RefCell, RefMut};

/// Statistics about the commands of a node's Redis clients.
#[derive(Debug)]
pub struct Telemetry {
    commands: RefCell<Commands>,
    slow: RefCell<SlowLog>,
    /// Minimum duration of commands in the slow log, in microseconds. A negative value disables the slow log.
    slower_than_us: Cell<i64>,
    slow_len_max: Cell<usize>,
    /// When the clock was last read for a measurement.
    measured_at_us: Cell<u64>,
    rate: RefCell<Rate>,
    started_s: u64,
    acl_log: RefCell<AclLog>,
}

impl Default for Telemetry {
    /// Uses Redis's defaults for the slow log: a threshold of 10 ms, and 128 entries.
    fn default() -> Telemetry {
        Telemetry {
            commands: RefCell::default(),
            slow: RefCell::default(),
            slower_than_us: Cell::new(10_000),
            slow_len_max: Cell::new(128),
            measured_at_us: Cell::new(0),
            rate: RefCell::default(),
            started_s: 0,
            acl_log: RefCell::default(),
        }
    }
}

impl Telemetry {
    /// The telemetry of a node that starts now.
    pub fn begin(now: Now) -> Telemetry {
        Telemetry { started_s: now.wall_ms / 1_000, ..Telemetry::default() }
    }

    /// When the node started, in seconds since 1970.
    pub fn started_s(&self) -> u64 {
        self.started_s
    }

    /// The commands and logins that the node has denied.
    pub fn acl_log(&self) -> RefMut<'_, AclLog> {
        self.acl_log.borrow_mut()
    }

    /// Counts `count` calls that took `us` microseconds each until their replies.
    #[inline]
    pub fn note_calls(&self, name: &'static str, count: u64, us: u64) {
        let mut commands = self.commands.borrow_mut();
        let stats = commands.of(name);
        stats.durations.add(us, count);
        stats.us += us * count;
        self.rate.borrow_mut().add(self.measured_at_us.get(), count);
    }

    /// Counts an error reply, which may begin with `-`. `name` is the command's name, if it is in the command table.
    #[cold]
    pub fn note_error(&self, name: Option<&'static str>, has_run: bool, text: &[u8]) {
        let mut commands = self.commands.borrow_mut();
        commands.note_error(text.strip_prefix(b"-").unwrap_or(text));
        if let Some(name) = name {
            let stats = commands.of(name);
            *if has_run { &mut stats.failed } else { &mut stats.rejected } += 1;
        }
    }

    /// Whether a command that took `us` microseconds belongs in the slow log.
    #[inline]
    pub fn is_slow(&self, us: u64) -> bool {
        u64::try_from(self.slower_than_us.get()).is_ok_and(|slower_than_us| us >= slower_than_us)
    }

    /// Adds a command that [is slow](Telemetry::is_slow) to the slow log.
    #[cold]
    pub fn note_slow(&self, entry: SlowCommand) {
        self.slow.borrow_mut().push(entry, self.slow_len_max.get());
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
        self.rate.borrow().per_s(now_us)
    }

    /// Statistics by command, and errors.
    pub fn commands(&self) -> Ref<'_, Commands> {
        self.commands.borrow()
    }

    /// The slow log.
    pub fn slow(&self) -> Ref<'_, SlowLog> {
        self.slow.borrow()
    }

    /// Empties the slow log.
    pub fn forget_slow(&self) {
        self.slow.borrow_mut().shorten(0);
    }

    /// Resets the command statistics and the error counts. The slow log is not cleared.
    pub fn reset(&self) {
        *self.commands.borrow_mut() = Commands::default();
        self.acl_log().denials = super::Denials::default();
    }

    /// The minimum duration of commands in the slow log, in microseconds. A negative value disables the slow log.
    pub fn slower_than_us(&self) -> i64 {
        self.slower_than_us.get()
    }

    /// Sets the minimum duration of commands in the slow log, in microseconds.
    pub fn set_slower_than_us(&self, us: i64) {
        self.slower_than_us.set(us);
    }

    /// The maximum number of entries in the slow log.
    pub fn slow_len_max(&self) -> usize {
        self.slow_len_max.get()
    }

    /// Sets the maximum number of entries in the slow log, and removes the oldest entries beyond it.
    pub fn set_slow_len_max(&self, len: usize) {
        self.slow_len_max.set(len);
        self.slow.borrow_mut().shorten(len);
    }
}
