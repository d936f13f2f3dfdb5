//! One RESP connection, without the socket. It decodes received bytes into commands, starts those commands, and encodes
//! their replies in the order of the commands.
//!
//! Connections share their thread by running in *turns*, which are short time slices. A command that spans several
//! partitions is split into *parts*, each of which is a separate operation.

mod blocked;
mod completion;
mod dispatch;
mod messages;
mod oversight;
mod overtaking;
mod publications;
mod resizing;
mod scripts;
mod stages;
mod supervision;
mod task;
mod timing;
mod transactions;
mod users;

use overtaking::Awaited;
use publications::Publications;
use ringdove_core::database::Spread;
use task::{Running, Task};
use timing::{CommandPrefixes, Lap, PrefixRange, is_measured_alone};

use super::batch::{Batch, COMMANDS_MAX, Lookups, Stop};
use super::calls::{ScriptSender, values_of, work_of};
use super::host::{ClientInfo, ConnectionId, Host, OpId};
use super::olric::is_olric_command;
use super::state::Session;
use super::telemetry::Telemetry;
use ringdove_commands::command::{CommandError, CommandSpec, Route, SessionOp, resolve};
use ringdove_commands::op::LargeArgs;
use ringdove_core::flow::{Charge, FEW_VALUES_MAX, Holdings, Meter, cost_of, trim_input};
use ringdove_core::ids::{MapId, PartitionId};
use ringdove_core::large::{LargeInput, LargeOutput};
use ringdove_core::outcome::OpOutcome;
use ringdove_core::resp::{Decoder, DecoderLimits, Excess, ProtocolError, ReplyWriter, Trust};
use ringdove_core::time::{Now, TURN_US};
use smallvec::SmallVec;
use std::collections::VecDeque;
use std::net::SocketAddr;
use std::rc::Rc;
use transactions::Split;

/// The number of low bits in an operation ID that hold the part number. The bits above them hold the command's number.
const PART_BITS: u32 = 21;
/// The reply buffer `scratch` is freed if its capacity exceeds this, in bytes.
const RETAINED_BYTES_MAX: usize = 16 << 10;
/// Once the output has this many bytes, it is sent without waiting for more replies.
const HELD_BYTES_MAX: usize = 16 << 10;

/// No further command begins while replies of this total length are expected from other nodes.
const EXPECTED_BYTES_MAX: usize = 2 << 20;

/// The output is not held back for further turns once the connection itself has run for this long.
const HELD_US_MAX: u64 = 1_000;

/// Limits of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ConnectionLimits {
    /// Limits of one command.
    pub decoder: DecoderLimits,
    /// Maximum number of commands whose replies are not in the output yet. At the limit, no further command begins.
    pub pending_max: usize,
    /// Maximum bytes of unsent replies. At the limit, no further command begins. One reply may be longer.
    pub output_bytes_max: usize,
    /// The length that is assumed for another node's reply with data, until the connection has seen such replies.
    pub unknown_reply_bytes: usize,
}

impl Default for ConnectionLimits {
    /// Allows 1,024 pending commands and 1 MiB of replies.
    fn default() -> ConnectionLimits {
        ConnectionLimits {
            decoder: DecoderLimits::default(),
            pending_max: 1_024,
            output_bytes_max: 1 << 20,
            unknown_reply_bytes: 0,
        }
    }
}

/// One RESP connection. A driver runs this loop around it:
///
/// 1. While [`Connection::wants_input`], read into [`Connection::input`] and call [`process`](Connection::process).
///    Read at most [`Connection::input_bytes_max`] bytes at a time.
/// 2. When an operation is done, [`complete`](Connection::complete) it. After `process` or `complete`, call
///    [`Connection::put_pushes`].
/// 3. After each of these steps, if [`Connection::output_is_due`], write all [pieces](Connection::output_chunk) and
///    call [`Connection::output_written`]. Then call `process` again, to continue with input that a limit held back.
///    [Release](Connection::release_output) output that has been held back for a while.
/// 4. When [`Connection::turn_is_over`], yield to other connections, [begin a turn](Connection::begin_turn), and
///    `process` the rest of the input. Also begin a turn after each wait for an event.
/// 5. When [`Connection::is_closed`] and all output is written, close the socket.
///
/// Replies are sent in the order of their commands, regardless of the order of completion. Writing to the socket costs
/// more than running a command, so the replies to commands that were received together are sent together, unless that
/// would delay one of them for long.
#[derive(Debug)]
pub struct Connection {
    decoder: Decoder,
    input: Vec<u8>,
    /// A large argument (256 KiB or more) of the command at the front of `input`, in its own buffer. `input` holds only
    /// the bytes that precede this argument.
    large: Option<LargeInput>,
    /// The minimum number of bytes that are missing from the command at the front of `input`.
    needed: usize,
    /// Skips the rest of a command that exceeds a limit.
    excess: Option<Box<Excess>>,
    protocol_error: Option<ProtocolError>,
    pipeline: Pipeline,
}

