//! Runs an Olric command: finds or creates its map, and sends requests to partitions until the reply is complete.

use super::errors::{self, CONTENDED};
use super::words::Words;
use super::work::{Next, Step, Work};
use crate::calls::{self, Command, Dispatch, FanOut};
use crate::{Backend, Host, OpId};
use ringdove_commands::command::{CommandError, DMapOp, has_dmap_prefix, resolve};
use ringdove_commands::op::{LargeArgs, Op, Submitted};
use ringdove_core::ids::MapId;
use ringdove_core::outcome::OpOutcome;
use ringdove_core::resp::{Proto, Reply, ReplyLimits, ReplyWriter};
use ringdove_core::role::ClusterRole;
use ringdove_core::table::{MAP_COUNT_MAX, NAME_BYTES_MAX};

/// The maximum number of consecutive requests for one command. A command starts again only if another client has
/// changed the key, so each retry means that some other command has succeeded.
const ROUNDS_MAX: u32 = 2_000;
/// The encoding of partitions' replies.
const REQUEST_PROTO: Proto = Proto::Resp2;
/// The operation ID of operations for a client that has disconnected.
const DISCARDED: OpId = OpId(u64::MAX);
/// The number of arguments that are needed to interpret a reply: the name, the map and the key.
const ARGS_TO_ANSWER: usize = 3;

/// A command in progress.
#[derive(Debug)]
pub(crate) struct Translation {
    op: DMapOp,
    work: Work,
    /// How to encode the reply.
    proto: Proto,
    /// The operation ID of the command's requests to the host. Its requests to partitions get the following IDs.
    first: OpId,
    stage: Stage,
    request_count: u32,
    parts: Option<FanOut>,
    /// Whether the client has disconnected.
    is_cancelled: bool,
    /// Whether operations may follow that later commands must not overtake.
    pub has_later_steps: bool,
    /// The command's name and arguments, as far as they are still needed.
    args: Vec<Vec<u8>>,
}

/// What a command waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stage {
    /// The creation of its map.
    Naming,
    /// A partition table that is certain to list the map if the map exists.
    Refreshing,
    /// The partitions of this map.
    Running(MapId),
    /// The removal of its map from the partition table.
    Freeing,
}

/// Whether a partly received command is one of Olric's commands on maps.
pub(crate) fn is_olric_command(command: &[u8]) -> bool {
    crate::batch::peek_name(command).is_some_and(has_dmap_prefix)
}

fn invalid(text: String) -> CommandError {
    CommandError::Text(format!("INVALIDARGUMENT invalid argument: {text}"))
}

/// The name of the map that a command uses.
fn map_name<'a>(op: DMapOp, args: &[&'a [u8]]) -> Result<&'a str, CommandError> {
    let name = std::str::from_utf8(args[if op == DMapOp::Scan { 2 } else { 1 }]);
    let name = name.ok().filter(|name| (1..=NAME_BYTES_MAX).contains(&name.len()));
    name.ok_or_else(|| invalid(format!("the name of a map has 1 to {NAME_BYTES_MAX} bytes of UTF-8")))
}

impl Translation {
    /// Parses and starts a command. Unless the command is pending, its reply has been appended to `out`.
    ///
    /// # Errors
    /// If the arguments are invalid.
    pub fn begin(
        op: DMapOp,
        &Command { proto, large, args, .. }: &Command<'_>,
        first: OpId,
        host: &mut impl Host,
        out: &mut Vec<u8>,
    ) -> Result<(Translation, Submitted), CommandError> {
        let (name, partition_count) = (map_name(op, args)?, host.backend().partition_count());
        let work = Work::new(op, args, partition_count, || host.backend().entropy())?;
        if let Some(partition) = work.partition().filter(|partition| partition.0 >= partition_count) {
            return Err(invalid(format!("no partition {}", partition.0)));
        }
        let mut translation = Translation {
            op,
            work,
            proto,
            first,
            stage: Stage::Naming,
            request_count: 0,
            parts: None,
            is_cancelled: false,
            has_later_steps: true,
            args: Vec::new(),
        };
        let submitted = translation.open(name, args, large, host, out);
        if let Submitted::Pending(_) = submitted {
            translation.keep_args(args);
        }
        Ok((translation, submitted))
    }

