//! Read-only queries of the engine's state, for drivers, status pages and the simulator.

use super::journal_state::JournalState;
use crate::config::EngineConfig;
use crate::context::ScriptInProgress;
use crate::controller::ControllerStatus;
use crate::lane::{BusyLane, Lane, Lanes};
use crate::membership::MembershipCounters;
use crate::message::{Load, Rival, Shortage};
use crate::node::bootstrap::Reason;
use crate::node::{Doors, other_users};
use crate::node::{LevelObstacle, Node, UnreplicatedData, unreplicated};
use crate::partition::Partition;
use crate::peers::Peers;
use crate::stats::Stats;
use crate::waiting::{Parked, WaitReason};
use ringdove_commands::command::CrossSlotScript;
use ringdove_core::clients::TrackingCounts;
use ringdove_core::database::DATABASES;
use ringdove_core::ids::{Epoch, Incarnation, Level, NodeId, TableVersion, VoterId};
use ringdove_core::key_groups::Misfit;
use ringdove_core::notifications::Classes;
use ringdove_core::pubsub::{Publication, Registry};
use ringdove_core::quorum::Voters;
use ringdove_core::script::RunningScript;
use ringdove_core::table::{Assignment, ClusterSettings, Member, Table};
use ringdove_core::time::Now;
use ringdove_session::{MemoryPurposes, OwnSettings, ScriptCache, UsersState};
use std::sync::Arc;

/// Read-only access to an engine. [`Engine::view`](super::Engine::view) returns it.
#[derive(Clone, Copy)]
pub struct EngineView<'a> {
    pub(super) node: &'a Node,
    pub(super) lanes: &'a Lanes,
    pub(super) ceiling: &'a super::ceiling::Ceiling,
    pub(super) databases: &'a super::database_limits::Databases,
    pub(super) journal_state: &'a JournalState,
    pub(super) observers: &'a super::observers::ObserverLimits,
}

