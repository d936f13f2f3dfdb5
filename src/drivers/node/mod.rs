//! One running node: the engine and everything that moves bytes, time and log entries for it.
//!
//! Everything runs on one thread, in a `LocalRuntime`. The files:
//! - this file: [`NodeCore`], the state that all tasks share; the flusher, the ticker and the sender of chunks;
//! - [`links`]: the QUIC mesh's events become the engine's inputs;
//! - [`resp`]: connections of Redis clients, with their TLS `handshakes`, the `requests` of slow ones and the
//!   `messages` of subscribers; [`clients`]: those of QUIC clients, with the [`farewell`] of a node that leaves
//!   and the refusal for `offline` partitions;
//! - [`reply_queue`]: replies and messages until they are taken;
//! - [`maps`]: creates named maps;
//! - [`admin`]: answers for the admin server, with those about the `data_folder`;
//! - [`agreed`]: connects the engine to the Raft log;
//! - `journaling`: reads and writes the data directory, and `resuming` judges its condition;
//!   `freeing`: returns the memory of deleted data;
//! - [`serve`]: start, sockets and graceful shutdown; `seeds`: finds a cluster.
//!
//! Batching comes from the order of tasks: connections that are ready run first and only mark the
//! engine; the flusher, woken by the first of them, runs after them and sends everything at once.

pub mod admin;
mod advertise;
pub mod agreed;
pub mod certificates;
pub mod clients;
mod data_folder;
pub mod farewell;
mod freeing;
mod handshakes;
pub mod journaling;
pub mod links;
pub mod maps;
mod messages;
mod offline;
mod parameters;
mod password;
pub mod reply_queue;
mod requests;
pub mod resp;
mod resuming;
mod seeds;
pub mod serve;

use crate::drivers::clock::Clock;
use crate::drivers::journal::Journal;
use crate::drivers::journal::replaying::Replaying;
use crate::drivers::quic::Mesh;
use crate::drivers::raft::Loaded;
use crate::drivers::turn::Turn;
use crate::drivers::wake::Wake;
use crate::engine::ids::{Incarnation, VoterId};
use crate::engine::journal::Position;
use crate::engine::node::{Engine, Output};
use crate::engine::partition::primary::ReplyBytes;
use crate::engine::pubsub::Delivery;
use crate::engine::table::{Table, TableEntry};
use crate::engine::time::Now;
use std::cell::{Cell, OnceCell, RefCell};
use std::collections::HashMap;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};

/// Receives the replies and messages for a connection.
pub trait ReplySink {
    /// Delivers the reply to the operation `number` of this sink.
    fn complete(&self, number: u64, reply: ReplyBytes);
    /// Delivers a message that this sink subscribes to.
    fn deliver(&self, message: Arc<Delivery>);
    /// Messages for this sink may have been lost until now. Redis has no way to report that to its clients.
    fn may_have_missed(&self) {}
}

/// How long the address of a removed member is still dialled, for a new node that may start there.
const LOOKED_FOR: Duration = Duration::from_secs(3_600);

/// This much is written to the journal at once, so that compaction can keep up with the long writes of many clients.
const UNWRITTEN_BYTES_MAX: usize = 1 << 20;

/// The state that all tasks of a node share. Cheap to clone.
#[derive(Clone)]
pub struct NodeCore(Rc<Shared>);

struct Shared {
    engine: RefCell<Engine>,
    clock: Clock,
    mesh: OnceCell<Mesh>,
    flush: Wake,
    /// Whether chunks of snapshots are due.
    chunks: Wake,
    sinks: RefCell<HashMap<u64, Rc<dyn ReplySink>>>,
    next_sink: Cell<u64>,
    log_orders: mpsc::UnboundedSender<LogOrder>,
    tables: watch::Sender<Arc<Table>>,
    left: watch::Sender<bool>,
    /// Has a receiver for each client that waits for the last reply.
    farewells: watch::Sender<()>,
    end: watch::Sender<Option<String>>,
    offline: Cell<offline::Offline>,
    /// The most entry memory that was seen, in bytes.
    memory_peak_bytes: Cell<u64>,
    /// Whether there is a data folder.
    keeps_data: bool,
    /// How far the journal has been read, once that has begun.
    replaying: RefCell<Option<Replaying>>,
    /// The data folder, once it has been read.
    journal: OnceCell<RefCell<Journal>>,
    /// Whether the journal has work between requests, such as writing the copies from other nodes.
    saving: Wake,
    /// The position in the journal that replies to the last input have to wait for.
    owed: Cell<Option<Position>>,
}