    /// Keeps the arguments that a pending command still needs, and decides whether later commands wait for it.
    fn keep_args(&mut self, args: &[&[u8]]) {
        self.has_later_steps = !matches!(self.stage, Stage::Running(_))
            || self.work.is_barrier()
            || self.parts.as_ref().is_some_and(FanOut::has_more);
        let has_more_steps = self.has_later_steps || self.work.has_more_steps();
        let needed = if has_more_steps { args.len() } else { ARGS_TO_ANSWER };
        self.args = args.iter().take(needed).map(|arg| arg.to_vec()).collect();
    }

    /// Whether the command may take long, because it waits for a lock that another client holds or empties a map.
    pub fn runs_long(&self) -> bool {
        self.work.waits_for_lock() || self.op == DMapOp::Destroy
    }

    /// Cancels the command of a client that has disconnected. `DM.DESTROY` empties no further partitions. `DM.LOCK`
    /// releases the lock if it was already taken, because no client would receive the token.
    pub fn give_up(&mut self, backend: &mut impl Backend) {
        self.is_cancelled = true;
        let args: Vec<&[u8]> = self.args.iter().map(Vec::as_slice).collect();
        let (Some(words), Stage::Running(map)) = (self.work.give_up(&args), self.stage) else { return };
        let (args, mut reply) = (words.args(), Vec::new());
        let Ok(spec) = resolve(&args) else { return };
        let command = Command::new(spec, map, REQUEST_PROTO, &args);
        if let Ok(Dispatch::One { partition, .. }) = calls::begin(&command, DISCARDED, backend, &mut reply) {
            backend.submit(DISCARDED, Op::new(spec, partition, map, REQUEST_PROTO, &args), &mut reply);
        }
    }

    /// Looks the map up, and sends the first request. Only a command that stores a key creates its map. Other commands
    /// find nothing in an absent map, but first make sure that the local partition table is not merely late.
    fn open(
        &mut self,
        name: &str,
        args: &[&[u8]],
        large: Option<&LargeArgs>,
        host: &mut impl Host,
        out: &mut Vec<u8>,
    ) -> Submitted {
        let (start, mut reply) = (out.len(), ReplyWriter::new(out, self.proto));
        if let Some(map) = host.table().map_id(name) {
            self.stage = Stage::Running(map);
            let next = self.work.begin(args, &mut reply);
            return self.resume(Ok(next), map, args, large, host, out);
        }
        let is_answered = self.work.answer_without_map(args, &mut reply);
        if !is_answered && host.table().accepts_map(name) {
            self.stage = Stage::Naming;
            host.open_map(self.first, name);
            return Submitted::Pending(0);
        }
        if self.stage != Stage::Refreshing {
            out.truncate(start);
            self.stage = Stage::Refreshing;
            host.refresh_maps(self.first);
            return Submitted::Pending(0);
        }
        if let Some(reason) = host.table().catalog.out_of_service().filter(|_| is_answered) {
            // The map may exist in the other cluster.
            out.truncate(start);
            ReplyWriter::new(out, self.proto).error(reason.refusal());
        } else if !is_answered && host.table().catalog.is_read_only() {
            reply.error(ClusterRole::of(&host.table().catalog).refusal());
        } else if !is_answered {
            let error = invalid(format!("there are {MAP_COUNT_MAX} maps already, and no more are possible"));
            reply.error(&error.to_string());
        }
        Submitted::Done
    }

