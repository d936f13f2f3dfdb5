//! Runs one node: drives the engine, and performs its network, clock, disk and Raft I/O.
//!
//! All tasks run on one thread, in a `LocalRuntime`. This file defines [`NodeCore`], the state that the tasks share,
//! and the tasks that flush the engine, tick it, resume scripts and send snapshot chunks. The main submodules are:
//!
//! - [`serve`]: startup, sockets and graceful shutdown. `seeds` finds the cluster to join.
//! - [`links`]: passes events from the QUIC mesh to the engine.
//! - [`resp`]: connections of Redis clients. It uses `handshakes` for TLS, `requests` to read ahead for slow clients,
//!   and `messages` to queue messages for subscribers.
//! - [`clients`]: connections of QUIC clients. It uses [`leave_waiter`] to report that the node has left the cluster, and
//!   `offline` to report partitions that stay offline.
//! - [`reply_queue`]: queues replies and messages until a connection takes them.
//! - `queries`: applies CLIENT KILL and similar commands of other nodes to the connections.
//! - `surveys`: asks other members to count their keys or to sync their journals.
//! - [`maps`]: creates named maps.
//! - [`admin`]: answers the admin server's requests. `data_directory` supplies the data directory's statistics.
//! - [`raft_tasks`]: connects the engine to the Raft log.
//! - `persistence`: replays and writes the journal. `restart` classifies the data directory at startup.
//! - `reclamation`: frees the memory of deleted data.
//!
//! Task order provides batching. The first connection that gives the engine input wakes the flusher (the task that
//! sends the engine's output), but the flusher only runs after the other ready connections, and then sends all their
//! output at once.

pub mod admin;
mod advertise;
pub mod certificates;
pub mod clients;
mod data_directory;
mod handshakes;
pub mod leave_waiter;
pub mod links;
pub mod maps;
mod messages;
mod offline;
mod parameters;
mod password;
pub mod persistence;
mod queries;
pub mod raft_tasks;
mod reclamation;
pub mod reply_queue;
mod requests;
pub mod resp;
mod restart;
mod seeds;
pub mod serve;
mod surveys;

use crate::clock::Clock;
use crate::journal::Journal;
use crate::journal::replay_progress::ReplayProgress;
use crate::quic::Mesh;
use crate::raft::Loaded;
use crate::turn::Turn;
use crate::wake::Wake;
use ringdove_core::clients::{ConnectionId, Query};
use ringdove_core::ids::{Incarnation, VoterId};
use ringdove_core::pubsub::Delivery;
use ringdove_core::table::{Table, TableEntry};
use ringdove_core::time::Now;
use ringdove_engine::journal::Position;
use ringdove_engine::node::{Engine, Output};
use ringdove_engine::partition::primary::ReplyBytes;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};

/// Receives the replies and messages for a connection.
pub trait ReplySink {
    /// Delivers the reply to this sink's operation with the id `number`.
    fn complete(&self, number: u64, reply: ReplyBytes);
    /// Delivers a message that this sink subscribes to.
    fn deliver(&self, message: Arc<Delivery>);
    /// Signals that messages for this sink may have been lost. The default does nothing, because the Redis protocol
    /// can't report this to clients.
    fn may_have_missed(&self) {}
    /// Signals that the engine has messages for this sink, or that a pause has ended.
    fn wake(&self) {}
    /// Applies a query to the connection, and returns whether the query counts the connection. Returns `None` if the
    /// connection answers the query itself.
    fn apply(&self, _query: &Arc<Query>, _core: &NodeCore) -> Option<bool> {
        Some(false)
    }
}

/// How long the node keeps dialling a removed member's address, in case a new node starts there.
const REDIAL_REMOVED_FOR: Duration = Duration::from_secs(3_600);

/// Once this many bytes are pending, the journal is written immediately, so that compaction can keep up with large
/// writes from many clients.
const UNWRITTEN_BYTES_MAX: usize = 1 << 20;

/// The state that all tasks of a node share. Cheap to clone.
#[derive(Clone)]
pub struct NodeCore(Rc<Shared>);