/// When to write the journal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Journaling {
    /// At once.
    Now,
    /// Before the caller sends anything, with [`NodeCore::commit`]: other connections may add to it until then.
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
    /// Keep the log in a data directory from now on.
    Keep(Box<Loaded>),
    /// Take part in Raft under this id, and only in the group of this incarnation.
    Join(VoterId, Incarnation),
}

impl NodeCore {
    /// Wraps an engine. The receiver is for [`agreed::run`].
    pub fn new(engine: Engine, clock: Clock) -> (NodeCore, mpsc::UnboundedReceiver<LogOrder>) {
        // Bounded by the controller: one proposal in flight, voters and forms are rare.
        let (log_orders, receiver) = mpsc::unbounded_channel();
        let (tables, _) = watch::channel(engine.table().clone());
        let (left, _) = watch::channel(false);
        let keeps_data = engine.config().keeps_journal;
        let shared = Shared {
            engine: RefCell::new(engine),
            clock,
            mesh: OnceCell::new(),
            flush: Wake::default(),
            chunks: Wake::default(),
            sinks: RefCell::new(HashMap::new()),
            next_sink: Cell::new(1),
            log_orders,
            tables,
            left,
            farewells: watch::Sender::default(),
            end: watch::Sender::default(),
            offline: Cell::default(),
            memory_peak_bytes: Cell::new(0),
            keeps_data,
            replaying: RefCell::default(),
            journal: OnceCell::new(),
            saving: Wake::default(),
            owed: Cell::new(None),
        };
        (NodeCore(Rc::new(shared)), receiver)
    }

    /// Gives the engine an input. The resulting output is sent after all ready tasks have run.
    pub fn with<R>(&self, input: impl FnOnce(&mut Engine, Now) -> R) -> R {
        self.with_journal(Journaling::Now, input)
    }

    /// As [`NodeCore::with`], and says when to write what the input has changed to the journal.
    pub(super) fn with_journal<R>(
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
        result
    }

    /// Writes the changes of the engine to the journal, if there is one: before any output leaves.
    #[inline]
    fn write_journal(&self, engine: &mut Engine, now: Now) {
        if let Some(journal) = self.0.journal.get() {
            self.0.owed.set(journal.borrow_mut().write(engine, now));
            if engine.has_unsaved() || journal.borrow().is_behind() {
                self.0.saving.notify();
            }
        }
    }

    /// Reads the engine's state without changing it.
    pub fn look<R>(&self, look: impl FnOnce(&Engine, Now) -> R) -> R {
        let engine = self.0.engine.borrow();
        look(&engine, engine.cluster_now(self.0.clock.now()))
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

    /// Sets the mesh, once it is bound.
    pub fn set_mesh(&self, mesh: Mesh) {
        let _already_set = self.0.mesh.set(mesh);
    }

    /// The mesh; `None` before it is bound.
    pub fn mesh(&self) -> Option<&Mesh> {
        self.0.mesh.get()
    }

    /// Notifies of every new partition table.
    pub fn tables(&self) -> watch::Receiver<Arc<Table>> {
        self.0.tables.subscribe()
    }

    /// Turns true when the node has handed everything over and left.
    pub fn left(&self) -> watch::Receiver<bool> {
        self.0.left.subscribe()
    }

    /// Reports why this process can't be part of the cluster, now or ever.
    fn end(&self, reason: String) {
        if self.0.end.send_replace(Some(reason.clone())).is_none() {
            tracing::error!("{reason}");
        }
    }

    /// Becomes the reason when this process can't be part of the cluster, now or ever.
    pub fn end_reason(&self) -> watch::Receiver<Option<String>> {
        self.0.end.subscribe()
    }

    /// Registers a sink. Its number is [`Ticket::sink`](crate::engine::op::Ticket::sink).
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
        self.0.engine.borrow_mut().registry_mut().close(number);
        self.update_clients();
    }