impl Connection {
    /// Creates the connection of a new client. The client must authenticate if the node has a `password`.
    pub fn new(
        id: ConnectionId,
        remote: SocketAddr,
        local: SocketAddr,
        now: Now,
        password: Option<&[u8]>,
        limits: ConnectionLimits,
    ) -> Connection {
        Connection {
            decoder: Decoder::new(limits.decoder),
            input: Vec::new(),
            large: None,
            needed: 0,
            excess: None,
            protocol_error: None,
            pipeline: Pipeline {
                limits,
                session: Session::new(id, remote, local, now, password),
                last: None,
                output: Vec::new(),
                large_output: LargeOutput::default(),
                large: LargeArgs::default(),
                scratch: Vec::new(),
                pending: VecDeque::new(),
                next: 0,
                read: 0,
                output_read: 0,
                is_due: false,
                pending_bytes: 0,
                meter: Meter::default(),
                last_exec: (0, 0),
                refused_wide: None,
                split: None,
                scripts: ScriptSender::default(),
                turn_us: 0,
                held_us: 0,
                batch_len_max: COMMANDS_MAX,
                messages_after: 0,
                publications: Publications::default(),
                translates_excess: false,
                closing: false,
                is_held: false,
                has_pushes: false,
                has_tracked_reads: false,
                awaited: 0,
                awaited_partitions: Awaited::default(),
                has_run: false,
                prefixes: CommandPrefixes::default(),
                telemetry: Rc::default(),
            },
        }
    }

    /// Assigns the connection to a thread, in whose `telemetry` it counts its commands.
    pub fn on_thread(mut self, thread: usize, telemetry: Rc<Telemetry>) -> Connection {
        self.pipeline.session.info.thread = thread;
        self.pipeline.telemetry = telemetry;
        self
    }

    /// The buffer to which a driver appends received bytes. The driver must not change the bytes that are already in
    /// it. While the buffer is empty, the driver may use its allocation elsewhere.
    pub fn input(&mut self) -> &mut Vec<u8> {
        match &mut self.large {
            None => &mut self.input,
            Some(large) => large.bytes(),
        }
    }

    /// The maximum number of bytes to append to the input before it is [processed](Connection::process).
    pub fn input_bytes_max(&self) -> usize {
        self.large.as_ref().map_or(usize::MAX, LargeInput::missing)
    }

    /// Whether a large argument is being received. That takes many reads, and other connections should have their
    /// turns in between.
    pub fn receives_large(&self) -> bool {
        self.large.is_some()
    }

    /// Whether the connection has used up its time slice and should yield to other connections. No further command
    /// begins until [`begin_turn`](Connection::begin_turn), after which any remaining input has to be passed through
    /// [`process`](Connection::process).
    pub fn turn_is_over(&self) -> bool {
        self.pipeline.turn_us >= TURN_US
    }

    /// Whether the output may be held back until the next turn, because sending it after every turn would take a large
    /// share of the time.
    pub fn output_may_wait(&self) -> bool {
        self.turn_is_over()
            && self.has_input()
            && self.output_len() < HELD_BYTES_MAX
            && self.pipeline.held_us < HELD_US_MAX
    }

    /// Starts a new time slice, after other connections have had a chance to run.
    pub fn begin_turn(&mut self) {
        let pipeline: &mut Pipeline = &mut self.pipeline;
        pipeline.held_us = if pipeline.output.is_empty() { 0 } else { pipeline.held_us + pipeline.turn_us };
        pipeline.turn_us = 0;
    }

