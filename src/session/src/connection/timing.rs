//! Measures the time from commands to their replies, and the time that they run, by which the slow log selects them.
//!
//! Reading the clock is costly, so consecutive short commands are timed together, as one *lap*. The time also counts
//! toward the connection's *turn*, the time slice after which it yields to other connections.

use super::Pipeline;
use crate::Host;
use crate::batch::Batch;
use crate::host::OpId;
use crate::telemetry::{PREFIX_BYTES_MAX, logged_args, prefix_of_args};
use ringdove_commands::command::{CommandError, CommandSpec, Flags};
use ringdove_core::flow::Scope;
use ringdove_core::time::Now;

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
pub(crate) fn is_measured_alone(spec: Option<&'static CommandSpec>, args: &[&[u8]], at: usize) -> bool {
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
        if replied == 0 && to - from == 1 {
            return self.note_first_execution(us);
        }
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
                let args: Vec<Vec<u8>> = logged_args(batch.args_of(command));
                self.telemetry.note_slow(&self.session.info, args, us, host.now().wall_ms);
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
            return self.note_first_execution(us);
        }
        self.telemetry.note_calls(self.session.info.command, 1, us);
        if self.telemetry.is_slow(us) {
            self.telemetry.note_slow(&self.session.info, logged_args(args), us, host.now().wall_ms);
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
        self.save_prefix(&prefix_of_args(args));
    }

    /// Notes how long the last command has run before it began to wait.
    fn note_first_execution(&mut self, us: u64) {
        self.pending.back_mut().into_iter().for_each(|pending| pending.timing.executed_us += us);
    }

    /// Notes that an operation of a pending command has run for this long outside the connection's turns.
    pub(super) fn note_execution(&mut self, op_id: OpId, us: u64) {
        let at: Option<u64> = op_id.command_number().checked_sub(self.first_pending());
        if let Some(pending) = at.and_then(|at| self.pending.get_mut(at as usize)) {
            pending.timing.executed_us += us;
        }
    }

    /// Adds the command `pending[at]`, whose reply has arrived, to the statistics and to the record of refusals.
    #[inline]
    pub(super) fn end_wait(&mut self, at: usize, reply: &[u8], now: Now) {
        let pending = &self.pending[at];
        self.telemetry.note_reply(
            &self.session.info,
            pending.timing,
            || self.prefixes.get(pending.prefix),
            reply,
            now,
        );
        if reply.first() == Some(&b'-') {
            self.refusals.note_error(reply);
        } else if pending.scope != Scope::Several {
            self.refusals.note_service();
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
