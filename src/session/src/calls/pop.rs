//! Runs blocking pops whose keys are in several slots, such as `BRPOP high low 0` and `BLMOVE`.
//!
//! The pop *tries* its keys in order, without blocking. If all are empty, it *waits* at each key with a command that
//! consumes nothing, and tries all keys again when a wait ends. Only a try takes an element, and the client's own node
//! sends each try and cancels it if the client goes, so nothing is popped for a client that has gone. The try of a move is a distributed transaction.

use super::distributed::Distributed;
use super::{Command, take_written};
use crate::backend::Backend;
use crate::host::OpId;
use ringdove_commands::command::distributed::Writer;
use ringdove_commands::command::{CommandError, PopWait, resolve, wait_ms};
use ringdove_commands::op::{Op, ReplyBytes};
use ringdove_core::ids::{MapId, PartitionId};
use ringdove_core::key_spec::Movable;
use ringdove_core::outcome::OpOutcome;
use ringdove_core::resp::{Proto, ReplyWriter};
use ringdove_core::timeout::Timeout;
use std::collections::HashSet;

/// The maximum number of keys of a pop that spans several slots.
const KEYS_MAX: usize = 1_024;
/// The maximum size of the other arguments, which each try repeats.
const OPTION_BYTES_MAX: usize = 1 << 10;

/// A key from which the pop may take elements.
#[derive(Debug)]
struct Source {
    key: Vec<u8>,
    /// Whether a wait for the key is in progress.
    is_awaited: bool,
}

/// How a pop tries to take an element.
#[derive(Debug)]
enum Attempt {
    /// The command runs with one key at a time, which goes between these arguments.
    EachKey { before: Vec<Vec<u8>>, after: Vec<Vec<u8>> },
    /// The command moves an element to another partition.
    Move(Distributed),
}

/// A blocking pop in progress. Its tries use the operation ID `first`, and its waits the following IDs.
#[derive(Debug)]
pub(crate) struct Pop {
    attempt: Attempt,
    sources: Vec<Source>,
    wait_command: &'static [u8],
    map: MapId,
    proto: Proto,
    first: OpId,
    until_us: u64,
    /// The index of the source that is tried next; the number of sources once all have been tried.
    next: usize,
    is_trying: bool,
    /// Whether a wait has ended since the current round of tries began.
    is_woken: bool,
    /// True if no further operation begins, because of a result, the timeout or a disconnected client.
    is_ending: bool,
    has_begun: bool,
    result: Option<ReplyBytes>,
}

impl Pop {
    /// Prepares a pop that is valid in one slot, apart from its timeout and options.
    ///
    /// # Errors
    /// If the command exceeds a limit.
    pub(super) fn new(
        command: &Command<'_>,
        (wait, writer): (PopWait, Option<Writer>),
        first: OpId,
        backend: &mut impl Backend,
    ) -> Result<Pop, CommandError> {
        let &Command { spec, map, proto, args, .. } = command;
        let count: usize = if wait.moves { 1 } else { spec.keys.of(args).count() };
        let owned = |words: &[&[u8]]| words.iter().map(|word| word.to_vec()).collect::<Vec<Vec<u8>>>();
        let (mut before, keys_at): (Vec<Vec<u8>>, usize) = match spec.keys.movable {
            Movable::Counted(at) => (owned(&args[..usize::from(at)]), usize::from(at) + 1),
            _ => (owned(&args[..1]), 1),
        };
        if before.len() < keys_at {
            before.push(b"1".to_vec());
        }
        let after: &[&[u8]] = &args[keys_at + count..];
        let option_bytes: usize = args[..keys_at].iter().chain(after).map(|word| word.len() + 1).sum();
        if count > KEYS_MAX || (!wait.moves && option_bytes > OPTION_BYTES_MAX) {
            return Err(CommandError::Text(format!(
                "CROSSSLOT A pop of several slots may have at most {KEYS_MAX} keys and {OPTION_BYTES_MAX} bytes of options"
            )));
        }
        let attempt: Attempt = match wait.moves {
            true => {
                let mut transaction = Distributed::of_command(command, None, backend)?;
                transaction.is_cancellable = true;
                transaction.track(writer, backend);
                Attempt::Move(transaction)
            }
            false => Attempt::EachKey { before, after: owned(after) },
        };
        let mut seen: HashSet<&[u8]> = HashSet::new();
        let keys = spec.keys.of(args).take(count).filter(|key| seen.insert(key));
        Ok(Pop {
            attempt,
            sources: keys.map(|key| Source { key: key.to_vec(), is_awaited: false }).collect(),
            wait_command: wait.command,
            map,
            proto,
            first,
            until_us: backend.mono_us() + wait_ms(spec, args) * 1_000,
            next: 0,
            is_trying: false,
            is_woken: false,
            is_ending: false,
            has_begun: false,
            result: None,
        })
    }

    /// Prevents further tries and waits, because the client has disconnected or was unblocked.
    pub(super) fn give_up(&mut self) {
        self.is_ending = true;
    }