    /// Whether there is input that [`process`](Connection::process) may have left unprocessed because of a limit.
    pub fn has_input(&self) -> bool {
        (!self.input.is_empty() && self.large.is_none()) || self.pipeline.split.is_some()
    }

    /// The minimum number of bytes that are missing from the current command, to reserve memory before reading; 0 if
    /// unknown.
    pub fn input_needed(&self) -> usize {
        self.needed
    }

    /// Whether to read more input. If not, the driver leaves the input in the socket, which applies backpressure to the
    /// client.
    pub fn wants_input(&self) -> bool {
        self.pipeline.may_begin() && self.pipeline.split.is_none()
    }

    /// The encoded replies in order, without their large values. While the buffer is empty, the driver may use its
    /// allocation elsewhere.
    pub fn output(&mut self) -> &mut Vec<u8> {
        &mut self.pipeline.output
    }

    /// The next contiguous piece of the output for the driver to write, starting at offset `at`. Unlike `output`, the
    /// pieces include large values. A piece is empty only at the end of the output.
    pub fn output_chunk(&self, at: usize) -> &[u8] {
        self.pipeline.large_output.piece(&self.pipeline.output, at)
    }

    /// The total length of the output, including large values.
    #[inline]
    pub fn output_len(&self) -> usize {
        self.pipeline.output_len()
    }

    /// Whether to write the output now. If not, commands from the same socket read are still pending, and the output
    /// will be sent together with their replies.
    pub fn output_is_due(&self) -> bool {
        self.pipeline.is_due()
    }

    /// Clears the output after the driver has written it.
    pub fn output_written(&mut self) {
        self.pipeline.session.info.sent_bytes += self.output_len() as u64;
        self.pipeline.is_due = false;
        self.pipeline.large_output.clear();
        self.pipeline.output.clear();
        self.pipeline.meter.note_sent(self.pipeline.pending_bytes);
    }

    /// Makes the output due without waiting for more replies.
    pub fn release_output(&mut self) {
        self.pipeline.is_due = true;
    }

    /// True if the connection is closing and no more replies will follow. The driver closes the socket once it has
    /// written the output.
    pub fn is_closed(&self) -> bool {
        self.pipeline.closing && self.pipeline.pending.is_empty()
    }

    /// The protocol error that closes the connection, if there was one.
    pub fn protocol_error(&self) -> Option<ProtocolError> {
        self.protocol_error
    }

    /// Whether commands wait for their replies.
    pub fn is_waiting(&self) -> bool {
        !self.pipeline.pending.is_empty()
    }

    /// The number of commands that have begun on this connection.
    pub fn commands(&self) -> u64 {
        self.pipeline.session.info.commands
    }

    /// The server's state for the client.
    pub fn session(&self) -> &Session {
        &self.pipeline.session
    }

    /// The client's side of the node's [budget](ringdove_core::flow).
    #[inline]
    pub fn meter(&mut self) -> &mut Meter {
        &mut self.pipeline.meter
    }

    /// The connection's memory, as its meter reports it. The input of an unauthenticated client has a small limit of its own,
    /// and must not take the room of other clients.
    #[inline]
    pub fn holdings(&self) -> Holdings {
        let session: &Session = &self.pipeline.session;
        Holdings {
            input: if session.is_authenticated() { self.input_bytes() } else { 0 },
            output: self.pipeline.reply_bytes(),
            command: session.info.commands - session.queued().unwrap_or(0) as u64,
            ..Holdings::default()
        }
    }

    /// Whether the next command waits for room in the node's budget.
    #[inline]
    pub fn is_slowed(&self) -> bool {
        self.pipeline.is_slowed()
    }

    /// Whether the only remaining input is a wide command that waits for the budget and changes nothing.
    pub fn is_slowed_at_last_read(&self) -> bool {
        let reads = |args: &[&[u8]]| resolve(args).is_ok_and(|spec| values_of(spec, args.len()) > 0);
        self.pipeline.refused_wide == Some((self.commands(), self.input.len()))
            && self.pipeline.session.queued_commands().all(|args| reads(&args))
    }

