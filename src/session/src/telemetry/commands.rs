//! Calls, durations and errors by command.

use super::histogram::Histogram;
use ringdove_commands::command::{Flags, Route, SessionOp, lookup};
use std::collections::BTreeMap;

/// Maximum number of different error codes that are counted, so that made-up codes can't fill the memory.
const ERROR_CODES_MAX: usize = 128;

/// A class of commands whose latencies are comparable.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum CommandKind {
    /// The command reads keys.
    Read,
    /// The command may write keys.
    Write,
    /// The command runs a script or a transaction.
    Transaction,
    /// The command may wait for a write on purpose.
    Blocking,
    /// The command concerns the connection or the server.
    Other,
}

impl CommandKind {
    /// All kinds.
    pub const ALL: [CommandKind; 5] =
        [Self::Read, Self::Write, Self::Transaction, Self::Blocking, Self::Other];

    /// The kind of the command with this name in the command table.
    pub fn of(name: &str) -> CommandKind {
        let Some(spec) = lookup(name.split('|').next().unwrap_or(name).as_bytes()) else {
            return CommandKind::Other;
        };
        match spec.route {
            _ if spec.flags.has_any(Flags::BLOCKING | Flags::OBSERVER) => CommandKind::Blocking,
            Route::Session(SessionOp::Observer) => CommandKind::Blocking,
            Route::Script(_) | Route::Session(SessionOp::Exec | SessionOp::Distributed) => {
                CommandKind::Transaction
            }
            _ if spec.flags.has(Flags::TRANSACTION) => CommandKind::Transaction,
            _ if spec.is_write() => CommandKind::Write,
            _ if spec.flags.has(Flags::READONLY) => CommandKind::Read,
            _ => CommandKind::Other,
        }
    }

    /// The name in metrics.
    pub fn name(self) -> &'static str {
        ["read", "write", "transaction", "blocking", "other"][self as usize]
    }
}

/// Statistics about the calls of one command.
#[derive(Clone, Debug, Default)]
pub struct CommandStats {
    /// The time from each call to its reply.
    pub durations: Histogram,
    /// The part of these durations, in microseconds, in which the calls were not known to run.
    pub waited_us: u64,
    /// Calls that were refused before they ran.
    pub rejected: u64,
    /// Calls that ran, and whose reply was an error.
    pub failed: u64,
}

/// Statistics by command.
///
/// Commands are looked up by the address of their name, which takes only a few instructions. If the same name exists at
/// two addresses, it has two entries, which are added up in [`CommandTotals`].
#[derive(Debug, Default)]
pub struct Commands {
    /// A hash table with open addressing. It is empty until the first call.
    buckets: Vec<Option<(&'static str, Box<CommandStats>)>>,
    errors: BTreeMap<Box<str>, u64>,
}

impl Commands {
    /// The size of the hash table: a power of two, well above the number of commands.
    const BUCKETS: usize = 1_024;

    /// The statistics of a command of the command table.
    pub fn of(&mut self, name: &'static str) -> &mut CommandStats {
        if self.buckets.is_empty() {
            self.buckets.resize_with(Commands::BUCKETS, || None);
        }
        let hash = (name.as_ptr().addr() as u32).wrapping_mul(0x9E37_79B9);
        let mut at = (hash >> 16) as usize % Commands::BUCKETS;
        while self.buckets[at].as_ref().is_some_and(|(other, _)| !std::ptr::eq(*other, name)) {
            at = (at + 1) % Commands::BUCKETS;
        }
        &mut self.buckets[at].get_or_insert_with(|| (name, Box::default())).1
    }

    /// Counts an error reply by its code, the first word.
    pub fn note_error(&mut self, text: &[u8]) {
        let code = text.split(|byte| !byte.is_ascii_alphanumeric() && !b"-_".contains(byte)).next();
        let code = code
            .and_then(|code| std::str::from_utf8(code).ok())
            .filter(|code| (1..=32).contains(&code.len()));
        let code = code.unwrap_or("OTHER");
        if let Some(count) = self.errors.get_mut(code) {
            *count += 1;
        } else if self.errors.len() < ERROR_CODES_MAX {
            self.errors.insert(code.into(), 1);
        }
    }

    /// Adds the statistics of the commands to `totals`.
    pub(super) fn add_to(&self, totals: &mut CommandTotals) {
        for (name, stats) in self.buckets.iter().flatten() {
            totals.entry(*name).or_default().add(stats);
        }
    }

    /// Adds the counts of errors to `totals`.
    pub(super) fn add_errors_to(&self, totals: &mut BTreeMap<Box<str>, u64>) {
        for (code, count) in &self.errors {
            *totals.entry(code.clone()).or_default() += count;
        }
    }
}

/// The commands that were called or refused on any thread, by name.
pub type CommandTotals = BTreeMap<&'static str, CommandStats>;

impl CommandStats {
    fn add(&mut self, other: &CommandStats) {
        self.durations.merge(&other.durations);
        self.waited_us += other.waited_us;
        self.rejected += other.rejected;
        self.failed += other.failed;
    }

    /// Calls that ran.
    pub fn calls(&self) -> u64 {
        self.durations.total()
    }
}