    /// Handles the reply to an operation. Call [`Pop::advance`] afterwards.
    pub(super) fn take(&mut self, op_id: OpId, outcome: OpOutcome, reply: &[u8], backend: &mut impl Backend) {
        let Some(index) = (op_id.0 - self.first.0).checked_sub(1) else {
            let is_tracked: bool =
                matches!(&self.attempt, Attempt::Move(transaction) if transaction.is_tracked);
            return self.take_try(outcome, take_written(is_tracked, outcome, reply, backend));
        };
        let Some(source) = self.sources.get_mut(index as usize) else { return };
        source.is_awaited = false;
        match reply {
            _ if self.is_ending => {}
            // The next try reports the wrong type, unless an earlier key has an element.
            b"+OK\r\n" | [b'-', b'W', ..] => self.is_woken = true,
            _ => {
                self.is_ending = true;
                self.result = reply.starts_with(b"-").then(|| ReplyBytes::of(outcome, reply.to_vec()));
            }
        }
    }

    fn take_try(&mut self, outcome: OpOutcome, reply: &[u8]) {
        self.is_trying = false;
        let reply: &[u8] = match self.attempt {
            Attempt::EachKey { .. } => reply.strip_prefix(b"*1\r\n").unwrap_or(reply),
            Attempt::Move(_) => reply,
        };
        if !matches!(reply, b"*-1\r\n" | b"$-1\r\n" | b"_\r\n") {
            (self.is_ending, self.result) = (true, Some(ReplyBytes::of(outcome, reply.to_vec())));
        }
    }

    /// Submits the operations that can run now. If the pop has ended, appends its reply to `out` and returns its
    /// outcome.
    pub(super) fn advance(&mut self, backend: &mut impl Backend, out: &mut Vec<u8>) -> Option<OpOutcome> {
        let is_first_call: bool = !std::mem::replace(&mut self.has_begun, true);
        while !self.is_trying && !self.is_ending {
            if self.next < self.sources.len() {
                self.submit_try(backend);
            } else if backend.mono_us() >= self.until_us {
                self.is_ending = true;
            } else if std::mem::take(&mut self.is_woken) {
                self.next = 0;
            } else if let Some(index) = self.sources.iter().position(|source| !source.is_awaited) {
                self.submit_wait(index, backend);
            } else {
                return None;
            }
        }
        if self.is_trying {
            return None;
        }
        if self.sources.iter().any(|source| source.is_awaited) {
            backend.cancel(self.first, 1 + self.sources.len() as u64);
            // The next command reuses the operation IDs of a command that is answered at once, and would receive the
            // replies to the cancelled waits. The first of those replies ends this command instead.
            if is_first_call {
                return None;
            }
        }
        let Some(result) = &self.result else {
            ReplyWriter::new(out, self.proto).null_array();
            return Some(OpOutcome::Answered);
        };
        out.extend_from_slice(result);
        Some(result.outcome())
    }

    fn submit_try(&mut self, backend: &mut impl Backend) {
        let (key, mut reply) = (&self.sources[self.next].key, Vec::new());
        let outcome: Option<OpOutcome> = match &self.attempt {
            Attempt::Move(transaction) => transaction.submit(self.first, backend, &mut reply).outcome(),
            // A command does not block inside a transaction.
            Attempt::EachKey { before, after } => {
                let (slot, count) = (
                    backend.spread_of(self.map).slot(key).0.to_string(),
                    (before.len() + 1 + after.len()).to_string(),
                );
                let head: [&[u8]; 5] = [b"RD.EXEC", b"WRITE", slot.as_bytes(), b"0", count.as_bytes()];
                let command = before.iter().chain([key]).chain(after).map(Vec::as_slice);
                let args: Vec<&[u8]> = head.into_iter().chain(command).collect();
                self.run(self.first, &args, key, backend, &mut reply)
            }
        };
        (self.next, self.is_trying) = (self.next + 1, true);
        outcome.into_iter().for_each(|outcome| self.take_try(outcome, &reply));
    }

    fn submit_wait(&mut self, index: usize, backend: &mut impl Backend) {
        // A timeout of 0 would mean forever.
        let left_ms: u64 = self.until_us.saturating_sub(backend.mono_us()).div_ceil(1_000).max(1);
        let timeout: String = Timeout::SecondsLast.text(left_ms);
        let (key, mut reply) = (&self.sources[index].key, Vec::new());
        let (op_id, args) =
            (OpId(self.first.0 + 1 + index as u64), [self.wait_command, key, timeout.as_bytes()]);
        let outcome = self.run(op_id, &args, key, backend, &mut reply);
        self.sources[index].is_awaited = true;
        outcome.into_iter().for_each(|outcome| self.take(op_id, outcome, &reply, backend));
    }

    fn run(
        &self,
        op_id: OpId,
        args: &[&[u8]],
        key: &[u8],
        backend: &mut impl Backend,
        reply: &mut Vec<u8>,
    ) -> Option<OpOutcome> {
        let spec = resolve(args).expect("the command table has the commands of a pop");
        let partition: PartitionId = backend.spread_of(self.map).partition(key);
        let op = Op { is_cancellable: true, ..Op::new(spec, partition, self.map, self.proto, args) };
        backend.submit(op_id, op, reply).outcome()
    }
}