    /// The number of commands that have submitted an operation, and do not wait for a key.
    pub fn running(&self) -> usize {
        let is_running = |pending: &&Pending| match &pending.state {
            State::Waiting(_) => true,
            State::Task(running) => running.has_started && !running.waits_for_key(),
            State::Ready(_) => false,
        };
        self.pipeline.pending.iter().filter(is_running).count()
    }

    /// The bytes of the commands that have not begun to run.
    #[inline]
    fn input_bytes(&self) -> usize {
        self.input.len()
            + self.large.as_ref().map_or(0, LargeInput::len)
            + self.decoder.large_bytes()
            + self.pipeline.session.queued_bytes()
            + self.pipeline.split.as_deref().map_or(0, Split::bytes)
    }

    /// The connection as CLIENT LIST shows it.
    pub fn info(&self) -> ClientInfo {
        ClientInfo {
            input_bytes: self.input_bytes(),
            output_bytes: self.pipeline.output_len() + self.pipeline.pending_bytes,
            queued: self.pipeline.session.queued(),
            is_blocked: self.pipeline.blocked().is_some(),
            watched: self.pipeline.session.watched_count(),
            ..self.pipeline.session.info.clone()
        }
    }

    /// Begins a turn, appends to the input and [`process`](Connection::process)es it.
    pub fn receive(&mut self, bytes: &[u8], host: &mut impl Host) {
        self.begin_turn();
        let mut rest = bytes;
        loop {
            let (now, later) = rest.split_at(rest.len().min(self.input_bytes_max()));
            self.input().extend_from_slice(now);
            self.process(host);
            rest = later;
            if rest.is_empty() {
                return;
            }
        }
    }