struct Shared {
    engine: RefCell<Engine>,
    clock: Clock,
    mesh: OnceCell<Mesh>,
    flush: Wake,
    /// Notified when a snapshot chunk is due to be sent.
    chunks: Wake,
    scripts: Wake,
    sinks: RefCell<HashMap<u64, Rc<dyn ReplySink>>>,
    next_sink: Cell<u64>,
    log_orders: mpsc::UnboundedSender<LogOrder>,
    tables: watch::Sender<Arc<Table>>,
    left: watch::Sender<bool>,
    /// Has one receiver for each connection that waits for the reply to `RD.LEFT`.
    leave_waiters: watch::Sender<()>,
    end: watch::Sender<Option<String>>,
    offline: Cell<offline::Offline>,
    /// Peak memory used by entries, in bytes.
    memory_peak_bytes: Cell<u64>,
    /// Whether the node has a data directory.
    keeps_data: bool,
    /// Progress of the journal replay, once it has begun.
    replay_progress: RefCell<Option<ReplayProgress>>,
    /// The journal, once it has been replayed.
    journal: OnceCell<RefCell<Journal>>,
    /// Notified when the journal has background work, such as saving replicas received from other nodes.
    saving: Wake,
    /// The journal position that must be synced before replies to the last input may be sent.
    required_sync: Cell<Option<Position>>,
}

/// When to write the journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Journaling {
    /// Immediately after the input.
    Now,
    /// Before the caller sends any output, when it calls [`NodeCore::commit`]. Until then, other connections can add
    /// their changes to the same write.
    BeforeOutput,
}

/// The engine's orders to the Raft log.
#[derive(Debug)]
pub enum LogOrder {
    /// Propose an entry.
    Propose(TableEntry),
    /// Set the voters.
    Voters(Vec<VoterId>),
    /// Start a Raft group of one node with this partition table.
    Form(Box<Table>),
    /// Store the Raft log in the data directory from now on.
    Keep(Box<Loaded>),
    /// Take part in Raft under this voter id, and only in the Raft group of this incarnation (cluster identity).
    Join(VoterId, Incarnation),
}

impl NodeCore {
    /// Wraps an engine. The receiver is for [`raft_tasks::run`].
    pub fn new(engine: Engine, clock: Clock) -> (NodeCore, mpsc::UnboundedReceiver<LogOrder>) {
        // The queue stays short: the controller has one proposal in flight, and other orders are rare.
        let (log_orders, receiver) = mpsc::unbounded_channel();
        let (tables, _) = watch::channel(engine.table().clone());
        let (left, _) = watch::channel(false);
        let keeps_data = engine.config().keeps_journal;
        let first_sink = ConnectionId::first_of(engine.me()).0;
        let shared = Shared {
            engine: RefCell::new(engine),
            clock,
            mesh: OnceCell::new(),
            flush: Wake::default(),
            chunks: Wake::default(),
            scripts: Wake::default(),
            sinks: RefCell::new(HashMap::new()),
            next_sink: Cell::new(first_sink),
            log_orders,
            tables,
            left,
            leave_waiters: watch::Sender::default(),
            end: watch::Sender::default(),
            offline: Cell::default(),
            memory_peak_bytes: Cell::new(0),
            keeps_data,
            replay_progress: RefCell::default(),
            journal: OnceCell::new(),
            saving: Wake::default(),
            required_sync: Cell::new(None),
        };
        (NodeCore(Rc::new(shared)), receiver)
    }

    /// Gives the engine an input. The resulting output is sent after all ready tasks have run.
    pub fn with<R>(&self, input: impl FnOnce(&mut Engine, Now) -> R) -> R {
        self.with_journal(Journaling::Now, input)
    }

    /// Like [`NodeCore::with`], but `journaling` determines when the input's changes are written to the journal.
    pub(crate) fn with_journal<R>(
        &self,
        journaling: Journaling,
        input: impl FnOnce(&mut Engine, Now) -> R,
    ) -> R {
        let mut engine = self.0.engine.borrow_mut();
        let now = engine.clocks(self.0.clock.now());
        let result = input(&mut engine, now);
        if journaling == Journaling::Now || engine.unwritten_bytes() >= UNWRITTEN_BYTES_MAX {
            self.write_journal(&mut engine, now);
        }
        // Reads, and writes that no other replica needs, leave nothing to flush.
        if engine.wants_flush() {
            self.0.flush.notify();
        }
        if engine.has_chunk_due(now) {
            self.0.chunks.notify();
        }
        if engine.has_script_due() {
            self.0.scripts.notify();
        }
        result
    }

    /// Writes the engine's changes to the journal, if there is one. Must be called before any output is sent.
    #[inline]
    fn write_journal(&self, engine: &mut Engine, now: Now) {
        if let Some(journal) = self.0.journal.get() {
            self.0.required_sync.set(journal.borrow_mut().write(engine, now));
            if engine.has_unsaved() || journal.borrow().is_behind() {
                self.0.saving.notify();
            }
        }
    }

    /// Reads the engine's state without changing it.
    pub fn inspect<R>(&self, read: impl FnOnce(&Engine, Now) -> R) -> R {
        let engine = self.0.engine.borrow();
        read(&engine, engine.cluster_now(self.0.clock.now()))
    }

