//! Runs commands that are split into parts, such as an MGET of keys in several slots. It submits the parts to their
//! partitions and combines the replies.

use super::{Command, Dispatch, FanOut};
use crate::awaited::{Awaited, Earlier};
use crate::backend::Backend;
use crate::batch::{Key, locate};
use crate::host::OpId;
use ringdove_commands::command::{CommandSpec, Flags, Gather, Gathering, InlineGather, Route, Step};
use ringdove_commands::op::{Op, Submitted};
use ringdove_core::ids::{MapId, NodeId};
use ringdove_core::mutants::Mutant;
use ringdove_core::outcome::OpOutcome;
use ringdove_core::resp::Proto;
use ringdove_core::table::Table;
use smallvec::SmallVec;

/// A part with a shared argument, such as the path of JSON.MGET, can cost far more than its key. Other clients therefore get a turn
/// after parts of this total weight. A part weighs 1 if it runs at once, and 1 more for each KiB of its arguments.
const TURN_WEIGHT: usize = 256;

fn kibibytes(args: &[&[u8]]) -> usize {
    args.iter().map(|arg| arg.len()).sum::<usize>() >> 10
}

/// Number of keys that are prefetched together, so that their cache misses overlap.
const PREFETCH_KEYS: usize = 64;

/// The prefix for the error of a write that failed in one part, while other parts succeeded or may have run. It
/// replaces the error's leading `-`.
const PARTIAL_WRITE_PREFIX: &[u8] = b"-INDOUBT Not done for all keys: ";

/// A command that is split into parts, some of which have not replied yet.
#[derive(Debug)]
pub(crate) struct Scatter {
    gather: Box<Gather>,
    /// The operation ID of the first part. The other parts have consecutive IDs.
    first: OpId,
    map: MapId,
    proto: Proto,
    writes: bool,
    /// The outcome of the first part that replied with an error. That error becomes the reply to the whole command.
    outcome: OpOutcome,
    /// Whether a part succeeded, or may have run.
    may_have_run: bool,
    /// Whether all parts have replied, and the backend is computing the reply to the whole command.
    is_computing: bool,
    /// Whether the command waits for its next [turn](TURN_WEIGHT).
    is_pausing: bool,
    /// If set, the partitions with another primary count as empty.
    primary: Option<NodeId>,
    /// Set if followers may answer the parts.
    earlier: Option<Earlier<Awaited>>,
    connected_us: u64,
    is_tentative: bool,
    /// The total length of the replies to the parts.
    pub gathered_bytes: usize,
    /// Whether the parts fetch whole values, on which the command then runs.
    pub copies_values: bool,
}

impl Scatter {
    /// Creates the state of a command before any of its parts has run.
    pub(super) fn new(gather: Box<Gather>, command: &Command<'_>, first: OpId) -> Scatter {
        let &Command { spec, map, proto, .. } = command;
        let is_for_all_databases = spec.flags.has(Flags::ALL_DATABASES) && map.database().is_some();
        let map = if is_for_all_databases { MapId(0) } else { map };
        Scatter {
            gather,
            first,
            map,
            proto,
            writes: spec.is_write(),
            outcome: OpOutcome::Answered,
            may_have_run: false,
            is_computing: false,
            is_pausing: false,
            primary: None,
            gathered_bytes: 0,
            copies_values: matches!(spec.route, Route::Copies),
            earlier: None,
            connected_us: command.connected_us,
            is_tentative: command.is_tentative,
        }
    }

    /// Limits a command without keys to the partitions for whose primaries Redis clients are sent to `node`.
    pub(super) fn at_primaries(self, node: NodeId) -> Scatter {
        Scatter { primary: Some(node), ..self }
    }

    /// Whether all parts of a command that is split by key may be submitted without a [pause](TURN_WEIGHT).
    #[inline]
    pub(super) fn fits_one_turn(spec: &CommandSpec, args: &[&[u8]]) -> bool {
        spec.shared_args() == 0
            || args.len() * (1 + kibibytes(&args[args.len() - spec.shared_args()..])) <= TURN_WEIGHT
    }

