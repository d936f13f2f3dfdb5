//! Measures the time from commands to their replies, and selects the commands for the slow log.
//!
//! Reading the clock is costly, so consecutive short commands are timed together, as one *lap*. The time also counts
//! toward the connection's *turn*, the time slice after which it yields to other connections.

use super::Pipeline;
use crate::Host;
use crate::batch::Batch;
use crate::telemetry::{SlowCommand, logged_args, logged_args_of_resp};
use ringdove_commands::command::{CommandError, CommandSpec, Flags};
use ringdove_core::time::Now;

/// The maximum number of bytes of a pending command that are kept for the slow log.
const PREFIX_BYTES_MAX: usize = 256;
/// The buffer of command prefixes is freed if it is larger than this once no command is pending.
const RETAINED_BYTES_MAX: usize = 4 << 10;

/// Consecutive commands of a batch that are timed together, with one reading of the clock.
#[derive(Default)]
pub(super) struct Lap {
    /// The index of the lap's first command in the batch.
    from: usize,
    /// One bit per command that has replied, by its index in the batch.
    replied: u64,
}

impl Lap {
    /// Notes whether the command at this index of the batch has replied.
    #[inline(always)]
    pub(super) fn note(&mut self, at: usize, has_reply: bool) {
        self.replied |= u64::from(has_reply) << at;
    }
}

/// The first bytes of each pending command, concatenated. They are shown in the slow log if the command turns out to be
/// slow.
#[derive(Debug, Default)]
pub(super) struct CommandPrefixes {
    text: Vec<u8>,
    /// The number of bytes that have been removed before `text`.
    dropped: u64,
}

/// The position of a command's bytes in [`CommandPrefixes`].
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct PrefixRange {
    start: u64,
    len: usize,
}

impl CommandPrefixes {
    #[inline]
    fn save_prefix(&mut self, command: &[u8]) -> PrefixRange {
        let start = self.dropped + self.text.len() as u64;
        let command = &command[..command.len().min(PREFIX_BYTES_MAX)];
        self.text.extend_from_slice(command);
        PrefixRange { start, len: command.len() }
    }

    fn get(&self, at: PrefixRange) -> &[u8] {
        let start = at.start.checked_sub(self.dropped).map_or(usize::MAX, |start| start as usize);
        self.text.get(start..start.saturating_add(at.len)).unwrap_or_default()
    }

    /// Allows the bytes before `first` to be removed, or removes all bytes if `first` is `None`.
    #[inline]
    fn forget(&mut self, first: Option<PrefixRange>) {
        match first {
            None if self.text.capacity() > RETAINED_BYTES_MAX => *self = CommandPrefixes::default(),
            None => self.text.clear(),
            Some(first) => {
                let over = first.start.saturating_sub(self.dropped) as usize;
                if over > PREFIX_BYTES_MAX * 64 && over <= self.text.len() {
                    self.text.drain(..over);
                    self.dropped = first.start;
                }
            }
        }
    }
}

/// Whether the command at index `at` of its batch is timed on its own. That is the case if the command may take long,
/// or if the commands before it may have used up the connection's turn.
#[inline(always)]
pub(super) fn is_measured_alone(spec: Option<&'static CommandSpec>, args: &[&[u8]], at: usize) -> bool {
    /// How many small commands on collections fit into one turn.
    const ELEMENTS_PER_LAP: usize = 16;
    spec.is_some_and(|spec| {
        let is_cheap = spec.flags.has_any(Flags::FAST.and(Flags::CHEAP));
        if spec.group.element.is_none() {
            return !is_cheap;
        }
        let has_few = if is_cheap { args.len() <= spec.args_min() } else { spec.is_short_range(args) };
        !has_few || (at > 0 && at.is_multiple_of(ELEMENTS_PER_LAP))
    })
}