    /// Handles the reply to the command's latest request, and runs the command's next step.
    pub fn take(
        &mut self,
        (op_id, outcome, mut reply): (OpId, OpOutcome, &[u8]),
        host: &mut impl Host,
        out: &mut Vec<u8>,
    ) -> Submitted {
        let mut whole = Vec::new();
        if let Some(parts) = &mut self.parts {
            if parts.take(op_id, outcome, reply, host.backend(), &mut whole).is_none() {
                return Submitted::Pending(0);
            }
            (self.parts, reply) = (None, &whole);
        }
        let owned = std::mem::take(&mut self.args);
        let args: Vec<&[u8]> = owned.iter().map(Vec::as_slice).collect();
        let submitted = match (self.stage, map_name(self.op, &args)) {
            (Stage::Running(map), _) => {
                let step = self.answered(&args, reply, out);
                self.resume(step, map, &args, None, host, out)
            }
            (Stage::Naming | Stage::Refreshing, Ok(name)) if reply.first() != Some(&b'-') => {
                self.open(name, &args, None, host, out)
            }
            _ => {
                out.extend_from_slice(reply);
                Submitted::Done
            }
        };
        self.args = owned;
        submitted
    }

    fn answered<'a>(&mut self, args: &[&'a [u8]], reply: &[u8], out: &mut Vec<u8>) -> Step<'a> {
        match Reply::parse(reply, &ReplyLimits::default()) {
            Ok(Some((answer, _))) => self.work.take(args, answer, &mut ReplyWriter::new(out, self.proto)),
            _ => Err(CommandError::UnexpectedReply),
        }
    }

    /// Sends requests as long as there are more and the replies come at once.
    fn resume<'a>(
        &mut self,
        mut step: Step<'a>,
        map: MapId,
        args: &[&'a [u8]],
        large: Option<&LargeArgs>,
        host: &mut impl Host,
        out: &mut Vec<u8>,
    ) -> Submitted {
        let mut answer = Vec::new();
        while self.request_count < ROUNDS_MAX
            && let Ok(Next::Send(words)) = &step
        {
            self.request_count += 1;
            answer.clear();
            step = match self.send(words, map, large, host.backend(), &mut answer) {
                Ok(pending @ Submitted::Pending(_)) => return pending,
                sent => sent.and_then(|_| self.answered(args, &answer, out)),
            };
        }
        let mut reply = ReplyWriter::new(out, self.proto);
        match step {
            Ok(Next::Yield) => {
                // Reset the count, because requests after a pause are not a sign of contention on the key.
                self.request_count = 0;
                host.sleep(self.first, 0);
                return Submitted::Pending(0);
            }
            // The reply waits until the name of a temporary map is free.
            Ok(Next::Emptied) if !self.is_cancelled && host.table().is_temporary(map) => {
                self.stage = Stage::Freeing;
                host.destroy_map(self.first, map);
                return Submitted::Pending(0);
            }
            Ok(Next::Emptied) => reply.ok(),
            Ok(Next::Send(_)) => reply.error(CONTENDED),
            Ok(Next::Done) => {}
            Err(error) => reply.error(&errors::translate(&error.to_string())),
        }
        Submitted::Done
    }

    fn send(
        &mut self,
        words: &Words<'_>,
        map: MapId,
        large: Option<&LargeArgs>,
        backend: &mut impl Backend,
        reply: &mut Vec<u8>,
    ) -> Result<Submitted, CommandError> {
        let args = words.args();
        let spec = resolve(&args)?;
        let op_id = OpId(self.first.0 + u64::from(self.request_count));
        let command = Command { large, ..Command::new(spec, map, REQUEST_PROTO, &args) };
        let partition = match self.work.partition() {
            Some(partition) => partition,
            None => match calls::begin(&command, op_id, backend, reply)? {
                Dispatch::One { partition, .. } => partition,
                Dispatch::Answered(outcome) => return Ok(Submitted::of(outcome)),
                Dispatch::FanOut(parts) => {
                    self.parts = Some(parts);
                    return Ok(Submitted::Pending(0));
                }
                Dispatch::Session(_) | Dispatch::Script(_) | Dispatch::Distributed => {
                    return Err(CommandError::NotForPartitions(spec.name));
                }
            },
        };
        Ok(backend.submit(op_id, Op { large, ..Op::new(spec, partition, map, REQUEST_PROTO, &args) }, reply))
    }
}