    /// Runs one part per key, in order. As long as the parts reply at once, their replies go straight to `out`, and no
    /// `Scatter` is created.
    pub(super) fn per_key(
        gathering: Gathering,
        command: &Command<'_>,
        first: OpId,
        backend: &mut impl Backend,
        out: &mut Vec<u8>,
    ) -> Dispatch {
        let &Command { spec, map, proto, large, args, .. } = command;
        let (start, partition_count) = (out.len(), backend.partition_count());
        let earlier: Option<Earlier<&Awaited>> = command.earlier.filter(|_| spec.suits_replicas());
        let (own, shared) = args.split_at(args.len() - spec.shared_args());
        let parts = own[usize::from(spec.keys.first)..].chunks_exact(usize::from(spec.keys.step));
        let mut inline = InlineGather::begin(gathering, parts.len(), proto, out);
        let mut keys: SmallVec<Key, PREFETCH_KEYS> = SmallVec::new();
        for (index, part) in parts.clone().enumerate() {
            if index % PREFETCH_KEYS == 0 {
                let next = parts.clone().skip(index).take(PREFETCH_KEYS);
                keys.clear();
                keys.extend(next.map(|part| locate(backend.spread_of(map), part[0])));
                backend.prefetch(&keys, spec.is_write());
            }
            let (partition, hash) = keys[index % PREFETCH_KEYS];
            let mut words = SmallVec::<&[u8], 3>::from(&args[..1]);
            words.extend_from_slice_copy(part);
            if !shared.is_empty() {
                words.extend_from_slice_copy(shared);
            }
            let mut op = Op {
                key_hash: Some(hash),
                large,
                connected_us: command.connected_us,
                is_tentative: command.is_tentative,
                ..Op::new(spec, partition, map, proto, &words)
            };
            earlier.into_iter().for_each(|earlier| earlier.offer(&mut op));
            let at = out.len();
            let submitted = backend.submit(OpId(first.0 + index as u64), op, out);
            if submitted == Submitted::Done && inline.take(at, out) {
                continue;
            }
            let body = &out[inline.body_at()..at];
            let gather = Gather::after(inline, spec, args, proto, partition_count, body);
            let mut scatter = Scatter::new(Box::new(gather), command, first);
            scatter.gathered_bytes = body.len();
            (scatter.may_have_run, scatter.earlier) = (index > 0, earlier.map(Earlier::into_owned));
            match submitted.outcome() {
                Some(outcome) => _ = scatter.note(index as u32, outcome, &out[at..], backend),
                None => {
                    scatter.earlier.iter_mut().for_each(|earlier| earlier.note_part(index as u32, partition))
                }
            }
            out.truncate(start);
            return FanOut::Scatter(scatter).resume(backend, out);
        }
        inline.end(proto, out);
        Dispatch::Answered(OpOutcome::Answered)
    }

    /// The connection's operations that wait, including this command's parts. Returns `None` unless this is a read that has
    /// submitted all its parts.
    pub(super) fn take_awaited(&mut self) -> Option<Awaited> {
        let has_more: bool = self.has_more();
        self.earlier.take_if(|_| !has_more).map(|earlier| earlier.awaited)
    }

    /// Whether parts remain that can run only after others have replied.
    pub(super) fn has_more(&self) -> bool {
        self.gather.has_more()
    }

    /// Handles the reply to a part, and submits the parts that can be submitted now. When all have replied, appends the
    /// whole reply to `out` and returns its outcome.
    pub(super) fn take(
        &mut self,
        part: OpId,
        outcome: OpOutcome,
        reply: &[u8],
        backend: &mut impl Backend,
        out: &mut Vec<u8>,
    ) -> Option<OpOutcome> {
        if self.is_computing {
            out.extend_from_slice(reply);
            return Some(outcome);
        }
        if std::mem::take(&mut self.is_pausing) {
            return self.advance(backend, out);
        }
        match self.note((part.0 - self.first.0) as u32, outcome, reply, backend) {
            Step::Wait => None,
            Step::Submit | Step::Done => self.advance(backend, out),
        }
    }

