//! The connections of Redis clients. `listener` accepts them, `supervisor` watches over them, and `tasks` performs the
//! commands that need the disk or other members.
//!
//! Each connection has one task, which drives the I/O-free [`Connection`] state machine. Whenever the task wakes, it
//! reads the available input, runs all complete commands against the engine, and sends the pending output in one write.

mod host;
mod listener;
mod metrics;
mod supervisor;
mod tasks;
mod unix_socket;
mod users;

pub use unix_socket::UnixSocket;

use super::handshakes::Handshakes;
use super::messages::Messages;
use super::requests::{ReadAhead, Requests, Share, UNREAD_BYTES_MAX};
use super::{Journaling, NodeCore, ReplySink};
use crate::buffers::SpareBuffer;
use crate::config::tuning::Tuning;
use crate::config::{NodeConfig, Password};
use crate::log_throttle::LogThrottle;
use crate::process;
use crate::wake::Wake;
use bytes::BufMut;
use host::RespHost;
use ringdove_commands::session::{
    Connection, ConnectionId, ConnectionLimits, Host, OpId, StoredParameters, Telemetry,
};
use ringdove_core::clients::{Query, Question};
use ringdove_core::pubsub::{Delivery, Registry};
use ringdove_core::resp::{DecoderLimits, LARGE_BYTES_MIN, ProtocolError};
use ringdove_engine::partition::primary::ReplyBytes;
use ringdove_engine::sink::EngineSink;
use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::io::ErrorKind;
use std::net::SocketAddr;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::time::Instant;
use tokio_rustls::TlsAcceptor;

/// Minimum buffer space for one read.
const READ_BYTES_MIN: usize = 16 << 10;
/// Maximum buffer space that is reserved for bytes that have not arrived yet.
const READ_BYTES_MAX: usize = 1 << 20;
/// Maximum bytes received at a time, and maximum bytes of a large value sent at a time. Other clients run between the
/// chunks of a large value. Copying and hashing a chunk and faulting in its memory takes about 15 µs.
const TURN_BYTES: usize = 32 << 10;
/// Maximum size of the spare input buffer. A client that has sent an incomplete command may hold a buffer of this size,
/// even if it sent only one byte.
const SPARE_INPUT_BYTES_MAX: usize = 64 << 10;
const SPARE_OUTPUT_BYTES_MAX: usize = 1 << 20;
/// Period of the checks on a client that doesn't read its replies.
const STALL: Duration = Duration::from_secs(1);
/// A client that reads none of its replies for this many [`STALL`] periods is disconnected. If [too many
/// bytes](UNREAD_BYTES_MAX) are pending on the node, one period is enough.
const STALLS_MAX: u32 = 60;
/// A client that has read nothing for this many [`STALL`] periods, and has more to send than the node may hold, is
/// waiting for the node while the node waits for it.
const DEADLOCK_STALLS: u32 = 3;
/// Maximum time to deliver the remaining replies after a client has ended its input, or when the node stops. A
/// half-closed connection looks the same as a closed one, so the client may already be gone.
const CLOSE_TIMEOUT: Duration = Duration::from_secs(2);
/// Maximum time that output is held back to be batched with later replies. Timer resolution may add a millisecond.
const OUTPUT_HELD_MAX: Duration = Duration::from_millis(1);