    /// This machine's clocks. The wall clock is not the cluster's time.
    pub fn now(&self) -> Now {
        self.0.clock.now()
    }

    /// This machine's boot-time clock, in microseconds.
    pub fn mono_us(&self) -> u64 {
        self.0.clock.mono_us()
    }

    /// The clock.
    pub fn clock(&self) -> Clock {
        self.0.clock.clone()
    }

    /// Sets the mesh (the node's QUIC connections), once its socket is bound.
    pub fn set_mesh(&self, mesh: Mesh) {
        let _already_set = self.0.mesh.set(mesh);
    }

    /// The mesh; `None` before it is bound.
    pub fn mesh(&self) -> Option<&Mesh> {
        self.0.mesh.get()
    }

    /// Returns a receiver that is notified of every new partition table.
    pub fn tables(&self) -> watch::Receiver<Arc<Table>> {
        self.0.tables.subscribe()
    }

    /// Returns a receiver whose value becomes true once the node has handed over its partitions and left the cluster.
    pub fn left(&self) -> watch::Receiver<bool> {
        self.0.left.subscribe()
    }

    /// Signals that the node must stop, because this process can never take part in the cluster. Logs the first reason.
    fn end(&self, reason: String) {
        if self.0.end.send_replace(Some(reason.clone())).is_none() {
            tracing::error!("{reason}");
        }
    }

    /// Returns a receiver whose value is set to the reason when the node must stop, because this process can never take
    /// part in the cluster.
    pub fn end_reason(&self) -> watch::Receiver<Option<String>> {
        self.0.end.subscribe()
    }

    /// Registers a sink, which receives a connection's replies. Returns the sink's id, for use as
    /// [`RequestId::sink`](ringdove_core::outcome::RequestId::sink).
    pub fn open_sink(&self, sink: impl FnOnce(u64) -> Rc<dyn ReplySink>) -> u64 {
        let number = self.0.next_sink.get();
        self.0.next_sink.set(number + 1);
        self.0.sinks.borrow_mut().insert(number, sink(number));
        self.update_clients();
        number
    }

    /// Removes a sink. Replies that are still in progress are dropped.
    pub fn close_sink(&self, number: u64) {
        self.0.sinks.borrow_mut().remove(&number);
        self.0.engine.borrow_mut().close_connection(ConnectionId(number));
        self.update_clients();
    }

    fn sink(&self, number: u64) -> Option<Rc<dyn ReplySink>> {
        self.0.sinks.borrow().get(&number).cloned()
    }

    fn update_clients(&self) {
        let clients = self.0.sinks.borrow().len() as u32;
        self.0.engine.borrow_mut().set_clients(clients);
    }

    /// Records the memory that entries use now, and returns the peak so far, in bytes.
    fn sample_memory(&self, used_bytes: u64) -> u64 {
        self.0.memory_peak_bytes.update(|peak| peak.max(used_bytes));
        self.0.memory_peak_bytes.get()
    }

    /// Flushes the engine whenever there was input.
    pub async fn run_flusher(self) {
        loop {
            self.0.flush.notified().await;
            self.flush().await;
        }
    }

    /// Sends snapshot chunks, alternating with client requests.
    pub async fn run_chunks(self) {
        let mut turn = Turn::default();
        loop {
            self.0.chunks.notified().await;
            turn.step(|| self.with(Engine::send_chunk)).await;
        }
    }

    /// Gives long scripts their turns, alternating with all other work.
    pub async fn run_scripts(self) {
        /// A turn only takes this long if a script has run code that cannot be paused.
        const STALL_US: u64 = 50_000;
        loop {
            self.0.scripts.notified().await;
            // Yielding also lets the runtime check its sockets and timers.
            tokio::task::yield_now().await;
            let began_us = self.mono_us();
            self.with(Engine::run_scripts);
            if self.mono_us() >= began_us + STALL_US {
                // Leave time for round trips to other nodes, so that a series of stalls does not look like a failure.
                tokio::time::sleep(std::time::Duration::from_micros(STALL_US)).await;
            }
        }
    }

    /// Ticks the engine whenever it is due, and frees memory in between.
    pub async fn run_ticker(self) {
        loop {
            let wake_us = self.inspect(|engine, _| engine.next_wake_us());
            let wait_us = || self.inspect(|_, now| wake_us.saturating_sub(now.mono_us));
            reclamation::free_until(&self, self.mono_us() + wait_us()).await;
            tokio::time::sleep(std::time::Duration::from_micros(wait_us().max(1_000))).await;
            self.with(|engine, now| {
                self.sample_memory(engine.bytes_used());
                engine.tick(now);
            });
            // Heartbeats are triggered by time rather than by input, so always flush after a tick.
            self.0.flush.notify();
        }
    }

