//! Telemetry of commands: calls, durations and errors, the slow log, exceeded limits, and samples of keys and clients.
//!
//! All connections of a thread share one [`Telemetry`], and all threads share a [`TelemetryStore`]. Neither reads a
//! clock; the callers pass in the durations. Short commands that were received together are timed together, and each
//! gets an equal share of the time, because reading the clock for every command would slow a pipeline by 5%.

mod commands;
mod exceeded;
mod histogram;
mod rate;
mod sample;
mod slow_log;
mod store;
mod waits;

pub use commands::{CommandKind, CommandStats, CommandTotals, Commands};
pub use exceeded::Exceeded;
pub use histogram::Histogram;
use rate::Rate;
pub use sample::{ClientUse, KeyUse, Sample, Tally};
use slow_log::logged_args_of_resp;
pub(super) use slow_log::{PREFIX_BYTES_MAX, logged_args, prefix_of_args};
pub use slow_log::{SlowCommand, SlowLog};
use store::LocalStore;
pub use store::{CallStats, Logs, SLOW_LEN_DEFAULT, SLOWER_THAN_US_DEFAULT, TelemetryStore};
pub use waits::Waits;

use crate::host::ClientInfo;
use ringdove_commands::command::{CommandSpec, Limit};
use ringdove_core::ids::MapId;
use ringdove_core::time::Now;
use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;

/// The maximum number of entries that wait for [`Telemetry::flush`].
const UNFLUSHED_MAX: usize = 64;

/// The way in which clients reach a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Listener {
    /// The port or the socket for Redis clients.
    Resp,
    /// The QUIC endpoint.
    Quic,
}

/// The times of a command that waits for its reply.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Timing {
    pub name: &'static str,
    pub begun_us: u64,
    /// How long the command has run so far, here or at other nodes. Short steps may be missing.
    pub executed_us: u64,
}

/// Statistics about the commands of a node's clients. An instance counts the clients of one listener, and reads all counts.
#[derive(Debug)]
pub struct Telemetry {
    store: Box<dyn TelemetryStore>,
    listener: Listener,
    sample: RefCell<Sample>,
    /// Commands are sampled until this time.
    samples_until_us: Cell<u64>,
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
    /// How much of their total time they have waited.
    waited_us: u64,
}

/// Calls that are not counted yet, because their replies may still have to wait for the disk.
#[derive(Debug, Default)]
pub struct HeldCalls(Vec<Calls>);

impl Default for Telemetry {
    /// The telemetry of a node with one thread.
    fn default() -> Telemetry {
        Telemetry::new(Now::default(), Listener::Resp, Box::new(LocalStore::default()))
    }
}

impl Telemetry {
    /// The telemetry of one thread of a node that has started at `started`.
    pub fn new(started: Now, listener: Listener, store: Box<dyn TelemetryStore>) -> Telemetry {
        let (sample, samples_until_us, unflushed, measured_at_us) = Default::default();
        let started_s: u64 = started.wall_ms / 1_000;
        Telemetry { store, listener, sample, samples_until_us, unflushed, measured_at_us, started_s }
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
        self.add(Calls { name, count, us, waited_us: 0 });
    }