/// The state that all RESP connections of a node share.
pub struct RespServer {
    core: NodeCore,
    /// The configuration, including changes by `CONFIG SET` and by the password file.
    config: RefCell<NodeConfig>,
    tuning: RefCell<Tuning>,
    stored: RefCell<StoredParameters>,
    /// Whether `CONFIG SET requirepass` has replaced the password with which the node would restart.
    has_temporary_password: Cell<bool>,
    /// Whether any client has sent `SENTINEL`.
    has_sentinel_clients: Cell<bool>,
    is_stopping: Cell<bool>,
    tasks: Rc<tasks::Tasks>,
    read_ahead: ReadAhead,
    clients_max: u32,
    password: RefCell<Option<Rc<Password>>>,
    redirect: Cell<bool>,
    splits_transactions: Cell<bool>,
    /// `None`: connections are plain TCP.
    tls: RefCell<Option<TlsAcceptor>>,
    handshakes: Handshakes,
    local: SocketAddr,
    spare_input: SpareBuffer,
    spare_output: SpareBuffer,
    sinks: RefCell<BTreeMap<u64, Rc<RespSink>>>,
    /// Set when the node stops: no more commands are read, and all connections end by this time.
    ends_at: Cell<Option<Instant>>,
    sink_closed: Wake,
    started_us: u64,
    counters: Counters,
    telemetry: Rc<Telemetry>,
}

#[derive(Default)]
struct Counters {
    accepted: Cell<u64>,
    rejected: Cell<u64>,
    commands: Cell<u64>,
    input_bytes: Cell<u64>,
    output_bytes: Cell<u64>,
    /// Connections, including those that haven't completed their TLS handshake.
    connections: Cell<usize>,
    /// Bytes that are held until clients read their replies.
    unread_bytes: Cell<usize>,
    /// Bytes of messages queued for subscribers that aren't reading. A shared message counts once per subscriber.
    queued_messages_bytes: Cell<usize>,
    /// The number of clients that were disconnected because they did not read their replies.
    slow_closed: Cell<u64>,
    slow: LogThrottle,
    overflowing: LogThrottle,
    http: LogThrottle,
    unaccepted: LogThrottle,
    /// The engine's counters at the last `CONFIG RESETSTAT`.
    hits_at_reset: Cell<u64>,
    misses_at_reset: Cell<u64>,
    expired_at_reset: Cell<u64>,
    fields_expired_at_reset: Cell<u64>,
    evicted_at_reset: Cell<u64>,
    scripts_evicted_at_reset: Cell<u64>,
}

fn add(cell: &Cell<u64>, more: u64) {
    cell.set(cell.get() + more);
}

/// The state of one connection that its task shares with the task that delivers the engine's replies, and with other
/// connections.
struct RespSink {
    number: u64,
    replies: RefCell<VecDeque<(u64, ReplyBytes)>>,
    messages: Messages,
    wake: Wake,
    killed: Cell<bool>,
    /// If set, no more commands are read, and the connection ends by this time.
    ends_at: Cell<Option<Instant>>,
    opened_at: Instant,
    /// Until when the connection may have been waiting for a reply, on the monotonic clock.
    busy_at_us: Cell<u64>,
    /// Whether commands have changed data since output was last sent. Only used if the node has a journal.
    has_changed: Cell<bool>,
    /// The connection's state machine. It is never borrowed across an `await`.
    connection: RefCell<Connection>,
}

impl ReplySink for RespSink {
    fn complete(&self, number: u64, reply: ReplyBytes) {
        self.replies.borrow_mut().push_back((number, reply));
        self.wake.notify();
    }

    fn deliver(&self, message: Arc<Delivery>) {
        if !self.messages.push(message) {
            self.killed.set(true);
        }
        self.wake.notify();
    }

    fn wake(&self) {
        self.connection.borrow_mut().wake();
        self.wake.notify();
    }

    fn apply(&self, query: &Arc<Query>, core: &NodeCore) -> Option<bool> {
        let connection = &mut *self.connection.borrow_mut();
        match &query.question {
            Question::Kill(filter) if connection.info().is_killed_by(filter, core.now()) => {
                self.wake.notify();
                Some(!self.killed.replace(true))
            }
            Question::Unblock { .. } => {
                let sink = self.number;
                let was_blocked =
                    core.with(|engine, now| connection.unblock(query, &mut EngineSink { engine, now, sink }));
                (!was_blocked).then_some(false)
            }
            question => Some(matches!(question, Question::Redirect(_))),
        }
    }
}