impl Pipeline {
    /// Ends the lap before the command at index `to`, and attributes an equal share of the elapsed time to each command
    /// in the lap. `has_more` is true if more commands may follow, in which case the time must also be charged to the
    /// turn.
    #[inline(never)]
    pub(super) fn end_lap(
        &mut self,
        lap: &mut Lap,
        to: usize,
        has_more: bool,
        batch: &Batch<'_>,
        host: &impl Host,
    ) {
        let Lap { from, replied } = std::mem::take(lap);
        lap.from = to;
        if replied == 0 && (!has_more || from == to) {
            return;
        }
        let us = self.lap_us(host) / (to - from).max(1) as u64;
        let is_slow = self.telemetry.is_slow(us);
        let mut run: Option<(&'static str, u64)> = None;
        for at in (from..to).filter(|at| replied >> at & 1 == 1) {
            let command = &batch.commands[at];
            let Some(CommandSpec { name, .. }) = command.spec else { continue };
            match &mut run {
                Some((same, count)) if std::ptr::eq(*same, *name) => *count += 1,
                _ => {
                    if let Some((name, count)) = run.replace((name, 1)) {
                        self.telemetry.note_calls(name, count, us);
                    }
                }
            }
            if is_slow {
                self.note_slow(logged_args(batch.args_of(command)), us, host.now().wall_ms);
            }
        }
        if let Some((name, count)) = run {
            self.telemetry.note_calls(name, count, us);
        }
    }

    /// The time since the last measurement.
    fn lap_us(&mut self, host: &impl Host) -> u64 {
        let us = self.telemetry.lap_us(host.now().mono_us, host.clock_us());
        self.turn_us += us;
        us
    }

    /// Measures the time of the last command, and adds the command to the statistics if it has replied.
    pub(super) fn end_call(&mut self, args: &[&[u8]], has_reply: bool, host: &impl Host) {
        let us = self.lap_us(host);
        if !has_reply {
            return;
        }
        self.telemetry.note_calls(self.session.info.command, 1, us);
        if self.telemetry.is_slow(us) {
            self.note_slow(logged_args(args), us, host.now().wall_ms);
        }
    }

    /// Saves the first bytes of the last pending command, in case they are needed for the slow log.
    #[inline]
    pub(super) fn save_prefix(&mut self, command: &[u8]) {
        if let Some(pending) = self.pending.back_mut() {
            pending.prefix = self.prefixes.save_prefix(command);
        }
    }

    /// Like [`save_prefix`](Pipeline::save_prefix), for a command that is not contiguous in memory.
    pub(super) fn save_prefix_of_args(&mut self, args: &[&[u8]]) {
        let mut text = format!("*{}\r\n", args.len()).into_bytes();
        for arg in args {
            if text.len() >= PREFIX_BYTES_MAX {
                break;
            }
            text.extend_from_slice(format!("${}\r\n", arg.len()).as_bytes());
            text.extend_from_slice(&arg[..arg.len().min(PREFIX_BYTES_MAX)]);
            text.extend_from_slice(b"\r\n");
        }
        self.save_prefix(&text);
    }

    /// Adds the command `pending[at]`, whose reply has arrived, to the statistics.
    #[inline]
    pub(super) fn end_wait(&mut self, at: usize, reply: &[u8], now: Now) {
        let pending = &self.pending[at];
        let (name, us) = (pending.name, now.mono_us.saturating_sub(pending.begun_us));
        self.telemetry.note_time(now.mono_us);
        self.telemetry.note_calls(name, 1, us);
        if reply.first() == Some(&b'-') {
            self.telemetry.note_error(Some(name), true, reply);
        }
        if self.telemetry.is_slow(us) {
            let mut words = logged_args_of_resp(self.prefixes.get(pending.prefix));
            if words.is_empty() {
                words.push(name.as_bytes().to_vec());
            }
            self.note_slow(words, us, now.wall_ms.saturating_sub(us / 1_000));
        }
    }

    /// Removes the bytes of commands that no longer wait.
    #[inline]
    pub(super) fn trim_prefixes(&mut self) {
        self.prefixes.forget(self.pending.front().map(|pending| pending.prefix));
    }

    /// Counts a command that was refused.
    #[cold]
    pub(super) fn note_command_error(&self, error: &CommandError, has_run: bool) {
        let name = match error {
            CommandError::UnknownCommand { .. } | CommandError::UnknownSubcommand { .. } => None,
            CommandError::Arity(name) => Some(*name),
            _ => Some(self.session.info.command),
        };
        self.telemetry.note_error(name, has_run, error.to_string().as_bytes());
    }

    #[cold]
    fn note_slow(&self, args: Vec<Vec<u8>>, us: u64, began_ms: u64) {
        let info = &self.session.info;
        self.telemetry.note_slow(SlowCommand {
            id: 0,
            began_s: began_ms / 1_000,
            us,
            args,
            client: info.remote,
            client_name: info.name.clone(),
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn saved_prefixes_use_bounded_memory() {
        let mut prefixes = CommandPrefixes::default();
        let mut first = prefixes.save_prefix(b"first");
        for number in 0..10_000u32 {
            let next = prefixes.save_prefix(&number.to_le_bytes().repeat(100));
            assert_eq!(prefixes.get(next), &number.to_le_bytes().repeat(100)[..PREFIX_BYTES_MAX]);
            prefixes.forget(Some(first));
            first = next;
            assert!(prefixes.text.len() < PREFIX_BYTES_MAX * 70);
        }
        assert!(prefixes.get(PrefixRange::default()).is_empty());
        prefixes.forget(None);
        assert_eq!(prefixes.text.capacity(), 0);
    }
}