    /// Begins all whole commands of the input, as far as the limits allow.
    pub fn process(&mut self, host: &mut impl Host) {
        let Connection { decoder, input, large, needed, excess, protocol_error, pipeline } = self;
        pipeline.follow_users(host);
        if pipeline.split.is_some() && !pipeline.resume_split(host) {
            return;
        }
        if input.is_empty() {
            return;
        }
        pipeline.session.info.active_at_us = host.now().mono_us;
        if let Some(mut incoming) = large.take() {
            incoming.advance();
            *needed = incoming.missing();
            if *needed > 0 {
                *large = Some(incoming);
                return;
            }
            pipeline.session.info.received_bytes += incoming.len() as u64;
            decoder.put_large(incoming.finish());
        }
        pipeline.read += 1;
        pipeline.follow_oversight(host);
        let partition_count = host.table().settings.partitions;
        let mut at = 0;
        while at < input.len() && pipeline.may_begin() {
            if let Some(rest) = excess {
                match rest.pass(&input[at..]) {
                    Ok((passed, is_over)) => {
                        at += passed;
                        if !is_over {
                            break;
                        }
                        let limit = rest.limit;
                        *excess = None;
                        pipeline.refuse_excess(limit);
                    }
                    Err(error) => {
                        *protocol_error = Some(error);
                        pipeline.end(error);
                    }
                }
                continue;
            }
            let trust = if pipeline.session.is_authenticated() {
                Trust::Authenticated
            } else if super::sentinel::is_admitted(&pipeline.session, host) {
                Trust::Sentinel
            } else {
                Trust::Unauthenticated
            };
            // The keys are prefetched from the map that stores the database now.
            let map: MapId = host.table().places.named(pipeline.session.info.map);
            let spread = Spread { map, partitions: partition_count };
            let mut batch = Batch::new(pipeline.last);
            let stop = batch.decode(decoder, &input[at..], trust, spread, pipeline.batch_len_max);
            pipeline.last = batch.last;
            let mut lookups = Lookups::default();
            batch.prefetch(&mut lookups, host.backend());
            let (mut begun, mut start, mut lap) = (0, at, Lap::default());
            let batch_bytes: usize =
                batch.commands.last().map_or(0, |last| last.end) + pipeline.session.queued_bytes();
            let mut spare_bytes: usize = pipeline.spare_bytes(batch_bytes);
            for command in &batch.commands {
                if !(pipeline.is_open_below(spare_bytes)
                    || pipeline.admits(at + command.end - start, batch.args_of(command)))
                    || pipeline.holds_back(batch.args_of(command), host)
                {
                    break;
                }
                lookups.prefetch(begun, host.backend());
                // The precomputed key is of no use in a swapped database, or after a SELECT earlier in the batch.
                let is_selected = pipeline.session.info.map == spread.map;
                let key = if is_selected { batch.key_of(command) } else { None };
                let args = batch.args_of(command);
                if !args.is_empty() {
                    if key.is_none()
                        && !pipeline.admits_values(at + command.end - start, command.spec, args.len())
                    {
                        break;
                    }
                    let is_alone = is_measured_alone(command.spec, args, begun);
                    if is_alone {
                        pipeline.end_lap(&mut lap, begun, true, &batch, host);
                    }
                    let has_reply = pipeline.begin(args, command.spec, key, host);
                    lap.note(begun, has_reply == Some(true));
                    if has_reply == Some(false) {
                        pipeline.save_prefix(&input[start..at + command.end]);
                        pipeline.charge(at + command.end - start, command.spec, args.len());
                        spare_bytes = pipeline.spare_bytes(batch_bytes);
                    }
                    if is_alone {
                        pipeline.end_lap(&mut lap, begun + 1, true, &batch, host);
                    }
                }
                start = at + command.end;
                begun += 1;
            }
            let has_more = start < input.len();
            pipeline.end_lap(&mut lap, begun, has_more, &batch, host);
            let commands = &batch.commands;
            if pipeline.turn_us >= TURN_US || begun < commands.len() {
                pipeline.batch_len_max = (begun + begun / 2).clamp(1, COMMANDS_MAX);
            } else if begun == pipeline.batch_len_max {
                pipeline.batch_len_max = (2 * begun).min(COMMANDS_MAX);
            }
            if begun < commands.len() {
                // The rest is decoded again when the limits allow it.
                decoder.rewind();
                at += batch.start_of(begun);
                break;
            }
            at += commands.last().map_or(0, |last| last.end);
            *needed = 0;
            match stop {
                Stop::Full => {}
                Stop::Unbatched(consumed) if pipeline.may_begin() => {
                    let args = decoder.args(&input[at..]);
                    let length: usize = consumed + decoder.large_bytes();
                    let spec: Option<&'static CommandSpec> = args.first().and_then(|_| resolve(&args).ok());
                    if !pipeline.admits(length, &args)
                        || pipeline.holds_back(&args, host)
                        || !pipeline.admits_values(length, spec, args.len())
                    {
                        drop(args);
                        decoder.rewind();
                        break;
                    }
                    if !args.is_empty() {
                        pipeline.large = LargeArgs::of(decoder.large().to_vec());
                        if let Some(has_reply) = pipeline.begin(&args, spec, None, host) {
                            if !has_reply {
                                pipeline.save_prefix_of_args(&args);
                                pipeline.charge(length, spec, args.len());
                            }
                            pipeline.end_call(&args, has_reply, host);
                        }
                        pipeline.large = LargeArgs::default();
                    }
                    drop(args);
                    decoder.release();
                    at += consumed;
                }
                Stop::Unbatched(_) => decoder.rewind(),
                Stop::Incomplete(missing) => {
                    *needed = missing;
                    if at < input.len() && trust == Trust::Authenticated {
                        let received: usize =
                            input.len() - at + decoder.large_bytes() + pipeline.session.queued_bytes();
                        pipeline.meter.awaits(received + missing);
                    }
                    break;
                }
                Stop::Invalid(error) => match decoder.take_excess() {
                    Some((consumed, rest)) => {
                        pipeline.translates_excess = is_olric_command(&input[at..]);
                        at += consumed;
                        pipeline.meter.awaits(0);
                        *excess = Some(Box::new(rest));
                    }
                    None => {
                        *protocol_error = Some(error);
                        pipeline.end(error);
                    }
                },
            }
        }
        pipeline.session.info.received_bytes += at as u64;
        if !pipeline.closing {
            *large = begin_large_input(decoder, input, at, needed);
        }
        if pipeline.closing || at == input.len() {
            input.clear();
        } else {
            input.drain(..at);
            if at > 0 || pipeline.is_slowed() {
                trim_input(input, pipeline.is_slowed());
            }
        }
    }