impl RespSink {
    /// Stops reading commands. The connection ends when those already read have their replies, or at `deadline`.
    fn end_by(&self, deadline: Instant) {
        self.ends_at.set(Some(self.ends_at.get().map_or(deadline, |earlier| earlier.min(deadline))));
        self.wake.notify();
    }

    /// Whether replies or messages have arrived that the connection hasn't processed yet.
    fn has_pending(&self) -> bool {
        !self.replies.borrow().is_empty()
            || self.messages.bytes() > 0
            || self.connection.borrow().has_pushes()
    }
}

impl RespServer {
    /// A RESP listener at `local`.
    pub fn new(core: NodeCore, config: NodeConfig, local: SocketAddr) -> Rc<RespServer> {
        let clients_max = process::clients_max(config.limits.clients_max);
        if clients_max < config.limits.clients_max {
            tracing::warn!(
                files_max = process::files_max(),
                clients_max,
                "fewer Redis clients than --max-clients: the limit on open files (ulimit -n, LimitNOFILE) is too low"
            );
        }
        let started = core.now();
        let password = RefCell::new(config.require_pass.clone().map(Rc::new));
        let redirect = Cell::new(config.resp_redirect);
        let splits_transactions = Cell::new(config.split_transactions);
        Rc::new(RespServer {
            core,
            read_ahead: ReadAhead::new(config.pipeline_bytes_max),
            config: RefCell::new(config),
            tuning: RefCell::default(),
            stored: RefCell::default(),
            has_temporary_password: Cell::new(false),
            has_sentinel_clients: Cell::new(false),
            is_stopping: Cell::new(false),
            tasks: Rc::default(),
            clients_max,
            password,
            redirect,
            splits_transactions,
            tls: RefCell::new(None),
            handshakes: Handshakes::default(),
            local,
            spare_input: SpareBuffer::new(SPARE_INPUT_BYTES_MAX),
            spare_output: SpareBuffer::new(SPARE_OUTPUT_BYTES_MAX),
            sinks: RefCell::new(BTreeMap::new()),
            ends_at: Cell::new(None),
            sink_closed: Wake::default(),
            started_us: started.mono_us,
            counters: Counters::default(),
            telemetry: Rc::new(Telemetry::begin(started)),
        })
    }

    /// Requires TLS of clients that connect from now on.
    pub fn set_tls(&self, config: rustls::ServerConfig) {
        self.tls.replace(Some(TlsAcceptor::from(Arc::new(config))));
    }

    /// Sets the password for new clients, and for connected clients that have not authenticated yet.
    pub fn set_password(&self, password: Option<Password>) {
        self.config.borrow_mut().require_pass.clone_from(&password);
        self.password.replace(password.map(Rc::new));
        self.has_temporary_password.set(false);
    }

    async fn serve(&self, read: impl AsyncRead + Unpin, write: impl AsyncWrite + Unpin, remote: SocketAddr) {
        let limits = ConnectionLimits {
            decoder: DecoderLimits {
                bulk_bytes_max: self.config.borrow().limits.value_bytes_max as usize,
                ..DecoderLimits::default()
            },
            ..ConnectionLimits::default()
        };
        let now = self.core.now();
        let password = self.password.borrow().clone();
        let password = password.as_ref().map(|password| password.expose());
        let mut opened = None;
        let number = self.core.open_sink(|number| {
            let id = ConnectionId(number);
            let connection = Connection::new(id, remote, self.local, now, password, limits);
            let sink = Rc::new(RespSink {
                number,
                replies: RefCell::new(VecDeque::new()),
                messages: Messages::default(),
                wake: Wake::default(),
                killed: Cell::new(false),
                ends_at: Cell::new(self.ends_at.get()),
                opened_at: Instant::now(),
                busy_at_us: Cell::new(0),
                has_changed: Cell::new(false),
                connection: RefCell::new(connection.with_telemetry(self.telemetry.clone())),
            });
            opened = Some(sink.clone());
            sink
        });
        let Some(sink) = opened else { return };
        self.sinks.borrow_mut().insert(number, sink.clone());
        let served = self.run_connection(read, write, &sink).await;
        // The client may have disconnected while it still had commands waiting for the connection's next time slice.
        // Run them anyway.
        while sink.connection.borrow().turn_is_over() && !sink.killed.get() {
            self.yield_and_resume(&sink).await;
        }
        self.cancel_waiting(&sink);
        self.sinks.borrow_mut().remove(&number);
        self.sink_closed.notify();
        self.core.close_sink(number);
        if sink.messages.has_overflowed() {
            self.note_slow(sink.connection.borrow().output_len());
        }
        if let Err(error) = served {
            tracing::debug!(%remote, %error, "RESP connection ended");
        }
        if sink.connection.borrow().protocol_error() == Some(ProtocolError::Http)
            && let Some(closed) = self.counters.http.note(self.core.now().mono_us)
        {
            tracing::warn!(closed, last_from = %remote, "closed RESP connections that spoke HTTP: this may be a cross-protocol attack from a web page");
        }
    }

