//! The engine of one node: it takes all events as inputs, and returns all actions for the driver as [`Output`].
//!
//! The engine passes each input to the [`Node`] or to the [lane](crate::lane) (a group of partitions) that holds the
//! affected partition, and carries values between the node and the lanes. Most of its methods are in `interface/`, with
//! one topic per file.
//!
//! `Engine` itself has the inputs and the outputs. Everything else has a type of its own: [`EngineView`] for queries,
//! [`Admin`] for operators, [`EngineSink`] for connections, [`Replay`] for the start, and [`JournalHandle`] for the disk.
//!
//! Work that involves both the node and the lanes keeps its state in the engine's other parts: `TickSchedule`,
//! `JournalState`, `PendingSeals`, `Outages`, `Offers`, `Databases`, `Intake` and `ReportedSizes`.
//!
//! Drivers and the simulator call it in this order: any number of inputs ([`Engine::frame`], [`Engine::submit`], …),
//! then [`Engine::flush`], then [`Engine::poll`] until it returns `None`. They must call [`Engine::tick`] no later than
//! [`Engine::next_wake_us`]. The `now` of an input must be read *after* that input was received, because the lease
//! check for reads relies on it. While [`Engine::has_script_due`], they must also call [`Engine::run_scripts`].
//! The same holds for [`Engine::has_publications_due`] and [`Engine::continue_publications`].
//! They must run each [job](Engine::take_job), and end the [rest](Engine::continue_rests) that follows it.
//! `interface/sharing.rs` has the rules for drivers with several threads.

mod admin;
mod availability;
mod capacity;
mod ceiling;
mod clients;
mod contention;
mod database_limits;
mod databases;
mod default_limit;
mod departures;
mod directories;
mod discarded_data;
mod eviction;
mod follow_up;
mod forwarded;
mod frames;
mod full_disks;
mod intake;
mod jobs;
mod journal;
mod journal_state;
mod large_partitions;
mod late_disks;
mod link_view;
mod links;
mod messages;
mod observers;
mod one_step;
mod only_copies;
mod outages;
mod parcels;
mod prefetch;
mod put_backs;
mod readiness;
mod replica_reads;
mod restart;
mod rests;
mod rivals;
mod roles;
mod room_wait;
mod routing;
mod scripts;
mod seals;
mod sharing;
mod sink;
mod spanning_writes;
mod steps;
mod stops;
mod surveys;
mod swaps;
mod tables;
mod timers;
mod timing;
mod view;
mod waiting;

use crate::config::EngineConfig;
use crate::context::{LaneState, NodeView};
use crate::lane::{Defragmentation, Lane, LaneId, LaneInput, Lanes};
use crate::membership::MembershipConfig;
use crate::node::{Context, Node, Output};
use crate::partition::Partition;
use crate::partition::primary::Executed;
use crate::peers::PeerViews;
use crate::waiting::{Gone, ReplyTo, WaitReason};
pub use admin::Admin;
pub use capacity::{large_partition, shortfalls};
use ceiling::Ceiling;
pub use contention::{Contention, awaited_keys};
use database_limits::Databases;
pub use default_limit::{exceeded_memory_limit, usual_memory_limit};
pub use discarded_data::DiscardedData;
use eviction::Offers;
use intake::{Intake, ReportedSizes};
use jobs::Jobs;
pub use journal::JournalHandle;
use journal_state::JournalState;
pub use large_partitions::LargePartition;
pub use late_disks::{SyncLag, UNSYNCED_US_MAX};
pub use link_view::Links;
pub use only_copies::journal_synced;
use outages::Outages;
use parcels::Parcels;
pub use restart::{Findings, ReadJournal, Replay, Resumed, Unusable};
use ringdove_commands::command::Flags;
use ringdove_commands::op::{Op, ReplyBytes, Submitted};
use ringdove_core::clients::ConnectionId;
use ringdove_core::ids::{NodeId, PartitionId};
use ringdove_core::outcome::RequestId;
use ringdove_core::quorum::Leadership;
use ringdove_core::table::{Member, Table};
use ringdove_core::time::Now;
use seals::PendingSeals;
use sharing::Sharing;
pub use sharing::Summary;
pub use sink::EngineSink;
use std::collections::{BTreeSet, VecDeque};
use std::sync::Arc;
pub use stops::{StopObstacles, stop_obstacles};
use timers::TickSchedule;
pub use view::EngineView;