    fn update_clients(&self) {
        let clients = self.0.sinks.borrow().len() as u32;
        self.0.engine.borrow_mut().set_clients(clients);
    }

    /// Notes the entry memory that is in use now, and returns its peak, in bytes.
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

    /// Sends the chunks of snapshots, in turns with requests.
    pub async fn run_chunks(self) {
        let mut turn = Turn::default();
        loop {
            self.0.chunks.notified().await;
            turn.step(|| self.with(Engine::send_chunk)).await;
        }
    }

    /// Ticks the engine whenever it is due, and frees memory in between.
    pub async fn run_ticker(self) {
        loop {
            let wake_us = self.look(|engine, _| engine.next_wake_us());
            let wait_us = || self.look(|_, now| wake_us.saturating_sub(now.mono_us));
            freeing::free_until(&self, self.mono_us() + wait_us()).await;
            tokio::time::sleep(std::time::Duration::from_micros(wait_us().max(1_000))).await;
            self.with(|engine, now| {
                self.sample_memory(engine.bytes_used());
                engine.tick(now);
            });
            // Heartbeats are due by time, not by input.
            self.0.flush.notify();
        }
    }

    /// Flushes the engine and carries out its outputs, such as messages to send and replies to deliver. With
    /// `--sync always`, what they tell others is on the disk first.
    async fn flush(&self) {
        let owed = {
            let mut engine = self.0.engine.borrow_mut();
            let now = engine.clocks(self.0.clock.now());
            engine.flush(now);
            self.write_journal(&mut engine, now);
            self.owed_for_changes()
        };
        if let Some(owed) = owed {
            let outputs: Vec<Output> = std::iter::from_fn(|| self.0.engine.borrow_mut().poll()).collect();
            let has_failed = self.settled_if_owed(owed).await.is_err();
            // Gossip tells nothing of the data.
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
            Output::Complete(ticket, reply) => {
                let sink = self.0.sinks.borrow().get(&ticket.sink).cloned();
                if let Some(sink) = sink {
                    sink.complete(ticket.number, reply);
                }
            }
            Output::Deliver(sink, message) => {
                let sink = self.0.sinks.borrow().get(&sink).cloned();
                if let Some(sink) = sink {
                    sink.deliver(message);
                }
            }
            Output::MayHaveMissed(sink) => {
                let sink = self.0.sinks.borrow().get(&sink).cloned();
                if let Some(sink) = sink {
                    sink.may_have_missed();
                }
            }
            Output::Send(peer, class, frame) => {
                if let Some(mesh) = self.mesh() {
                    // A frame that finds no link or a full queue is lost; the engine sends again.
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
                    // The next node at its address may know no other node, and would form a cluster of its own if we
                    // didn't dial it.
                    let core = self.clone();
                    tokio::task::spawn_local(async move {
                        tokio::time::sleep(LOOKED_FOR).await;
                        // It may have become a member again.
                        if !core.look(|engine, _| engine.maintains(peer)) {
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
                let (table, settled) = self.look(|engine, now| {
                    if engine.has_cluster_time() {
                        self.0.clock.lead(now);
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
                "this node was away for so long that the others have removed it: start it again, and it joins as a new one"
                    .to_owned(),
            ),
            Output::Stale => self.end(
                "the data directory had been set back to an older state, and another node has later data: start this node again, \
                 and it joins as a new one"
                    .to_owned(),
            ),
            Output::Twin(other) => {
                let addr = self.look(|engine, _| engine.peers().get(other).and_then(|peer| peer.quic));
                let addr = addr.map_or(String::new(), |addr| format!(" (at {addr})"));
                self.end(format!(
                    "another node{addr} runs with a copy of this data folder: give this one an empty folder"
                ));
            }
            Output::Left => {
                self.0.left.send_replace(true);
            }
        }
    }

    fn order(&self, order: LogOrder) {
        // The receiver lives as long as the node.
        let _ = self.0.log_orders.send(order);
    }
}