    /// Takes the encoded reply of a [pending](super::Submitted::Pending) operation, and then continues with any remaining input.
    /// Operation IDs of commands that are not pending are ignored.
    pub fn complete(&mut self, op_id: OpId, reply: &[u8], host: &mut impl Host) {
        self.complete_as(op_id, OpOutcome::Answered, reply, host);
    }

    /// As [`complete`](Connection::complete), for an operation that may not have run.
    pub fn complete_as(&mut self, op_id: OpId, outcome: OpOutcome, reply: &[u8], host: &mut impl Host) {
        self.take_reply(op_id, outcome, reply, host);
        self.process(host);
    }

    /// As [`complete_as`](Connection::complete_as), but the caller has to [`process`](Connection::process) the remaining input.
    #[inline]
    pub fn take_reply(&mut self, op_id: OpId, outcome: OpOutcome, reply: &[u8], host: &mut impl Host) {
        self.put_earlier_pushes(host);
        self.pipeline.complete(op_id, outcome, reply, host);
    }
}

/// If the command at `at` is waiting for the rest of a large argument, moves that argument into its own buffer, which
/// then receives the rest. The argument is not copied again after that.
fn begin_large_input(
    decoder: &Decoder,
    input: &mut Vec<u8>,
    at: usize,
    needed: &mut usize,
) -> Option<LargeInput> {
    const LINE_END: usize = 2;
    let (start, length) = decoder.awaits_large()?;
    let start = at + start;
    let received = input.len().checked_sub(start).filter(|received| received + LINE_END < length)?;
    // If this much contiguous memory is not available, the argument arrives in the input buffer, which grows piece by
    // piece.
    let mut large = LargeInput::new(length).ok()?;
    large.bytes().extend_from_slice(&input[start..]);
    large.advance();
    input.truncate(start);
    *needed = length - received;
    Some(large)
}

/// The state of a connection's commands, from their arrival until their replies are sent.
#[derive(Debug)]
struct Pipeline {
    limits: ConnectionLimits,
    session: Session,
    /// The command that was decoded last.
    last: Option<&'static CommandSpec>,
    output: Vec<u8>,
    /// Large values to insert into `output`.
    large_output: LargeOutput,
    /// The large values of the current command and of its reply.
    large: LargeArgs,
    /// The buffer for replies that don't go directly into `output`.
    scratch: Vec<u8>,
    /// Commands whose replies are not in `output` yet, in order. They have consecutive numbers, which end at
    /// `next - 1`.
    pending: VecDeque<Pending>,
    next: u64,
    meter: Meter,
    /// The count of the connection's commands at its latest EXEC, and the bytes of that transaction.
    last_exec: (u64, usize),
    /// The count of the connection's commands when the budget refused a wide command, and that command's length.
    refused_wide: Option<(u64, usize)>,
    /// The number of the latest socket read. Commands with the same number were received together.
    read: u64,
    /// The number of the socket read whose command produced the last reply in `output`.
    output_read: u64,
    /// Whether the output must be sent now, without waiting for other replies.
    is_due: bool,
    /// The total size of the replies to the commands in `pending`. It includes replies that the engine holds until a
    /// write is committed.
    pending_bytes: usize,
    /// A transaction whose remaining commands run one at a time. Its commands begin before any later command.
    split: Option<Box<Split>>,
    scripts: ScriptSender,
    /// How long the connection has run in its current turn, in microseconds.
    turn_us: u64,
    /// How long the connection has run in earlier turns whose replies are still in `output`.
    held_us: u64,
    /// The most commands to decode ahead. Those that do not begin in the same turn have to be decoded again.
    batch_len_max: usize,
    /// Pub/sub messages are held back until all commands with a lower number than this have replied.
    messages_after: u64,
    publications: Publications,
    /// Whether the oversized command that is being skipped is an Olric command, which needs an error in Olric's form.
    translates_excess: bool,
    closing: bool,
    /// Whether the next command waits for the end of CLIENT PAUSE, or until the node knows its users.
    is_held: bool,
    /// Whether the node may have invalidations or lines of MONITOR for the connection.
    has_pushes: bool,
    /// Whether the node may know of reads of the connection that have not ended.
    has_tracked_reads: bool,
    /// Number of commands so far that didn't reply at once.
    awaited: u64,
    awaited_partitions: Awaited,
    /// Whether the command that just returned an error had started to run. It then counts as failed, not rejected.
    has_run: bool,
    prefixes: CommandPrefixes,
    telemetry: Rc<Telemetry>,
}