/// The engine of one node.
pub struct Engine {
    /// Everything that concerns the whole process, such as links and membership.
    node: Node,
    /// The partitions and their data.
    lanes: Lanes,
    defragmentation: Defragmentation,
    /// When the next tick is due.
    schedule: TickSchedule,
    /// The replay and the compaction of the journal.
    journal_state: JournalState,
    /// Promises of a new epoch that can't be reported to the controller until a lease has expired.
    seals: PendingSeals,
    /// The partitions that this node cannot serve, and for how long.
    outages: Outages,
    /// What the primaries could evict for nodes that are nearly full.
    offers: Offers,
    /// The connections that have sent CLIENT NO-TOUCH ON.
    no_touch: Arc<BTreeSet<ConnectionId>>,
    /// The views of the peers, from which the lanes update their copies.
    peer_views: LaneViews,
    /// What the lanes in the driver's store have been told.
    sharing: Sharing,
    /// The records that are being divided among the inboxes of the lanes.
    parcels: Parcels,
    delegated: forwarded::Delegated,
    /// Long work that runs on other threads.
    jobs: Jobs,
    /// The sizes of the databases that this node is the primary of.
    databases: Databases,
    /// The memory that is reserved for snapshots.
    intake: Intake,
    ceiling: Ceiling,
    /// The memory and the bandwidth that observers use.
    observers: observers::ObserverLimits,
    /// The sizes of the partitions, as the controller knows them.
    reported_sizes: ReportedSizes,
    /// A reusable buffer for the replies of forwarded and parked operations.
    scratch: Vec<u8>,
}

/// The original of the lanes' views of the peers.
#[derive(Default)]
struct LaneViews {
    peers: PeerViews,
    /// Grows with every change of `peers`.
    version: u64,
    /// The version of the node's view when `peers` was last updated.
    view_version: u64,
}

impl LaneViews {
    /// Gives a lane the current time, and the current views if its copies are outdated.
    #[inline(always)]
    fn teach(&self, view: &NodeView, lane: &mut LaneState) {
        if lane.learned != (self.view_version, self.version) {
            self.copy_to(view, lane);
        }
        lane.view.advance_to(view.now);
    }

    #[inline(never)]
    fn copy_to(&self, view: &NodeView, lane: &mut LaneState) {
        if lane.learned.0 != self.view_version {
            lane.learn(view);
        }
        lane.peers.copy_from(&self.peers);
        lane.learned = (self.view_version, self.version);
    }
}

impl Engine {
    /// Creates a node that knows no other node. `member` describes the new node, and `entropy` seeds its random
    /// choices.
    pub fn new(member: Member, config: EngineConfig, membership: MembershipConfig, entropy: u64) -> Engine {
        Engine {
            lanes: Lanes::new(member.node, config, entropy),
            defragmentation: Defragmentation::default(),
            node: Node::new(member, config, membership, entropy),
            schedule: TickSchedule::default(),
            journal_state: JournalState::default(),
            seals: PendingSeals::default(),
            outages: Outages::default(),
            offers: Offers::default(),
            no_touch: Arc::default(),
            peer_views: LaneViews::default(),
            sharing: Sharing::default(),
            parcels: Parcels::default(),
            delegated: forwarded::Delegated::default(),
            jobs: Jobs::default(),
            databases: Databases::default(),
            intake: Intake::default(),
            ceiling: Ceiling::default(),
            observers: Default::default(),
            reported_sizes: ReportedSizes::default(),
            scratch: Vec::new(),
        }
    }

    /// The id of this node.
    pub fn me(&self) -> NodeId {
        self.node.cx.view.me
    }

    /// See [`EngineView::table`].
    pub fn table(&self) -> &Arc<Table> {
        &self.node.cx.view.table
    }

    /// Limits and timeouts in force.
    pub fn config(&self) -> &EngineConfig {
        &self.node.cx.view.config
    }