    /// Flushes the engine and carries out its outputs, such as sending messages and delivering replies. With `--sync
    /// always`, the changes that the outputs reveal are synced to disk first.
    async fn flush(&self) {
        let required_sync = {
            let mut engine = self.0.engine.borrow_mut();
            let now = engine.clocks(self.0.clock.now());
            engine.flush(now);
            // The flush may have started a script that was parked.
            if engine.has_script_due() {
                self.0.scripts.notify();
            }
            self.write_journal(&mut engine, now);
            self.required_sync_for_changes()
        };
        if let Some(required_sync) = required_sync {
            let outputs: Vec<Output> = std::iter::from_fn(|| self.0.engine.borrow_mut().poll()).collect();
            let has_failed = self.wait_synced_if_required(required_sync).await.is_err();
            // Gossip reveals nothing about the data, so it may be sent even if the journal has failed.
            let may_leave = |output: &Output| !has_failed || matches!(output, Output::Datagram(..));
            outputs.into_iter().filter(may_leave).for_each(|output| self.act(output));
            return;
        }
        loop {
            let output = self.0.engine.borrow_mut().poll();
            let Some(output) = output else { return };
            self.act(output);
        }
    }

    fn act(&self, output: Output) {
        match output {
            Output::Complete(request_id, reply) => {
                if let Some(sink) = self.sink(request_id.sink) {
                    sink.complete(request_id.number, reply);
                }
            }
            Output::Deliver(sink, message) => {
                if let Some(sink) = self.sink(sink) {
                    sink.deliver(message);
                }
            }
            Output::MayHaveMissed(sink) => {
                if let Some(sink) = self.sink(sink) {
                    sink.may_have_missed();
                }
            }
            Output::Wake(connection) => self.sink(connection.0).iter().for_each(|sink| sink.wake()),
            Output::Query(query) => self.answer_query(&query),
            Output::Send(peer, class, frame) => {
                if let Some(mesh) = self.mesh() {
                    // The frame is dropped if there is no link or the queue is full. The engine retransmits it.
                    mesh.send(peer, class, frame);
                }
            }
            Output::Datagram(peer, _addr, bytes) => {
                if let Some(mesh) = self.mesh() {
                    mesh.send_datagram(peer, bytes);
                }
            }
            Output::Maintain(peer, addr) => {
                if let Some(mesh) = self.mesh() {
                    mesh.maintain(peer, addr);
                }
            }
            Output::Forget(peer) => {
                if let Some(mesh) = self.mesh().cloned() {
                    // Keep dialling the address for a while. A new node there may know no other node, and would
                    // otherwise form its own cluster.
                    let core = self.clone();
                    tokio::task::spawn_local(async move {
                        tokio::time::sleep(REDIAL_REMOVED_FOR).await;
                        // The peer may have become a member again in the meantime.
                        if !core.inspect(|engine, _| engine.maintains(peer)) {
                            mesh.forget(peer);
                        }
                    });
                }
            }
            Output::Propose(entry) => self.order(LogOrder::Propose(entry)),
            Output::Voters(voters) => self.order(LogOrder::Voters(voters)),
            Output::Form(table) => self.order(LogOrder::Form(table)),
            Output::JoinLog(voter, incarnation) => self.order(LogOrder::Join(voter, incarnation)),
            Output::TableChanged => {
                let (table, settled) = self.inspect(|engine, now| {
                    if engine.has_cluster_time() {
                        self.0.clock.set_cluster_time(now);
                    }
                    (engine.table().clone(), engine.settled_incarnation())
                });
                if let Some(mesh) = self.mesh() {
                    mesh.set_incarnation(settled);
                    mesh.end_outdated();
                }
                self.0.offline.set(self.0.offline.get().after(&table, self.mono_us()));
                self.0.tables.send_replace(table);
            }
            Output::Removed => self.end(
                "this node was away for so long that the other members have removed it: restart the \
                 node, and it will join as a new member"
                    .to_owned(),
            ),
            Output::Stale => self.end(
                "the data directory was set back to an older state, and another node has newer data: \
                 restart this node, and it will join as a new member"
                    .to_owned(),
            ),
            Output::Twin(other) => {
                let addr = self.inspect(|engine, _| engine.peers().get(other).and_then(|peer| peer.quic));
                let addr = addr.map_or(String::new(), |addr| format!(" (at {addr})"));
                self.end(format!(
                    "another node{addr} runs with a copy of this data directory: give this node an empty \
                     directory"
                ));
            }
            Output::Left => {
                self.0.left.send_replace(true);
            }
        }
    }

    fn order(&self, order: LogOrder) {
        // Sending can't fail, because the receiver lives as long as the node.
        let _ = self.0.log_orders.send(order);
    }
}
