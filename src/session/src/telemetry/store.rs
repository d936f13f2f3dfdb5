//! Where telemetry is kept. A driver with several threads implements [`TelemetryStore`] with locks.

use super::exceeded::ExceededLimits;
use super::{Commands, Rate, SlowLog};
use crate::acl::AclLog;
use std::cell::{Cell, RefCell};
use std::fmt::Debug;

/// Redis's default for the minimum duration of commands in the slow log, in microseconds.
pub const SLOWER_THAN_US_DEFAULT: i64 = 10_000;
/// The default length of the slow log, as in Redis.
pub const SLOW_LEN_DEFAULT: usize = 128;

/// The calls and errors of the commands of one thread.
#[derive(Debug, Default)]
pub struct CallStats {
    /// The statistics of each [`Listener`](super::Listener).
    pub(super) commands: [Commands; 2],
    pub(super) rate: Rate,
}

/// The logs that all threads share.
#[derive(Debug)]
pub struct Logs {
    pub(crate) slow: SlowLog,
    pub(crate) slow_len_max: usize,
    pub(crate) acl: AclLog,
    pub(super) exceeded: ExceededLimits,
}

impl Default for Logs {
    fn default() -> Logs {
        Logs {
            slow: SlowLog::default(),
            slow_len_max: SLOW_LEN_DEFAULT,
            acl: AclLog::default(),
            exceeded: ExceededLimits::default(),
        }
    }
}

/// One thread's access to the telemetry of its node. The closures never use the store themselves.
pub trait TelemetryStore: Debug {
    /// Calls `visit` with the statistics of this thread.
    fn with_own_calls(&self, visit: &mut dyn FnMut(&mut CallStats));
    /// Calls `visit` with the statistics of each thread.
    fn with_all_calls(&self, visit: &mut dyn FnMut(&mut CallStats));
    /// Calls `visit` once, with the logs.
    fn with_logs(&self, visit: &mut dyn FnMut(&mut Logs));
    /// The minimum duration of commands in the slow log, in microseconds. A negative value disables the slow log.
    fn slower_than_us(&self) -> i64;
    /// Sets the minimum duration of commands in the slow log, in microseconds.
    fn set_slower_than_us(&self, us: i64);
}

/// The store of a node that has one thread.
#[derive(Debug, Default)]
pub(super) struct LocalStore {
    calls: RefCell<CallStats>,
    logs: RefCell<Logs>,
    slower_than_us: Cell<Option<i64>>,
}

impl TelemetryStore for LocalStore {
    fn with_own_calls(&self, visit: &mut dyn FnMut(&mut CallStats)) {
        visit(&mut self.calls.borrow_mut());
    }

    fn with_all_calls(&self, visit: &mut dyn FnMut(&mut CallStats)) {
        self.with_own_calls(visit);
    }

    fn with_logs(&self, visit: &mut dyn FnMut(&mut Logs)) {
        visit(&mut self.logs.borrow_mut());
    }

    fn slower_than_us(&self) -> i64 {
        self.slower_than_us.get().unwrap_or(SLOWER_THAN_US_DEFAULT)
    }

    fn set_slower_than_us(&self, us: i64) {
        self.slower_than_us.set(Some(us));
    }
}