    /// Read-only access to the state of the node.
    #[inline(always)]
    pub fn view(&self) -> EngineView<'_> {
        let Engine { node, lanes, ceiling, databases, journal_state, observers, .. } = self;
        EngineView { node, lanes, ceiling, databases, journal_state, observers }
    }

    /// Access to the journal.
    #[inline(always)]
    pub fn journal(&mut self) -> JournalHandle<'_> {
        let Engine { node, lanes, journal_state, .. } = self;
        JournalHandle { node, lanes, journal_state }
    }

    /// Access to the settings of the node and its cluster.
    pub fn admin(&mut self, now: Now) -> Admin<'_> {
        self.node.cx.view.set_now(now);
        self.schedule.stir(now);
        Admin { engine: self }
    }

    /// A partition and its lane's shared state, for tests that tamper with it.
    pub fn partition_mut(&mut self, id: PartitionId) -> (&mut Partition, &mut LaneState) {
        self.enter(id).expect("a partition")
    }

    // ---- Between the node and its lanes ----

    /// Updates the views from which the lanes learn, if the node's view or that of a peer has changed.
    #[inline(always)]
    fn sync_views(&mut self) {
        if self.node.cx.view.version() != self.peer_views.view_version
            || self.node.cx.peers.has_changed_views()
        {
            self.copy_views();
        }
    }

    #[inline(never)]
    fn copy_views(&mut self) {
        self.peer_views.peers.earlier_grants_end_us =
            self.node.directories.earlier_grants_end_us(&self.node.cx);
        let (Context { view, peers, .. }, known) = (&mut self.node.cx, &mut self.peer_views);
        for (node, peer_view) in peers.take_changed_views() {
            known.peers.set_view(node, peer_view);
        }
        (known.peers.leader, known.peers.epochs_version) = (peers.leader, peers.epochs_version());
        (known.version, known.view_version) = (known.version + 1, view.version());
    }

    /// Returns a partition and the shared state of its lane, after updating that lane's view of the node. Returns `None`
    /// if the partition does not exist or its lane is busy.
    #[inline(always)]
    fn enter(&mut self, id: PartitionId) -> Option<(&mut Partition, &mut LaneState)> {
        self.sync_views();
        let (partition, lane) = self.lanes.enter(id)?;
        self.peer_views.teach(&self.node.cx.view, lane);
        Some((partition, lane))
    }

    /// Returns a lane after updating its view of the node, unless the lane is busy.
    #[inline(always)]
    fn lane(&mut self, id: LaneId) -> Option<&mut Lane> {
        self.sync_views();
        let lane = self.lanes.lane_mut(id)?;
        self.peer_views.teach(&self.node.cx.view, &mut lane.state);
        Some(lane)
    }

    /// Updates the view and the time of all lanes that are not busy.
    fn update_lanes(&mut self) {
        self.sync_views();
        self.lanes.lanes_mut().for_each(|lane| self.peer_views.teach(&self.node.cx.view, &mut lane.state));
    }

    /// Returns all lanes, after updating their view and their time.
    fn lanes(&mut self) -> &mut Lanes {
        self.update_lanes();
        &mut self.lanes
    }

    /// Collects the output of the lanes.
    fn collect(&mut self) {
        let Engine { node, lanes, .. } = self;
        lanes.each_active(|_, lane| match lane.state.outbox.has_output() {
            true => node.collect(&mut lane.state.outbox),
            false => node.cx.queues.take_completions(&mut lane.state.outbox),
        });
    }

    // ---- Inputs ----

    /// Handles an input that may start timers.
    #[inline(always)]
    fn input<R>(&mut self, now: Now, handle: impl FnOnce(&mut Engine) -> R) -> R {
        self.schedule.stir(now);
        forwarded::take_back_all(self);
        self.routine_input(now, handle)
    }

    /// Handles an input: sets the time, calls `handle`, and does the follow-up work.
    #[inline(always)]
    fn routine_input<R>(&mut self, now: Now, handle: impl FnOnce(&mut Engine) -> R) -> R {
        self.node.cx.view.set_now(now);
        let result: R = handle(self);
        self.settle();
        result
    }

    /// Handles the partition table that the Raft log has produced by applying an entry, or from which the log has
    /// started.
    pub fn table_committed(&mut self, now: Now, table: Arc<Table>) {
        self.input(now, |engine| {
            if engine.must_await_lanes(&table) {
                // The Raft log will not deliver this table again.
                engine.jobs.postponed = Some(table);
                return;
            }
            if !engine.node.accept_committed(&table) {
                return;
            }
            let before = engine.node.cx.view.table.clone();
            let incarnation = table.incarnation;
            engine.install(table.clone());
            // Skip this if the incarnation (the cluster's identity) has changed, because `install` has then started the
            // controller with this table.
            if engine.node.voting.is_leader()
                && [before.incarnation, engine.node.cx.view.table.incarnation] == [incarnation; 2]
            {
                // This must happen before the controller's next decision.
                engine.node.drop_outdated_joins(before.level, table.level);
                engine.node.controller.table_applied(now, table.clone());
                engine.node.cx.push_table(Some(&before), &table);
            }
        });
    }

    /// Handles a report from this node's Raft instance on the leader and the voters.
    pub fn leadership(&mut self, now: Now, leadership: Leadership) {
        self.input(now, |engine| {
            engine.node.voting.record(leadership);
            engine.node.follow_leader(now);
            engine.node.tick_recovery(now);
        });
    }

    /// Runs an operation of a local client, here or at its primary.
    ///
    /// If the result is `Done` or `Failed`, the reply has been appended to `out`. If it is `Pending`, the reply arrives
    /// later as [`Output::Complete`].
    #[inline(always)]
    pub fn submit(&mut self, now: Now, request_id: RequestId, op: &Op<'_>, out: &mut Vec<u8>) -> Submitted {
        if op.map.is_swappable() {
            return self.submit_to_database(now, request_id, op, out);
        }
        self.submit_resolved(now, request_id, op, None, out)
    }

    #[inline(never)]
    fn submit_to_database(
        &mut self,
        now: Now,
        request_id: RequestId,
        op: &Op<'_>,
        out: &mut Vec<u8>,
    ) -> Submitted {
        let (is_collected, op) = (self.node.ops.waiting.swapped.collects(op.map), op.resolve(self.table()));
        if is_collected {
            // The operation passes through the queue of its partition.
            self.node.cx.queues.mark_runnable(op.partition);
        }
        self.submit_resolved(now, request_id, &op, is_collected.then_some(WaitReason::Rerouting), out)
    }

    /// Submits a [resolved](Op::resolve) operation, which has to wait if there is a `reason`.
    #[inline(always)]
    fn submit_resolved(
        &mut self,
        now: Now,
        request_id: RequestId,
        op: &Op<'_>,
        reason: Option<WaitReason>,
        out: &mut Vec<u8>,
    ) -> Submitted {
        self.node.cx.view.set_now(now);
        let mut deadline_us = self.node.cx.view.next_deadline_us();
        let wait_us = op.wait_us();
        if wait_us > 0 {
            deadline_us += wait_us;
            self.schedule.stir(now);
        }
        let attempt = match self.reason_to_queue(op.partition, true).or(reason) {
            Some(reason) if !op.spec.flags.has(Flags::OBSERVER) => Executed::NotNow(reason),
            _ => self.attempt(op, ReplyTo::Local(request_id), deadline_us, out),
        };
        if op.spec.flags.has(Flags::READONLY) {
            match attempt {
                Executed::Held(_) => {}
                Executed::Done => self.node.cx.stats.local_reads += 1,
                _ if self.node.cx.view.is_led_here(op.partition) => self.node.cx.stats.local_reads += 1,
                _ => self.node.cx.stats.remote_reads += 1,
            }
        }
        match attempt {
            Executed::Done => Submitted::Done,
            Executed::Failed(outcome) => Submitted::Failed(outcome),
            Executed::Waiting(bytes) | Executed::Held(bytes) => Submitted::Pending(bytes),
            Executed::NotNow(reason) => {
                self.schedule.stir(now);
                self.park_submitted(request_id, op, deadline_us, reason, out)
            }
            Executed::Full | Executed::Long => unreachable!("`attempt` handles these results itself"),
        }
    }

    /// Cancels the blocked operations (such as `BLPOP`) of the connection `sink`, whose client is gone. This includes
    /// operations that were forwarded to other nodes.
    pub fn stop_waiting(&mut self, now: Now, sink: u64) {
        self.cancel(now, sink, 0..u64::MAX);
    }

    /// Like [`Engine::stop_waiting`], but only for the connection's operations with these numbers.
    pub fn cancel(&mut self, now: Now, sink: u64, numbers: std::ops::Range<u64>) {
        self.input(now, |engine| engine.unblock(Gone::Local { sink, numbers }));
    }

    /// Cancels the blocked operations whose requesters are gone.
    fn unblock(&mut self, gone: Gone) {
        self.tell_lanes(&LaneInput::Unblock(gone.clone()));
        self.node.ops.unblock(&mut self.node.cx, &gone);
    }

    /// Frees a small part of the memory of deleted collections, deleted elements and discarded replicas, and runs a step
    /// of defragmentation. Returns false if there was nothing to do.
    pub fn free_some(&mut self) -> bool {
        let has_freed: bool = self.lanes.lanes_mut().any(|lane| lane.free_some());
        self.defragment() || has_freed
    }

    fn defragment(&mut self) -> bool {
        let bytes_max: u64 = self.config().bytes_max;
        self.defragmentation.step(&mut self.lanes, bytes_max, self.journal_state.replay.as_deref_mut())
    }

    /// The progress of defragmentation.
    pub fn defragmentation(&self) -> &Defragmentation {
        &self.defragmentation
    }

    /// Whether the driver has to call [`Engine::send_chunk`]. The threads that [serve](Lane::serve) lanes send chunks by themselves.
    #[inline]
    pub fn has_chunk_due(&self, now: Now) -> bool {
        self.inbox_records_min().is_none()
            && self.lanes.active_lanes().any(|lane| lane.has_chunk_due(now.mono_us))
    }

    /// Reads and sends one snapshot chunk if one is due, and returns whether it did. No other method sends chunks,
    /// because a single input can allow hundreds of chunks to be sent, and client requests would have to wait for all
    /// of them.
    pub fn send_chunk(&mut self, now: Now) -> bool {
        self.routine_input(now, |engine| {
            let sent = engine.lanes.active().find_map(|id| engine.lane(id)?.send_chunk());
            sent.inspect(|&(node, bytes)| engine.evict_for_chunk(node, bytes)).is_some()
        })
    }

    /// Whether [`Engine::flush`] or [`Engine::poll`] have anything to do.
    pub fn wants_flush(&self) -> bool {
        self.node.wants_flush()
            || self.lanes.active_lanes().any(|lane| lane.state.wants_flush() || lane.forwarded.is_stuck)
            || self.has_unnoticed_requests()
            || self.node.cx.peers.has_caught_up
    }

    /// Replicates the executed writes and assembles the frames that may be sent.
    pub fn flush(&mut self, now: Now) {
        if self.has_unnoticed_requests() {
            self.schedule.hurry(now);
        }
        self.routine_input(now, |engine| {
            frames::wake_for_peers(engine);
            engine.node.pubsub.share_topics(&mut engine.node.cx);
            engine.sync_views();
            let Engine { node, lanes, peer_views, .. } = engine;
            lanes.each_active(|_, lane| {
                if lane.state.needs_engine_flush() {
                    peer_views.teach(&node.cx.view, &mut lane.state);
                    lane.flush();
                }
            });
        });
        only_copies::request(self);
        self.acknowledge_applied();
        if self.node.cx.peers.has_heartbeats_due() {
            self.node.send_heartbeats();
        }
        if self.node.cx.view.config.keeps_journal {
            self.journal().report_progress();
        }
        self.node.cx.peers.flush(now.mono_us);
    }

    /// Moves the replies for local clients to `empty`. They are the outputs that [`Engine::poll`] would return first.
    #[inline]
    pub fn take_replies(&mut self, empty: &mut VecDeque<(RequestId, ReplyBytes)>) {
        self.node.cx.queues.take_replies(empty);
    }

    /// The next action for the driver.
    pub fn poll(&mut self) -> Option<Output> {
        self.node.cx.queues.poll(&mut self.node.cx.peers)
    }
}

/// Checks that the engine is `Send`, because any thread of a driver may use it.
const _: () = {
    const fn is_send<T: Send>() {}
    is_send::<Engine>();
    is_send::<crate::lane::Job>();
};