    async fn run_connection(
        &self,
        read: impl AsyncRead + Unpin,
        mut write: impl AsyncWrite + Unpin,
        sink: &RespSink,
    ) -> std::io::Result<()> {
        let mut read = Requests::new(read, &self.read_ahead);
        // Since when output has been held back.
        let mut held_since: Option<Instant> = None;
        // Set when the client has ended its input: replies are still delivered, until this time.
        let mut ends_at: Option<Instant> = None;
        loop {
            if sink.killed.get() {
                sink.connection.borrow_mut().release_output();
            } else if sink.connection.borrow().output_may_wait()
                && held_since.get_or_insert_with(Instant::now).elapsed() < OUTPUT_HELD_MAX
            {
                self.yield_and_resume(sink).await;
                continue;
            }
            // Write the output that is due before reading more input.
            while sink.connection.borrow().output_is_due() {
                self.deliver(&mut read, &mut write, sink).await?;
                held_since = None;
                if sink.connection.borrow().turn_is_over() {
                    break;
                }
                // Usually there is nothing to do: no command was waiting for output space, and nothing has arrived.
                if sink.connection.borrow().has_input() || sink.has_pending() {
                    self.advance(sink);
                }
            }
            if sink.connection.borrow().turn_is_over() && !sink.killed.get() {
                self.yield_and_resume(sink).await;
                continue;
            }
            let ends = ends_at.or(sink.ends_at.get());
            let (wants_input, runs_long, receives_large, holds_output) = {
                let connection = sink.connection.borrow();
                let is_over = |at| !connection.is_waiting() || Instant::now() >= at;
                if connection.is_closed() || sink.killed.get() || ends.is_some_and(is_over) {
                    break;
                }
                let wants_input = connection.wants_input() && ends.is_none();
                let runs_long = !wants_input && connection.runs_long();
                (wants_input, runs_long, connection.receives_large(), connection.output_len() > 0)
            };
            if holds_output {
                match held_since {
                    None => held_since = Some(Instant::now()),
                    // Check the elapsed time here too, because the timer isn't checked while input keeps arriving.
                    Some(since) if since.elapsed() >= OUTPUT_HELD_MAX => {
                        sink.connection.borrow_mut().release_output();
                        continue;
                    }
                    Some(_) => {}
                }
            } else {
                held_since = None;
            }
            let mut woken = pin!(sink.wake.notified());
            let event = poll_fn(|context| {
                // Check for input first. Replies can't starve, because they are also processed after every read.
                if wants_input && let Poll::Ready(count) = self.poll_input(&mut read, sink, context) {
                    return Poll::Ready(Some(count));
                }
                if sink.connection.borrow().is_held() && read.read_ahead(context) {
                    // The client has given up, and may retry on a new connection. Its paused commands must not run too.
                    sink.killed.set(true);
                    return Poll::Ready(None);
                }
                if runs_long && read.read_ahead(context) {
                    // The client has disconnected. Cancel its long-running commands; its other commands still run.
                    self.cancel_waiting(sink);
                }
                let event = woken.as_mut().poll(context).map(|()| None);
                if event.is_pending() {
                    sink.connection.borrow_mut().begin_turn();
                }
                event
            });
            let event = match held_since.map(|since| since + OUTPUT_HELD_MAX).or(ends) {
                Some(until) => tokio::time::timeout_at(until, event).await,
                None => Ok(event.await),
            };
            let Ok(count) = event else {
                sink.connection.borrow_mut().release_output();
                continue;
            };
            if sink.killed.get() && sink.connection.borrow().is_held() {
                break;
            }
            match count.transpose()? {
                Some(0) => ends_at = Some(Instant::now() + CLOSE_TIMEOUT),
                Some(count) => add(&self.counters.input_bytes, count as u64),
                None => {}
            }
            self.advance(sink);
            if receives_large {
                tokio::task::yield_now().await;
                sink.connection.borrow_mut().begin_turn();
            }
        }
        write.shutdown().await
    }