#[derive(Debug)]
struct Pending {
    state: State,
    /// The number of the socket read in which the command was received.
    read: u64,
    /// Whether the client wants the reply (see CLIENT REPLY).
    wants_reply: bool,
    /// The command's name. `begun_us` is the time at which it began.
    name: &'static str,
    begun_us: u64,
    prefix: PrefixRange,
    charge: Charge,
}

#[derive(Debug)]
enum State {
    /// Waits for the reply to one operation, which later commands cannot overtake. The node already holds this many bytes
    /// of the reply.
    Waiting(usize),
    /// Waits for anything else.
    Task(Box<Running>),
    /// The command has this reply, which is sent after the replies to all earlier commands.
    Ready(SmallVec<[u8; 24]>),
}

impl Pipeline {
    #[inline(always)]
    fn may_begin(&self) -> bool {
        self.is_open() && !self.is_slowed()
    }

    /// Whether the connection's own state and limits allow another command.
    #[inline(always)]
    fn is_open(&self) -> bool {
        self.is_open_below(self.limits.output_bytes_max) && self.meter.expected_bytes() < EXPECTED_BYTES_MAX
    }

    /// The unsent replies below which no limit on memory stops a command of up to this length.
    #[inline(always)]
    fn spare_bytes(&self, length: usize) -> usize {
        match self.meter.expected_bytes() < EXPECTED_BYTES_MAX {
            true => self.meter.spare_bytes(length).min(self.limits.output_bytes_max),
            false => 0,
        }
    }

    #[inline(always)]
    fn is_open_below(&self, reply_bytes_max: usize) -> bool {
        !self.closing
            && !self.is_barred()
            && !self.is_held
            && !self.publications.is_barring
            && self.turn_us < TURN_US
            && self.pending.len() < self.limits.pending_max
            && self.output_len() + self.pending_bytes < reply_bytes_max
    }

    #[inline(always)]
    fn is_slowed(&self) -> bool {
        self.meter.is_slowed(self.reply_bytes())
    }

    /// Whether a command of this length may begin. The node's budget must also have room for the command's transaction so far.
    #[inline(never)]
    fn admits(&mut self, length: usize, args: &[&[u8]]) -> bool {
        let name = || Some(args.first().and_then(|_| resolve(args).ok())?.name);
        self.is_open() && self.meter.admits(length + self.session.queued_bytes(), self.reply_bytes(), name)
    }

    /// Whether the budget also has room for the values that a command with several keys, or a transaction, reads.
    #[inline(never)]
    fn admits_values(&mut self, length: usize, spec: Option<&'static CommandSpec>, args: usize) -> bool {
        let Some(spec) = spec else { return true };
        let values: usize = match spec.route {
            Route::Session(SessionOp::Exec) => self.session.queued_values(),
            _ if self.session.is_in_transaction() || !self.session.is_authenticated() => 0,
            _ => values_of(spec, args),
        };
        let fits: bool = values <= FEW_VALUES_MAX
            || self.meter.admits_wide(
                length + self.session.queued_bytes(),
                self.reply_bytes(),
                (spec.name, values),
                self.limits.unknown_reply_bytes,
            );
        self.refused_wide = (!fits).then_some((self.session.info.commands, length));
        fits
    }

    /// Charges the command that has just become pending. A command that may wait without a limit is free.
    #[inline(always)]
    fn charge(&mut self, length: usize, spec: Option<&'static CommandSpec>, args: usize) {
        let Some(pending) = self.pending.back_mut() else { return };
        let (exec, transaction_bytes): (u64, usize) = self.last_exec;
        let length: usize =
            if exec == self.session.info.commands { length + transaction_bytes } else { length };
        pending.charge = match (&pending.state, spec) {
            (State::Ready(_), _) => return,
            (State::Task(running), _) if running.waits_for_key() => return,
            // A reply that the node holds already is part of `pending_bytes`.
            (State::Waiting(1..), _) | (_, None) => self.meter.charge(cost_of(length)),
            (state, Some(spec)) => {
                let is_split: bool =
                    matches!(state, State::Task(running) if matches!(running.task, Task::FanOut(_)));
                self.meter.charge_work(length, work_of(spec, args, is_split), self.limits.unknown_reply_bytes)
            }
        };
    }