    #[inline(always)]
    fn add(&self, calls: Calls) {
        let mut unflushed = self.unflushed.borrow_mut();
        match unflushed.last_mut() {
            Some(last) if std::ptr::eq(last.name, calls.name) && last.us == calls.us => {
                last.count += calls.count;
                last.waited_us += calls.waited_us;
            }
            _ => unflushed.push(calls),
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
            for &Calls { name, count, us, waited_us } in &*unflushed {
                let stats: &mut CommandStats = commands[self.listener as usize].of(name);
                stats.durations.add(us, count);
                stats.waited_us += waited_us;
                rate.add(self.measured_at_us.get(), count);
            }
        });
        unflushed.clear();
    }

    /// Replaces [`Telemetry::flush`] for calls whose replies may wait for the disk.
    pub fn hold(&self, held: &mut HeldCalls) {
        held.0.append(&mut self.unflushed.borrow_mut());
    }

    /// Counts the calls that were held, whose replies have waited for another `waited_us` microseconds.
    #[inline]
    pub fn release(&self, held: &mut HeldCalls, waited_us: u64) {
        if !held.0.is_empty() {
            self.unflushed.borrow_mut().extend(held.0.drain(..).map(|calls| Calls {
                us: calls.us + waited_us,
                waited_us: calls.waited_us + calls.count * waited_us,
                ..calls
            }));
            self.flush();
        }
    }

    fn with_all_calls(&self, mut visit: impl FnMut(&mut CallStats)) {
        self.flush();
        self.store.with_all_calls(&mut visit);
    }

    /// Counts an error reply, which may begin with `-`. `name` is the command's name, if it is in the command table.
    #[cold]
    pub fn note_error(&self, name: Option<&'static str>, has_run: bool, text: &[u8]) {
        let text: &[u8] = text.strip_prefix(b"-").unwrap_or(text);
        if let Some(limit) = Limit::named_by(text) {
            self.with_logs(|logs| logs.exceeded.note(limit, name, text));
        }
        self.store.with_own_calls(&mut |CallStats { commands, .. }| {
            let commands: &mut Commands = &mut commands[self.listener as usize];
            commands.note_error(text);
            if let Some(name) = name {
                let stats = commands.of(name);
                *if has_run { &mut stats.failed } else { &mut stats.rejected } += 1;
            }
        });
    }

    /// The limits that commands on any thread have exceeded since the last call.
    pub fn take_exceeded(&self) -> Vec<Exceeded> {
        self.with_logs(|logs| logs.exceeded.take())
    }

    /// Whether a command that took `us` microseconds belongs in the slow log.
    #[inline]
    pub fn is_slow(&self, us: u64) -> bool {
        u64::try_from(self.slower_than_us()).is_ok_and(|slower_than_us| us >= slower_than_us)
    }

    /// Adds a command that [is slow](Telemetry::is_slow) to the slow log. The command has run for `us` microseconds.
    #[cold]
    pub(crate) fn note_slow(&self, client: &ClientInfo, args: Vec<Vec<u8>>, us: u64, began_ms: u64) {
        let (began_s, client, client_name) = (began_ms / 1_000, client.remote, client.name.clone());
        let entry = SlowCommand { id: 0, began_s, us, args, client, client_name };
        self.with_logs(|logs| logs.slow.push(entry, logs.slow_len_max));
    }

    /// Counts a command whose reply has arrived after a wait. `prefix` returns the beginning of the command in RESP.
    #[inline(always)]
    pub(crate) fn note_reply<'a>(
        &self,
        client: &ClientInfo,
        Timing { name, begun_us, executed_us }: Timing,
        prefix: impl FnOnce() -> &'a [u8],
        reply: &[u8],
        now: Now,
    ) {
        let us: u64 = now.mono_us.saturating_sub(begun_us);
        self.note_time(now.mono_us);
        self.add(Calls { name, count: 1, us, waited_us: us.saturating_sub(executed_us) });
        if reply.first() == Some(&b'-') {
            self.note_error(Some(name), true, reply);
        }
        if self.is_slow(us.max(executed_us)) {
            self.note_late_reply(client, (name, prefix()), (us, executed_us), now);
        }
    }

    /// Adds a command that has replied after `us` to the slow log, if it has run for long enough.
    #[cold]
    fn note_late_reply(
        &self,
        client: &ClientInfo,
        (name, prefix): (&str, &[u8]),
        (us, executed_us): (u64, u64),
        now: Now,
    ) {
        if self.is_slow(executed_us) {
            let mut words: Vec<Vec<u8>> = logged_args_of_resp(prefix);
            words.extend(words.is_empty().then(|| name.into()));
            self.note_slow(client, words, executed_us, now.wall_ms.saturating_sub(us / 1_000));
        }
    }

    /// The entries of the slow log that began at or after `since_s`, newest first and at most `count`.
    pub fn slow_commands(&self, since_s: u64, count: usize) -> Vec<SlowCommand> {
        self.with_logs(|logs| {
            logs.slow.entries().take(count).filter(|it| it.began_s >= since_s).cloned().collect()
        })
    }

    /// Whether commands have to be passed to [`Telemetry::note_in_sample`].
    #[inline(always)]
    pub(crate) fn is_sampling(&self, now_us: u64) -> bool {
        now_us < self.samples_until_us.get()
    }

    #[cold]
    pub(crate) fn note_in_sample(&self, client: &ClientInfo, map: MapId, spec: &CommandSpec, args: &[&[u8]]) {
        self.sample.borrow_mut().note(client, map, spec, args);
    }

    /// Returns the sample so far, and takes a new one until `until_us`.
    pub fn restart_sample(&self, until_us: u64) -> Sample {
        self.samples_until_us.set(until_us);
        self.sample.take()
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

    /// Statistics by command, of all threads and listeners.
    pub fn commands(&self) -> CommandTotals {
        self.commands_of(&[Listener::Resp, Listener::Quic])
    }

    /// Statistics by command, of these listeners.
    pub fn commands_of(&self, listeners: &[Listener]) -> CommandTotals {
        let mut totals = CommandTotals::default();
        self.with_all_calls(|calls| {
            listeners.iter().for_each(|&it| calls.commands[it as usize].add_to(&mut totals))
        });
        totals
    }

    /// The time from each command to its reply, by the kind of command.
    pub fn latencies(&self) -> BTreeMap<CommandKind, Histogram> {
        let mut latencies: BTreeMap<CommandKind, Histogram> = BTreeMap::new();
        for (name, stats) in self.commands() {
            latencies.entry(CommandKind::of(name)).or_default().merge(&stats.durations);
        }
        latencies
    }

    /// The error replies to the clients of these listeners, by code.
    pub fn errors_of(&self, listeners: &[Listener]) -> BTreeMap<Box<str>, u64> {
        let mut totals = BTreeMap::new();
        self.with_all_calls(|calls| {
            listeners.iter().for_each(|&it| calls.commands[it as usize].add_errors_to(&mut totals));
        });
        totals
    }

    /// Resets the command statistics and the error counts. The slow log is not cleared.
    pub fn reset(&self) {
        self.with_all_calls(|calls| calls.commands = Default::default());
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