    /// Lets other clients run, then continues with the commands that have been read.
    async fn yield_and_resume(&self, sink: &RespSink) {
        tokio::task::yield_now().await;
        sink.connection.borrow_mut().begin_turn();
        self.advance(sink);
    }

    /// Cancels commands that would otherwise keep waiting, such as a wait for a lock. Called when the client has
    /// disconnected or its connection is about to be closed.
    fn cancel_waiting(&self, sink: &RespSink) {
        let connection = &mut *sink.connection.borrow_mut();
        if connection.is_waiting() {
            self.core.with(|engine, now| {
                let sink = EngineSink { engine, now, sink: sink.number };
                connection.give_up(&mut RespHost { front: self, sink, password: None });
            });
        }
    }

    /// Reads the available input.
    fn poll_input(
        &self,
        read: &mut (impl AsyncRead + Unpin),
        sink: &RespSink,
        context: &mut Context<'_>,
    ) -> Poll<std::io::Result<usize>> {
        let mut connection = sink.connection.borrow_mut();
        let needed = connection.input_needed();
        let room = connection.input_bytes_max().min(TURN_BYTES);
        let is_long = connection.receives_large();
        let input = connection.input();
        if !is_long {
            self.spare_input.lend(input);
            // Limit the reservation by the amount already received, so that a client can't make the node allocate
            // memory just by announcing a large length.
            let trusted = input.len().clamp(READ_BYTES_MIN, READ_BYTES_MAX);
            input.reserve(needed.clamp(READ_BYTES_MIN, trusted));
        }
        let count = pin!(read.read_buf(&mut input.limit(room))).poll(context);
        if !is_long {
            self.spare_input.take_back(input);
        }
        count
    }

    /// Writes the output and updates the counters.
    async fn deliver(
        &self,
        read: &mut Requests<'_, impl AsyncRead + Unpin>,
        write: &mut (impl AsyncWrite + Unpin),
        sink: &RespSink,
    ) -> std::io::Result<()> {
        if self.core.keeps_data() {
            self.core.commit(sink.has_changed.take()).await.map_err(std::io::Error::other)?;
        }
        let whole = sink.connection.borrow().output_len();
        add(&self.counters.output_bytes, whole as u64);
        self.write(read, write, sink, whole).await?;
        let mut connection = sink.connection.borrow_mut();
        connection.output_written();
        if read.is_discarding() {
            connection.refuse_rest(&self.read_ahead.refusal());
        }
        self.spare_output.take_back(connection.output());
        Ok(())
    }