    /// The bytes of unsent replies. Messages that subscribers share are counted elsewhere.
    #[inline(always)]
    fn reply_bytes(&self) -> usize {
        self.output_len() + self.pending_bytes - self.large_output.message_bytes()
    }

    /// The address to redirect the client to, if any. Only clients of database 0 are redirected.
    fn redirect(&self, partition: PartitionId, host: &impl Host) -> Option<SocketAddr> {
        host.redirect(partition).filter(|_| self.session.info.map == MapId(0))
    }

    #[inline]
    fn output_len(&self) -> usize {
        self.output.len() + self.large_output.bytes()
    }

    /// Must be called before the reply to a command from socket read number `read` is put into the output.
    #[inline(always)]
    fn reply_of(&mut self, read: u64) {
        if read != self.output_read {
            // If the output is ready to be sent, keep it so. It must not wait for commands from a later socket read.
            self.is_due = self.is_due();
            self.output_read = read;
        }
    }

    fn is_due(&self) -> bool {
        let ends_with_read = || self.pending.front().is_none_or(|pending| pending.read != self.output_read);
        self.output_len() > 0
            && (self.is_due || ends_with_read() || self.output_len() >= HELD_BYTES_MAX || !self.may_begin())
    }

    /// Replies with an error.
    fn refuse(&mut self, error: &CommandError, wants_reply: bool) {
        ReplyWriter::new(&mut self.scratch, self.session.proto()).error(&error.to_string());
        self.enqueue_scratch(wants_reply);
    }

    /// Moves the reply in `scratch` to the output, or queues it behind the commands that are still pending.
    fn push_scratch(&mut self, wants_reply: bool) {
        if self.scratch.first() == Some(&b'-') {
            self.telemetry.note_error(Some(self.session.info.command), true, &self.scratch);
        }
        self.enqueue_scratch(wants_reply);
    }

    fn enqueue_scratch(&mut self, wants_reply: bool) {
        if !wants_reply {
            self.scratch.clear();
        }
        if self.pending.is_empty() {
            self.reply_of(self.read);
            self.output.append(&mut self.scratch);
        } else if wants_reply {
            self.pending_bytes += self.scratch.len();
            let reply = match self.scratch.len() > RETAINED_BYTES_MAX {
                true => SmallVec::from_vec(std::mem::take(&mut self.scratch)),
                false => SmallVec::from_slice(&self.scratch),
            };
            self.scratch.clear();
            self.push(State::Ready(reply), wants_reply);
        }
        if self.scratch.capacity() > RETAINED_BYTES_MAX {
            self.scratch = Vec::new();
        }
    }

    /// Whether a follower may answer the next command, if that is a read of this partition.
    #[inline(always)]
    fn may_use_replica(&self, partition: PartitionId) -> bool {
        self.session.info.tracking.is_none()
            && (self.pending.is_empty()
                || !self.awaited_partitions.concerns(partition, self.next, self.pending.len()))
    }

    fn push(&mut self, state: State, wants_reply: bool) {
        self.push_for(state, wants_reply, None);
    }

    /// Queues a command. `partition` is its only partition.
    fn push_for(&mut self, state: State, wants_reply: bool, partition: Option<PartitionId>) {
        if !matches!(state, State::Ready(_)) {
            self.awaited += 1;
            self.awaited_partitions.note(self.next, partition);
        }
        let (name, begun_us) = (self.session.info.command, self.session.info.active_at_us);
        self.pending.push_back(Pending {
            state,
            read: self.read,
            wants_reply,
            name,
            begun_us,
            prefix: PrefixRange::default(),
            charge: Charge::default(),
        });
        self.next += 1;
    }
}

fn op_id(number: u64, part: u32) -> OpId {
    OpId(number << PART_BITS | u64::from(part))
}

impl OpId {
    /// The number of the command to which this operation of a Redis connection belongs.
    pub fn command_number(self) -> u64 {
        self.0 >> PART_BITS
    }
}