impl<'a> EngineView<'a> {
    /// The id of this node.
    pub fn me(&self) -> NodeId {
        self.node.cx.view.me
    }
    /// This node's description of itself.
    pub fn member(&self) -> &'a Member {
        self.node.cx.process.member()
    }
    /// The current partition table of this node. Its incarnation (the cluster's identity) is 0 until the node is part
    /// of a cluster.
    pub fn table(&self) -> &'a Arc<Table> {
        &self.node.cx.view.table
    }
    /// The incarnation that this node reports to other nodes. It is 0 while this node would abandon its cluster for
    /// another one.
    pub fn settled_incarnation(&self) -> Incarnation {
        self.node.joining.settled_incarnation(&self.node.cx.view)
    }
    /// Whether this node has had many links, and has had too little processor time for a while.
    pub fn is_strained(&self) -> bool {
        self.node.contact.is_strained()
    }
    /// The peers that the driver has to ping after each tick. A ping is a packet that the peer's QUIC stack acknowledges. It
    /// reveals nothing, and so waits for no sync.
    pub fn silent_peers(&self) -> Vec<NodeId> {
        self.node.detector.pinged().collect()
    }
    /// The other nodes.
    pub fn peers(&self) -> &'a Peers {
        &self.node.cx.peers
    }
    /// Counters of the node and its lanes.
    pub fn stats(&self) -> Stats {
        let busy = self.lanes.absences().map(|(_, absence)| &absence.stats);
        busy.chain(self.lanes.lanes().map(|lane| &lane.state.stats)).fold(
            self.node.cx.stats,
            |mut sum, stats| {
                sum += *stats;
                sum
            },
        )
    }
    /// Counters of gossip.
    pub fn membership_counters(&self) -> MembershipCounters {
        self.node.membership.counters()
    }
    /// Whether gossip considers `node` alive.
    pub fn is_alive(&self, node: NodeId) -> bool {
        node == self.me() || self.node.membership.is_alive(node)
    }
    /// The controller's progress in rebuilding and balancing replicas. Empty unless this node is the Raft leader.
    pub fn controller_status(&self) -> ControllerStatus {
        self.node.controller.status()
    }
    /// Whether this node is the Raft leader.
    pub fn is_leading(&self) -> bool {
        self.node.voting.is_leader()
    }
    /// The id under which this node takes part in Raft.
    pub fn voter(&self) -> VoterId {
        self.node.voting.voter()
    }
    /// The Raft voters, identified by the members that hold their voter ids.
    pub fn voters(&self) -> Voters {
        self.node.voting.voters(&self.node.cx.view)
    }
    /// The process that receives the Raft messages for `voter`. Only this process may send messages as that voter.
    pub fn process_of(&self, voter: VoterId) -> NodeId {
        self.node.voting.process_of(&self.node.cx.view, &self.node.cx.peers, &self.node.directories, voter)
    }
    /// The lanes, which hold this node's partitions.
    pub fn partitions(&self) -> &'a Lanes {
        self.lanes
    }
    /// Entry memory in bytes.
    pub fn bytes_used(&self) -> u64 {
        self.lanes.bytes_used()
    }
    /// Entry memory in bytes, including cleared entries that are not freed yet.
    pub fn bytes_held(&self) -> u64 {
        self.lanes.bytes_held()
    }
    /// The memory usage in bytes up to which a node with the limit `bytes_max` accepts new writes.
    pub fn bytes_writable(&self, bytes_max: u64) -> u64 {
        self.node.cx.view.bytes_writable(bytes_max)
    }
    /// The memory usage in bytes up to which `node` accepts new writes at present. It differs from
    /// [`EngineView::bytes_writable`] while replicas are missing or moving.
    pub fn bytes_writable_on(&self, node: NodeId) -> u64 {
        let view = &self.node.cx.view;
        if node == view.me {
            return view.own_bytes_writable();
        }
        self.ceiling.announced_by(&self.node.cx, node, self.node.cx.peers.load_of(node).bytes_max)
    }
    /// Limits and timeouts in force.
    pub fn config(&self) -> &'a EngineConfig {
        &self.node.cx.view.config
    }
    /// The load that this node last reported.
    pub fn load(&self) -> &'a Load {
        &self.node.cx.peers.load
    }

    /// For how long a node has been running, as far as this node knows. A resting peer reports no new uptime.
    pub fn uptime_s_of(&self, node: NodeId) -> u64 {
        let Some(peer) = self.peers().get(node) else {
            return if node == self.me() { self.load().uptime_s } else { 0 };
        };
        let since = |began_us: u64| self.node.cx.view.now.mono_us.saturating_sub(began_us) / 1_000_000;
        peer.began_by_us.filter(|_| peer.linked).map_or(0, since).max(peer.load.uptime_s)
    }
    /// The load that this node would report now. Other nodes receive the load with the next heartbeat.
    pub fn current_load(&self) -> Load {
        let keys =
            self.lanes.figures().filter(|figures| figures.is_primary).map(|figures| figures.keys).sum();
        let (bytes, bytes_max) = (self.bytes_used(), self.config().bytes_max);
        Load { keys, bytes, bytes_max, ..*self.load() }
    }
    /// Keys of each database in the partitions that this node is the primary of.
    pub fn keys_of_databases(&self) -> [u64; DATABASES as usize] {
        let busy = self.lanes.absences().map(|(_, absence)| absence.database_keys);
        let lanes = busy.chain(self.lanes.lanes().map(Lane::database_keys));
        lanes.fold([0; DATABASES as usize], |sum, keys| {
            std::array::from_fn(|number| sum[number] + keys[number])
        })
    }
    /// The number of operations that wait for another node's reply, for their partition, or for room on a link.
    pub fn waiting(&self) -> usize {
        self.node.ops.pending()
    }
    /// Whether a majority of the members answers, if this cluster needs one.
    pub fn sees_majority(&self) -> bool {
        self.node.cx.view.sees_majority()
    }
    /// Whether a Raft leader can commit entries. This stays true for a short time without a leader, to allow for an
    /// election.
    pub fn can_decide(&self) -> bool {
        self.node.quorum.can_decide(&self.node.cx.view)
    }
    /// Whether a link to this peer is to be kept.
    pub fn maintains(&self, peer: NodeId) -> bool {
        self.node.addresses.maintains(peer)
    }
    /// Whether to accept a link with a node of this incarnation. Nodes of two established clusters don't link with each
    /// other. The exception is a member that an operator gave up with `accept-loss` while it was unreachable.
    pub fn accepts_link(&self, theirs: Incarnation) -> bool {
        self.node.accepts_link(theirs)
    }
    /// The subscriptions at this node.
    pub fn registry(&self) -> &'a Registry {
        &self.node.pubsub.registry
    }
    /// The cluster's settings, with the replica counts that were last requested through this node.
    pub fn settings(&self) -> ClusterSettings {
        self.node.requests.settings(&self.node.cx.view)
    }
    /// Returns `reading` with the wall clock replaced by the cluster's time. Unlike `clocks`, this changes no state.
    pub fn cluster_now(&self, reading: Now) -> Now {
        self.node.clock.time.read(reading)
    }
    /// True if this node uses a cluster's time instead of the machine's wall clock.
    pub fn has_cluster_time(&self) -> bool {
        self.node.clock.time.is_settled()
    }
    /// Returns the reason why a peer's build is too old for this cluster, if it is. `level_max` is the newest level
    /// (set of protocol features) that the peer supports, and `incarnation` identifies the peer's cluster. Returns
    /// `None` if the local node may still abandon its own cluster for the peer's.
    pub fn outdated(&self, level_max: Level, incarnation: Incarnation) -> Option<String> {
        self.node.outdated(level_max, incarnation)
    }
    /// Whether a peer that supports these levels may belong to a cluster that is too old for this build. The driver must then refuse
    /// the link, and call [`Engine::met_older`](super::Engine::met_older).
    pub fn is_older(&self, level_min: Level, level_max: Level) -> bool {
        crate::node::OlderPeer::is_one(
            level_min,
            level_max,
            self.node.recovery.stored_table().map(|it| &**it),
        )
    }
    /// The newest level that this node supports.
    pub fn level_max(&self) -> Level {
        self.node.cx.view.config.peers.level_max
    }
    /// What keeps the cluster from moving to the next level. `None` if nothing does, or if this node supports no higher
    /// level.
    pub fn level_obstacle(&self) -> Option<LevelObstacle> {
        self.node.cx.level_obstacle(&self.node.addresses)
    }
    /// The reason why this node is in no cluster yet, or in one that doesn't serve yet.
    pub fn waits_for(&self) -> Option<Reason> {
        self.node.joining.waits_for(&self.node.cx, self.node.voting.is_leader())
    }
    /// Why the cluster cannot continue without an operator, if that is so and no node [refuses](super::Admin::set_refused) this one.
    pub fn remedy(&self) -> Option<crate::node::Remedy> {
        self.node.takeover.remedy().filter(|_| !self.node.cx.view.is_refused)
    }
    /// Human-readable names of the members that this node waits for after a restart with its data directory.
    pub fn missing_members(&self) -> Vec<String> {
        self.node.missing_members()
    }
    /// See [`Admin::set_refused`](super::Admin::set_refused).
    pub fn is_refused(&self) -> bool {
        self.node.cx.view.is_refused
    }
    /// Whether the partition table does not have this node's host name yet.
    pub fn awaits_host_name(&self) -> bool {
        self.node.catalog.change_of_host_name(&self.node.cx.view).is_some()
    }
    /// Whether this node was asked to leave and has not left yet.
    pub fn is_leaving(&self) -> bool {
        self.node.departure.is_leaving()
    }
    /// The number of partitions that are still assigned to this node. It shows the progress of leaving.
    pub fn held(&self) -> usize {
        self.table().partitions.iter().filter(|held| held.holds(self.node.cx.view.me)).count()
    }
    /// The data that would be lost with this node, because no other member that is up and not leaving has a complete
    /// replica.
    pub fn unreplicated(&self) -> UnreplicatedData {
        unreplicated(&self.node.cx, &self.node.membership, self.lanes)
    }

    /// Whether every replica that this node should hold is in sync, unless the node has no room for some.
    /// Just after a cluster has restarted, this is also
    /// false while any partition is offline, because that partition may still be waiting for its replicas.
    pub fn is_ready(&self) -> bool {
        let (me, table) = (self.me(), self.table());
        let may_wait = self.node.joining.has_just_entered(&self.node.cx.view)
            && table.partition_ids().any(|id| table.is_dead(id));
        table.incarnation.0 != 0
            && !may_wait
            && table.is_live(me)
            && table.partitions.iter().zip(self.lanes.figures()).all(|(assignment, figures)| {
                assignment.epoch == Epoch(0)
                    || ((!assignment.learners.contains(&me)
                        || self.awaits_member(assignment)
                        || self.shortage_of(me).refuses_replicas)
                        && (!assignment.isr.contains(&me) || figures.has_replica))
            })
            && table.partitions.iter().all(|assignment| assignment.epoch.0 > 0)
    }

    /// Whether learners are rebuilding missing replicas of a partition that is being served. Learners that only receive
    /// new writes until an absent member returns with its data directory don't count, because their snapshots are
    /// deferred for a long time. Neither do learners without room.
    pub fn restores_replicas(&self) -> bool {
        let has_room = |&learner: &NodeId| !self.shortage_of(learner).refuses_replicas;
        self.table().restoring().any(|held| !self.awaits_member(held) && held.learners.iter().any(has_room))
    }

    /// What a member refuses for lack of memory.
    pub fn shortage_of(&self, node: NodeId) -> Shortage {
        self.node.shortages.of(node)
    }

    /// Whether the rebuild of a partition waits for a member that is expected back with its data directory.
    pub fn awaits_member(&self, held: &Assignment) -> bool {
        held.awaited().any(|node| self.node.directories.is_away(&self.node.cx, &self.node.controller, node))
    }

    /// Whether this node's table has at least this version. Used by tests and status pages.
    pub fn has_table(&self, incarnation: Incarnation, version: TableVersion) -> bool {
        (self.table().incarnation, self.table().version) >= (incarnation, version)
    }

    /// Whether this node has just started, and knows of nothing that would keep it from serving soon.
    pub fn is_about_to_serve(&self) -> bool {
        self.node.joining.is_about_to_serve(&self.node.cx.view)
    }

    /// Whether this node knows the users of its cluster.
    pub fn users_state(&self) -> UsersState {
        let (table, catalog) = (self.table(), &self.node.catalog);
        let are_imminent: bool = self.is_about_to_serve();
        // The commands that have waited must not find a cluster whose partitions have no primaries yet.
        if table.incarnation.0 != 0 && !catalog.awaits_cluster(table) && (!are_imminent || table.has_begun())
        {
            return UsersState::Known;
        }
        let stored = self.journal_state.replay.as_ref().and_then(|replay| replay.table.as_ref());
        let stored: &Table =
            stored.map_or(self.node.recovery.former_table(&self.node.cx.view), |table| table);
        let has_users: bool = other_users(stored, self.config().password).next().is_some();
        UsersState::Unknown {
            is_loading: self.is_loading(),
            are_expected: has_users || catalog.has_acl_file(),
            are_imminent,
        }
    }

    /// This node's own settings.
    pub fn own_settings(&self) -> &'a OwnSettings {
        &self.node.catalog.declaring.own
    }

    /// What the built-in secret opens at this node.
    pub fn doors(&self) -> Doors<'a> {
        Doors::of(self.node)
    }

    /// Whether the calls of QUIC clients and of an embedding program wait for the node's start. They only wait for a node that may
    /// run alone, because such clients retry `LOADING` themselves, and operators use them to ask why a node waits.
    pub fn holds_calls(&self) -> bool {
        self.node.joining.may_run_alone(&self.node.cx.view) && self.users_state().holds_commands()
    }

    /// The scripts that this node has received with EVAL.
    pub fn script_cache(&self) -> &'a ScriptCache {
        &self.node.catalog.cache
    }

    /// The size of the state of client-side caching.
    pub fn tracking_counts(&self) -> TrackingCounts {
        self.node.clients.tracking_counts()
    }

    /// The lanes that are lent to jobs.
    pub fn busy_lanes(&self) -> Vec<BusyLane> {
        self.lanes.absences().map(|(_, absence)| absence.job).collect()
    }

    /// Whether a job has exceeded [`job_us_max`](crate::config::EngineConfig::job_us_max), and other members could take
    /// over. The driver must then stay silent until that job returns, so that the cluster replaces this node.
    #[inline]
    pub fn has_hung_lane(&self) -> bool {
        let view = &self.node.cx.view;
        self.has_job_longer_than(view.config.job_us_max)
            && view.table.settings.replicas > 1
            && view.table.live_members().any(|member| member.node != view.me)
    }

    fn has_job_longer_than(&self, us: u64) -> bool {
        let now_us = self.node.cx.view.now.mono_us;
        self.lanes.absences().any(|(_, absence)| now_us.saturating_sub(absence.job.since_us) > us)
    }

    /// Whether the node should not begin a new incarnation now, because it could not enter that incarnation soon.
    pub(super) fn has_long_job(&self) -> bool {
        self.has_job_longer_than(BRIEF_US)
    }

    /// The classes of keyspace notifications that are published, including a change that was requested through this
    /// node and is still pending.
    pub fn notifications(&self) -> Classes {
        self.node.requests.notifications(&self.node.cx.view)
    }

    /// The numbers of this node's unfulfilled requests for keyspace notifications at level 7. A request is
    /// fulfilled once the partition table shows its value, or that of a later request.
    pub fn setting_requests(&self) -> std::ops::Range<u64> {
        self.node.requests.setting_requests()
    }

    /// The number of subscriptions in the cluster that match a message, without asking other nodes. A member whose
    /// subscriptions are unknown counts as one subscriber, unless it is down.
    pub fn count_subscribers(&self, now: Now, publication: &Publication<'_>) -> u64 {
        let elsewhere = self.node.cx.view.subscribers.count_elsewhere(publication, now.mono_us);
        self.registry().topics().count(publication) + elsewhere
    }

    /// A second cluster that the seeds of some node connect to this node's cluster.
    pub fn rival(&self) -> Option<Rival> {
        self.node.known_rival()
    }

    fn scripts_in_progress(&self) -> impl Iterator<Item = &'a ScriptInProgress> {
        let in_busy_lanes = self.lanes.absences().flat_map(|(_, absence)| &absence.scripts);
        self.lanes.iter().filter_map(Partition::script_in_progress).chain(in_busy_lanes)
    }

    /// The script that has been running on this node for the longest time.
    pub fn running_script(&self) -> Option<RunningScript> {
        let script = self.scripts_in_progress().min_by_key(|script| script.started_us)?;
        Some(RunningScript {
            command: script.command.to_vec(),
            duration_ms: self.node.cx.view.now.mono_us.saturating_sub(script.started_us) / 1_000,
        })
    }

    /// The last script that has failed with `CROSSSLOT` on this node, and the time of that on the boot-time clock.
    pub fn last_cross_slot_script(&self) -> Option<&'a (CrossSlotScript, u64)> {
        self.node.cross_slot_scripts.latest.as_ref()
    }

    /// The scripts that members have reported, each with the member and the time of the report on the boot-time clock.
    pub fn misfits(&self) -> &'a [(Misfit, NodeId, u64)] {
        &self.node.cross_slot_scripts.reports
    }

    /// For how long the oldest forwarded operation that does not block has been unanswered.
    pub fn unanswered_us(&self) -> Option<u64> {
        Some(self.node.cx.view.now.mono_us.saturating_sub(self.node.ops.router.oldest_sent_us()?))
    }

    /// The engine's memory by purpose. The driver adds its own memory.
    pub fn memory_purposes(&self) -> MemoryPurposes {
        let mut purposes: MemoryPurposes = self.lanes.memory_purposes();
        purposes += MemoryPurposes {
            pubsub_messages: self.registry().memory.bytes() as u64,
            subscriptions: self.registry().bytes() as u64,
            links: self.peers().iter().map(|(_, peer)| peer.queued_bytes() as u64).sum(),
            observer_backlogs: self.observer_bytes().0,
            scripts: (self.table().catalog.bytes() + self.script_cache().bytes()) as u64,
            tracking: self.node.clients.bytes() as u64,
            ..MemoryPurposes::default()
        };
        purposes
    }

    /// The memory of this node's Lua interpreters, in bytes.
    pub fn script_memory(&self) -> u64 {
        self.lanes.sum(|lane| lane.state.scripts.used_memory() as u64)
    }

    /// The reading of the machine's clocks that corresponds to the cluster's time `now`.
    pub fn machine_time(&self, now: Now) -> Now {
        Now { wall_ms: now.wall_ms.saturating_add_signed(-self.node.clock.time.ahead_ms(now)), ..now }
    }

    /// The operations that are parked at any partition.
    pub(crate) fn parked(self) -> impl Iterator<Item = &'a Parked> {
        let waiting = &self.node.ops.waiting;
        waiting.partitions().flat_map(move |partition| waiting.at(partition))
    }

    /// The number of operations that have not run yet, for each reason.
    pub fn waiting_by_reason(&self) -> Vec<(WaitReason, usize)> {
        let mut counts: Vec<(WaitReason, usize)> =
            WaitReason::ALL.iter().map(|&reason| (reason, 0)).collect();
        counts[WaitReason::Order as usize].1 = self.node.ops.router.routes.deferred_count();
        for queue in self.node.ops.waiting.queues() {
            counts.iter_mut().for_each(|(reason, count)| *count += queue.count(*reason));
        }
        counts
    }
}

/// Steps that need all lanes are postponed while a job has been running for longer than this.
const BRIEF_US: u64 = 100_000;
