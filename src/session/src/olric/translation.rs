//! Runs an Olric command: sends requests to partitions until the reply is complete.

use super::errors::{self, CONTENDED};
use super::words::Words;
use super::work::{Next, Work};
use crate::backend::Backend;
use crate::calls::{self, Command, Dispatch, FanOut};
use crate::host::OpId;
use ringdove_commands::command::{CommandError, DMapOp, resolve};
use ringdove_commands::op::{LargeArgs, Op, Submitted};
use ringdove_core::ids::MapId;
use ringdove_core::outcome::OpOutcome;
use ringdove_core::resp::{Proto, Reply, ReplyLimits, ReplyWriter};
use ringdove_core::table::NAME_BYTES_MAX;

/// The maximum number of consecutive requests for one command. A command starts again only if another client has
/// changed the key, so each retry means that some other command has succeeded.
const ROUNDS_MAX: u32 = 2_000;
/// The encoding of partitions' replies.
const REQUEST_PROTO: Proto = Proto::Resp2;

/// A command in progress.
#[derive(Debug)]
pub(crate) struct Translation {
    work: Work,
    /// How to encode the reply.
    proto: Proto,
    /// The command's requests get consecutive operation IDs after this ID.
    first: OpId,
    request_count: u32,
    parts: Option<FanOut>,
}

/// The state of a command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Progress {
    /// The reply has been appended to the output.
    Done,
    /// The command is waiting for a partition. If the partition has already computed its reply and is holding it back
    /// until a commit, the number is the size of that reply in bytes.
    Waiting(usize),
    /// The command pauses for this many microseconds, and is then resumed with the reply `+OK`.
    Sleeping(u64),
}

/// The name of the map that a command uses.
///
/// # Errors
/// If the name is invalid.
pub(crate) fn map_name<'a>(op: DMapOp, args: &[&'a [u8]]) -> Result<&'a str, CommandError> {
    let refuse = |text: String| CommandError::Text(format!("INVALIDARGUMENT invalid argument: {text}"));
    let name = std::str::from_utf8(args[if op == DMapOp::Scan { 2 } else { 1 }]);
    let name = name.ok().filter(|name| (1..=NAME_BYTES_MAX).contains(&name.len()));
    let name =
        name.ok_or_else(|| refuse(format!("the name of a map has 1 to {NAME_BYTES_MAX} bytes of UTF-8")))?;
    Ok(name)
}

impl Translation {
    /// Parses a command. The operation IDs of its requests follow `first`.
    ///
    /// # Errors
    /// If the arguments are invalid.
    pub fn new(
        op: DMapOp,
        args: &[&[u8]],
        proto: Proto,
        first: OpId,
        backend: &mut impl Backend,
    ) -> Result<Translation, CommandError> {
        let work = Work::new(op, args, backend.partition_count(), || backend.entropy())?;
        if let Some(partition) = work.partition()
            && partition.0 >= backend.partition_count()
        {
            return Err(CommandError::Text(format!(
                "INVALIDARGUMENT invalid argument: no partition {}",
                partition.0
            )));
        }
        Ok(Translation { work, proto, first, request_count: 0, parts: None })
    }

    /// Appends the reply for a map that does not exist. Returns false, and appends nothing, if the command has to create
    /// the map.
    pub fn answer_without_map(&self, args: &[&[u8]], out: &mut Vec<u8>) -> bool {
        self.work.answer_without_map(args, &mut ReplyWriter::new(out, self.proto))
    }

    /// Whether more requests may follow the first reply.
    pub fn has_more_steps(&self) -> bool {
        self.work.has_more_steps() || self.parts.as_ref().is_some_and(FanOut::has_more)
    }

    /// Whether later commands must wait until this one is complete.
    pub fn is_barrier(&self) -> bool {
        self.work.is_barrier() || self.parts.as_ref().is_some_and(FanOut::has_more)
    }

    /// Whether the command may take long, because it waits for a lock that another client holds or empties a map.
    pub fn runs_long(&self) -> bool {
        self.work.runs_long()
    }

    /// Cancels the command of a client that has disconnected. `DM.DESTROY` empties no further partitions. `DM.LOCK`
    /// releases the lock if it was already taken, because no client would receive the token.
    pub fn give_up(
        &mut self,
        map: Option<MapId>,
        args: &[&[u8]],
        discarded: OpId,
        backend: &mut impl Backend,
    ) {
        let (Some(words), Some(map)) = (self.work.give_up(args), map) else { return };
        let (args, mut reply) = (words.args(), Vec::new());
        let Ok(spec) = resolve(&args) else { return };
        let command = Command { spec, map, proto: REQUEST_PROTO, large: None, args: &args };
        if let Ok(Dispatch::One { partition, .. }) = calls::begin(&command, discarded, backend, &mut reply) {
            backend.submit(discarded, Op::new(spec, partition, map, REQUEST_PROTO, &args), &mut reply);
        }
    }