    /// Writes all of the output. Fails if the client reads none of it for too long, or if unread output takes too
    /// much memory. The client may continue to send meanwhile.
    async fn write(
        &self,
        read: &mut Requests<'_, impl AsyncRead + Unpin>,
        write: &mut (impl AsyncWrite + Unpin),
        sink: &RespSink,
        whole: usize,
    ) -> std::io::Result<()> {
        let mut written = 0;
        let turn_bytes = if whole < LARGE_BYTES_MIN { whole } else { TURN_BYTES };
        let mut turn_ends = turn_bytes;
        let mut stalls = 0;
        // Usually the socket accepts everything at once.
        let mut unread = None;
        let mut queued_messages = Share::new(&self.counters.queued_messages_bytes, 0);
        loop {
            let mut step = pin!(poll_fn(|context| {
                let connection = sink.connection.borrow();
                let piece = connection.output_chunk(written);
                let piece = &piece[..piece.len().min(turn_bytes)];
                let delivered = poll_deliver(Pin::new(&mut *write), piece, context);
                if delivered.is_pending() && connection.session().is_authenticated() {
                    read.read_ahead(context);
                }
                delivered
            }));
            let done = match unread {
                None => match poll_fn(|context| Poll::Ready(step.as_mut().poll(context))).await {
                    Poll::Ready(done) => Ok(done),
                    Poll::Pending => {
                        unread = Some(Share::new(&self.counters.unread_bytes, whole - written));
                        continue;
                    }
                },
                Some(_) => tokio::time::timeout(STALL, step).await,
            };
            match done {
                Ok(Ok(None)) => return Ok(()),
                Ok(Ok(Some(0))) => return Err(ErrorKind::WriteZero.into()),
                Ok(Ok(Some(count))) => {
                    written += count;
                    stalls = 0;
                    if let Some(unread) = &mut unread {
                        unread.set(whole - written);
                        queued_messages.set(sink.messages.bytes());
                    }
                    if written >= turn_ends && written < whole {
                        turn_ends = written + turn_bytes;
                        tokio::task::yield_now().await;
                    }
                }
                Ok(Err(error)) => return Err(error),
                Err(_) => {
                    if sink.killed.get() {
                        return Err(ErrorKind::ConnectionAborted.into());
                    }
                    stalls += 1;
                    if stalls >= DEADLOCK_STALLS
                        && poll_fn(|context| Poll::Ready(read.overflows(context))).await
                    {
                        stalls = 0;
                        self.refuse_pipeline(sink);
                    }
                    if let Some(unread) = &mut unread {
                        unread.set(whole - written);
                        queued_messages.set(sink.messages.bytes());
                    }
                    let is_too_much = self.counters.unread_bytes.get() > UNREAD_BYTES_MAX
                        || (sink.messages.bytes() > 0
                            && self.counters.queued_messages_bytes.get() > UNREAD_BYTES_MAX);
                    if stalls >= STALLS_MAX || is_too_much {
                        self.note_slow(whole - written);
                        return Err(ErrorKind::TimedOut.into());
                    }
                }
            }
        }
    }

    /// Counts a client whose pipeline exceeds the limit, and logs it at most once a minute.
    fn refuse_pipeline(&self, sink: &RespSink) {
        add(&self.counters.slow_closed, 1);
        if let Some(closed) = self.counters.overflowing.note(self.core.now().mono_us) {
            let last_from = sink.connection.borrow().info().remote;
            tracing::warn!(closed, %last_from, "closed Redis connections: {}", self.read_ahead.refusal());
        }
    }

    /// Counts a client that is closed because it doesn't read its replies, and logs it at most once a minute.
    fn note_slow(&self, left_bytes: usize) {
        let counters = &self.counters;
        add(&counters.slow_closed, 1);
        if let Some(closed) = counters.slow.note(self.core.now().mono_us) {
            let unread_bytes = counters.unread_bytes.get();
            tracing::warn!(
                closed,
                left_bytes,
                unread_bytes,
                "closed Redis clients that don't read their replies"
            );
        }
    }