    fn note(&mut self, index: u32, outcome: OpOutcome, reply: &[u8], backend: &impl Backend) -> Step {
        let index = match index {
            0 | 1 if backend.mutation().is(Mutant::SwapParts) => 1 - index,
            _ => index,
        };
        self.gathered_bytes += reply.len();
        let had_error = self.gather.has_error();
        let step = self.gather.on_reply(index, reply);
        if self.gather.has_error() && !had_error {
            self.outcome = outcome;
        }
        self.may_have_run |= match outcome {
            OpOutcome::Answered => !reply.starts_with(b"-"),
            OpOutcome::NotRun(_) => false,
            OpOutcome::InDoubt | OpOutcome::Forgotten => true,
        };
        step
    }

    /// Submits the parts that can be submitted now. If all parts have replied, appends the combined reply to `out` and
    /// returns its outcome.
    pub(super) fn advance(&mut self, backend: &mut impl Backend, out: &mut Vec<u8>) -> Option<OpOutcome> {
        let (start, mut weight): (usize, usize) = (out.len(), 0);
        loop {
            if weight >= TURN_WEIGHT && self.has_more() {
                // The parts in progress end the pause. Without any, an empty job does, which takes the first part's ID.
                if self.gather.is_waiting() {
                    return None;
                }
                self.is_pausing =
                    backend.run_long(self.first, Box::new(|| b"+OK\r\n".to_vec()), out).outcome().is_none();
                if self.is_pausing {
                    return None;
                }
                out.truncate(start);
                weight = 0;
            }
            let (index, submitted) = {
                let Some(part) = self.gather.next_request(backend.spread_of(self.map)) else { break };
                let table: &Table = backend.partition_table();
                let partition = table.partition_of_database(self.map).unwrap_or(part.partition);
                let primary = || {
                    table
                        .assignment(partition)
                        .map(|held| crate::cluster::representative(table, held.primary))
                };
                if self.primary.is_some_and(|node| primary() != Some(node)) {
                    out.extend_from_slice(part.reply_without_keys());
                    (part.index, Submitted::Done)
                } else {
                    let mut op = Op {
                        connected_us: self.connected_us,
                        is_tentative: self.is_tentative,
                        ..Op::new(part.spec, part.partition, self.map, self.proto, &part.args)
                    };
                    self.earlier.iter().for_each(|earlier| earlier.offer(&mut op));
                    let submitted = backend.submit(OpId(self.first.0 + u64::from(part.index)), op, out);
                    if let (None, Some(earlier)) = (submitted.outcome(), &mut self.earlier) {
                        earlier.note_part(part.index, part.partition);
                    }
                    if matches!(part.spec.route, Route::PerKey(_)) && part.spec.shared_args() > 0 {
                        weight += usize::from(submitted.outcome().is_some()) + kibibytes(&part.args);
                    }
                    (part.index, submitted)
                }
            };
            if let Some(outcome) = submitted.outcome() {
                self.note(index, outcome, &out[start..], backend);
            }
            out.truncate(start);
        }
        if !self.gather.is_done() {
            return None;
        }
        if let Some(work) = self.gather.take_long_work() {
            // The first part has replied, so its ID is free again.
            self.is_computing = true;
            return backend.run_long(self.first, work, out).outcome();
        }
        self.gather.write_reply(out);
        // An OOM error or an error of the engine tells the client that nothing was written. If another part may have
        // run, that is not true of the whole command, so the error becomes INDOUBT.
        let denies = self.outcome != OpOutcome::Answered || out[start..].starts_with(b"-OOM");
        if !(self.writes && self.gather.has_error() && self.may_have_run && denies) {
            return Some(self.outcome);
        }
        if !out[start..].starts_with(b"-INDOUBT") {
            out.splice(start..=start, PARTIAL_WRITE_PREFIX.iter().copied());
        }
        Some(OpOutcome::InDoubt)
    }
}