    /// Sends the first request.
    pub fn begin(
        &mut self,
        map: MapId,
        args: &[&[u8]],
        large: Option<&LargeArgs>,
        backend: &mut impl Backend,
        out: &mut Vec<u8>,
    ) -> Progress {
        let next = self.work.begin(args, &mut ReplyWriter::new(out, self.proto));
        self.resume(next, map, args, large, backend, out)
    }

    /// Handles a partition's reply, and sends the next request if there is one.
    pub fn take(
        &mut self,
        map: MapId,
        args: &[&[u8]],
        answer: (OpId, OpOutcome, &[u8]),
        backend: &mut impl Backend,
        out: &mut Vec<u8>,
    ) -> Progress {
        let (op_id, outcome, reply) = answer;
        let next = match &mut self.parts {
            None => self.answered(args, reply, out),
            Some(parts) => {
                let mut whole = Vec::new();
                if parts.take(op_id, outcome, reply, backend, &mut whole).is_none() {
                    return Progress::Waiting(0);
                }
                self.parts = None;
                self.answered(args, &whole, out)
            }
        };
        self.resume(next, map, args, None, backend, out)
    }

    fn answered<'a>(&mut self, args: &[&'a [u8]], reply: &[u8], out: &mut Vec<u8>) -> Next<'a> {
        let mut writer = ReplyWriter::new(out, self.proto);
        match Reply::parse(reply, &ReplyLimits::default()) {
            Ok(Some((answer, _))) => self.work.take(args, answer, &mut writer),
            _ => {
                writer.error(&CommandError::UnexpectedReply.to_string());
                Next::Done
            }
        }
    }

    /// Sends requests as long as there are more and the replies come at once.
    fn resume<'a>(
        &mut self,
        mut next: Next<'a>,
        map: MapId,
        args: &[&'a [u8]],
        large: Option<&LargeArgs>,
        backend: &mut impl Backend,
        out: &mut Vec<u8>,
    ) -> Progress {
        let mut reply = Vec::new();
        loop {
            let words = match next {
                Next::Send(words) => words,
                Next::Sleep(us) => {
                    // Reset the count, because requests after a pause are not a sign of contention on the key.
                    self.request_count = 0;
                    return Progress::Sleeping(us);
                }
                Next::Done => return Progress::Done,
            };
            if self.request_count >= ROUNDS_MAX {
                ReplyWriter::new(out, self.proto).error(CONTENDED);
                return Progress::Done;
            }
            self.request_count += 1;
            reply.clear();
            match self.send(&words, map, large, backend, &mut reply) {
                Ok(Progress::Done) => next = self.answered(args, &reply, out),
                Ok(waiting) => return waiting,
                Err(error) => {
                    errors::write(&error.to_string(), &mut ReplyWriter::new(out, self.proto));
                    return Progress::Done;
                }
            }
        }
    }

    fn send(
        &mut self,
        words: &Words<'_>,
        map: MapId,
        large: Option<&LargeArgs>,
        backend: &mut impl Backend,
        reply: &mut Vec<u8>,
    ) -> Result<Progress, CommandError> {
        let args = words.args();
        let spec = resolve(&args)?;
        let op_id = OpId(self.first.0 + u64::from(self.request_count));
        let partition = match self.work.partition() {
            Some(partition) => partition,
            None => {
                let command = Command { spec, map, proto: REQUEST_PROTO, large, args: &args };
                match calls::begin(&command, op_id, backend, reply)? {
                    Dispatch::One { partition, .. } => partition,
                    Dispatch::Answered(_) => return Ok(Progress::Done),
                    Dispatch::FanOut(parts) => {
                        self.parts = Some(parts);
                        return Ok(Progress::Waiting(0));
                    }
                    Dispatch::Session(_) | Dispatch::Script(_) | Dispatch::Distributed => {
                        return Err(CommandError::NotForPartitions(spec.name));
                    }
                }
            }
        };
        let op = Op { large, ..Op::new(spec, partition, map, REQUEST_PROTO, &args) };
        Ok(match backend.submit(op_id, op, reply) {
            Submitted::Done | Submitted::Failed(_) => Progress::Done,
            Submitted::Pending(bytes) => Progress::Waiting(bytes),
        })
    }
}