    /// Processes the replies and messages that have arrived, and runs the commands that have been read.
    fn advance(&self, sink: &RespSink) {
        let connection = &mut *sink.connection.borrow_mut();
        let before = connection.commands();
        self.spare_output.lend(connection.output());
        let password = self.password.borrow().clone();
        self.core.with_journal(Journaling::BeforeOutput, |engine, now| {
            let unwritten_bytes = engine.unwritten_bytes();
            let mut host =
                RespHost { front: self, sink: EngineSink { engine, now, sink: sink.number }, password };
            loop {
                let reply = sink.replies.borrow_mut().pop_front();
                let Some((request_id, reply)) = reply else { break };
                // The reply may reveal a change that was made outside this call, so the journal must be written before
                // the reply is sent.
                sink.has_changed.set(true);
                connection.complete_as(OpId(request_id), reply.outcome(), &reply, &mut host);
            }
            if sink.messages.bytes() > 0 {
                connection.follow_users(&mut host);
                take_messages(connection, sink, host.registry());
            }
            connection.process(&mut host);
            connection.put_pushes(&mut host);
            if sink.messages.bytes() > 0 {
                // Try again, because pub/sub messages may have been waiting for the replies to the commands that just
                // ran.
                take_messages(connection, sink, host.registry());
            }
            if host.sink.engine.unwritten_bytes() != unwritten_bytes {
                sink.has_changed.set(true);
            }
        });
        self.spare_output.take_back(connection.output());
        if !connection.receives_large() {
            self.spare_input.take_back(connection.input());
        }
        add(&self.counters.commands, connection.commands() - before);
    }

    /// Stops reading commands. Returns once the commands already read have been answered and their connections closed,
    /// or after `CLOSE_TIMEOUT`.
    pub async fn close(&self) {
        let ends_at = Instant::now() + CLOSE_TIMEOUT;
        self.ends_at.set(Some(ends_at));
        for sink in self.sinks.borrow().values() {
            sink.end_by(ends_at);
        }
        let closed = async {
            while !self.sinks.borrow().is_empty() {
                self.sink_closed.notified().await;
            }
        };
        let _too_slow = tokio::time::timeout_at(ends_at, closed).await;
    }
}

/// Moves queued messages into the output while it has space. Drops messages of subscriptions that have ended.
#[cold]
fn take_messages(connection: &mut Connection, sink: &RespSink, registry: &Registry) {
    while connection.takes_messages()
        && let Some(message) = sink.messages.next()
    {
        if registry.is_subscribed_to(sink.number, &message) {
            connection.put_message(&message);
        }
    }
}

/// Writes part of `rest`, and returns the number of bytes written. If `rest` is empty, flushes the TLS buffers and
/// returns `None`.
fn poll_deliver(
    write: Pin<&mut impl AsyncWrite>,
    rest: &[u8],
    context: &mut Context<'_>,
) -> Poll<std::io::Result<Option<usize>>> {
    if rest.is_empty() {
        return write.poll_flush(context).map_ok(|()| None);
    }
    write.poll_write(context, rest).map_ok(Some)
}

#[cfg(test)]
mod tests {
    use super::*;
    use futures_util::FutureExt;
    use tokio::io::{BufWriter, duplex};

    /// Without a flush, the end of a large reply would stay in the TLS buffer if the socket was full at that moment.
    #[test]
    fn delivery_flushes_the_write_buffer() {
        let reply = [b'v'; 5_000];
        let (ours, mut theirs) = duplex(1 << 16);
        let mut write = BufWriter::with_capacity(1 << 16, ours);
        let mut rest = &reply[..];
        let mut taken = vec![0; reply.len()];
        let deliver = async {
            while let Some(count) =
                poll_fn(|context| poll_deliver(Pin::new(&mut write), rest, context)).await?
            {
                rest = &rest[count..];
            }
            theirs.read_exact(&mut taken).await
        };
        assert_eq!(deliver.now_or_never().expect("all is there").expect("a pipe"), reply.len());
        assert_eq!(taken, reply);
    }
}
