//! The node: membership, the partition table, the controller, links, leases, routes and publish/subscribe.
//!
//! Its code is in `node/`, one job per file. Partitions are in [lanes](crate::lane); the node exchanges values with
//! them through the [`Engine`](crate::interface::Engine).
//!
//! Work that results from an input is queued in these lists:
//!
//! | list | filled by | emptied by |
//! |---|---|---|
//! | `runnable`, `to_retry` | routing, timers, lanes | `Engine::settle`, after each input |
//! | `reports` | lanes, wishes of operators | `send_reports`, in the same place |
//! | `pulls` | messages that mention newer partition tables | the same, at most ten times a second |
//! | `completions`, `outputs` | everything | drivers, after each input |
//! | `pending_seals` | the controller's orders | `interface/seals.rs`, once the leases have run out |

mod availability;
pub mod bootstrap;
mod clocks;
mod databases;
mod departure;
pub mod directories;
mod events;
mod join;
mod loss;
mod messages;
mod notifications;
mod orders;
mod outages;
mod progress;
mod pubsub;
mod quorum;
pub mod recovery;
mod routing;
mod settings;
mod shutdown;
mod tables;
mod takeover;
mod timers;
mod upgrade;
mod voter;

pub use crate::interface::{Arrival, DiscardedData, Engine, Output};
pub(crate) use databases::Led;
pub use departure::UnreplicatedData;
pub(crate) use departure::unreplicated;
pub use join::{DialResult, Seeds};
pub(crate) use progress::Marks;
pub(crate) use routing::{MISDIRECTED, NO_LINK};
pub use settings::SwapError;
pub use upgrade::LevelObstacle;

use crate::config::EngineConfig;
use crate::controller::{Controller, ControllerConfig, Report};
use crate::lane::{ForNode, NodeView, Outbox, Parked};
use crate::membership::{Membership, MembershipConfig, MembershipOutput};
use crate::message::Message;
use crate::peers::Peers;
use crate::router::Router;
use crate::stats::Stats;
use databases::Databases;
use departure::Departure;
use directories::Directories;
use join::Joining;
use outages::Outages;
use recovery::{Recovery, Reunion};
use ringdove_commands::op::{Failure, ReplyBytes};
use ringdove_core::ids::{Epoch, Incarnation, NodeId, PartitionId};
use ringdove_core::notifications::Classes;
use ringdove_core::outcome::RequestId;
use ringdove_core::pubsub::{InFlight, Registry};
use ringdove_core::table::{CopyCounts, MapDefinition, Member, MemberStatus, Swap};
use ringdove_core::time::Now;
use ringdove_core::time::cluster::ClusterTime;
use smallvec::SmallVec;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::net::SocketAddr;
use voter::Voting;

pub(crate) const JOIN_REPEAT_US: u64 = 500_000;
const PULL_REPEAT_US: u64 = 100_000;
/// How long after forming a single-node cluster the node still abandons it for any other cluster that it meets.
const PROVISIONAL_US: u64 = 60_000_000;

/// The state of a node, except for its partitions.
pub struct Node {
    /// Node state that the lanes need. Each lane has its own copy.
    pub(crate) view: NodeView,
    /// True if `view` has changed since it was last copied to the lanes.
    pub(crate) has_news: bool,
    pub(crate) peers: Peers,
    /// Counters that belong to no lane.
    pub(crate) stats: Stats,
    pub(crate) router: Router,
    registry: Registry,
    publications: InFlight,
    pub(crate) membership: Membership,
    pub(crate) controller: Controller,
    pub(crate) member: Member,
    pub(crate) leading: bool,
    leader_lost_us: Option<u64>,
    /// Until this time, the node is waiting for a new incarnation that it has initiated. The current table is the basis
    /// of that incarnation, and must not change meanwhile.
    pub(crate) begins_until_us: u64,
    pub(crate) leaving: bool,
    /// `Some` while this node is stopping and expects to return with its data.
    stop: Option<shutdown::Stop>,
    left: bool,
    departure: Departure,
    pub(crate) pending_seals: Vec<PendingSeal>,
    pub(crate) outputs: VecDeque<Output>,
    /// Replies for local clients.
    pub(crate) completions: VecDeque<(RequestId, ReplyBytes)>,
    /// Partitions whose parked operations may run now.
    pub(crate) runnable: BTreeSet<PartitionId>,
    /// Operations to run again: the node that they were sent to has not answered, or is no longer primary.
    pub(crate) to_retry: VecDeque<Parked>,
    /// Reports for the controller.
    pub(crate) reports: Vec<Report>,
    /// Nodes to ask for their partition table.
    pub(crate) pulls: BTreeSet<NodeId>,
    /// The partitions that are not served at this node.
    pub(crate) outages: Outages,
    pub(crate) maintained: BTreeMap<NodeId, SocketAddr>,
    map_wanted: Vec<MapDefinition>,
    /// Replica counts that an operator has requested. Kept until the partition table shows them.
    replicas_wanted: Option<CopyCounts>,
    databases: Databases,
    /// This node's pending request to swap two databases.
    swap_wanted: Option<Swap>,
    /// The number of this node's latest swap request.
    swaps: u64,
    /// The requested classes of keyspace notifications. Kept until the partition table shows them.
    notifications_wanted: Option<Classes>,
    pub(crate) last_join_us: u64,
    last_pull_us: u64,
    pub(crate) last_report_us: u64,
    joining: Joining,
    /// The data directories of this node and others, if they have any.
    pub(crate) directories: Directories,
    /// The journal progress of these directories, which is used to detect stale ones.
    pub(crate) marks: Marks,
    /// `Some` from a start with a data directory until the node has rejoined that directory's cluster.
    recovery: Option<Recovery>,
    /// How many nodes have to answer before the cluster that this node forms begins to serve.
    needed: usize,
    /// Until this time, the node abandons its new single-node cluster if it meets another cluster. Reset to 0 once a
    /// second node has joined.
    alone_until_us: u64,
    /// Whether the current partition table has assigned any partition.
    pub(crate) has_begun: bool,
    /// When this node entered the current incarnation.
    pub(crate) entered_us: u64,
    /// Whether most members answered at the last check; `None` while this node is not a member.
    has_majority: Option<bool>,
    /// When the last log message about another cluster was written.
    stranger_told_us: Option<u64>,
    /// Members whose process has ended, as shown by a different process answering at their address.
    pub(crate) replaced: BTreeSet<NodeId>,
    voting: Voting,
    /// Since when there has been no Raft leader that can commit entries.
    undecided_us: Option<u64>,
    reunion: Reunion,
    /// Since when all members support the next level, if this node is the Raft leader.
    level_ready_us: Option<u64>,
    pub(crate) started_us: u64,
    pub(crate) time: ClusterTime,
    /// The node that was last asked for its time, and when.
    time_asked: NodeId,
    time_asked_us: u64,
    entropy: u64,
}

/// A seal that is reported to the controller once a lease has run out.
pub(crate) struct PendingSeal {
    pub(crate) controller: NodeId,
    pub(crate) deposed: NodeId,
    /// Whether the controller wants reports about eligible replicas.
    pub(crate) recovery: bool,
    pub(crate) partitions: Vec<(PartitionId, Epoch)>,
    pub(crate) ready_us: u64,
}

impl Node {
    /// A node that knows no other node. `member` is its own description; `entropy` determines its random choices.
    pub(crate) fn new(
        member: Member,
        config: EngineConfig,
        membership: MembershipConfig,
        entropy: u64,
    ) -> Node {
        let me = member.node;
        Node {
            view: NodeView::new(me, config),
            has_news: false,
            peers: Peers::new(config.peers),
            stats: Stats::default(),
            router: Router::default(),
            registry: Registry::default(),
            publications: InFlight::default(),
            membership: Membership::new(me, member.quic, membership, entropy ^ 0x5117_AB1E),
            controller: Controller::new(ControllerConfig {
                mutation: config.mutation,
                rebuild_after_ms: config.rebuild_after_us / 1_000,
                ..ControllerConfig::new(me)
            }),
            member,
            leading: false,
            leader_lost_us: None,
            begins_until_us: 0,
            leaving: false,
            stop: None,
            left: false,
            departure: Departure::default(),
            pending_seals: Vec::new(),
            outputs: VecDeque::new(),
            completions: VecDeque::new(),
            runnable: BTreeSet::new(),
            to_retry: VecDeque::new(),
            reports: Vec::new(),
            pulls: BTreeSet::new(),
            outages: Outages::default(),
            maintained: BTreeMap::new(),
            map_wanted: Vec::new(),
            replicas_wanted: None,
            databases: Databases::default(),
            swap_wanted: None,
            swaps: 0,
            notifications_wanted: None,
            last_join_us: 0,
            last_pull_us: 0,
            last_report_us: 0,
            joining: Joining::default(),
            directories: Directories::default(),
            marks: Marks::default(),
            recovery: None,
            needed: 1,
            alone_until_us: 0,
            has_begun: false,
            entered_us: 0,
            has_majority: None,
            stranger_told_us: None,
            replaced: BTreeSet::new(),
            voting: Voting::new(me),
            undecided_us: None,
            reunion: Reunion::default(),
            level_ready_us: None,
            started_us: 0,
            time: ClusterTime::default(),
            time_asked: me,
            time_asked_us: 0,
            entropy: entropy.rotate_left(32) | 1,
        }
    }

    /// The incarnation that is reported to other nodes: 0 while this node would abandon its cluster for theirs.
    pub(crate) fn settled_incarnation(&self) -> Incarnation {
        if self.is_provisional() { Incarnation(0) } else { self.view.table.incarnation }
    }

    /// The next of this node's pseudo-random numbers.
    pub(crate) fn random(&mut self) -> u64 {
        ringdove_core::random::next_random(&mut self.entropy)
    }

    /// Queues a report for the controller.
    pub(crate) fn report(&mut self, report: Report) {
        self.reports.push(report);
    }

    /// Queues a request for the partition table of `node`. `send_pulls` sends it.
    pub(crate) fn pull_table(&mut self, node: NodeId) {
        self.pulls.insert(node);
    }

    /// Hands a reply to a local client.
    pub(crate) fn complete(&mut self, request_id: RequestId, reply: ReplyBytes) {
        self.completions.push_back((request_id, reply));
    }

    /// Hands an error to a local client.
    pub(crate) fn complete_error(&mut self, request_id: RequestId, failure: Failure) {
        self.complete(request_id, failure.into());
    }

    /// Collects the output of a lane, except for replies to local clients.
    pub(crate) fn collect(&mut self, outbox: &mut Outbox) {
        let peers = &mut self.peers;
        let ForNode { mut to_retry, mut runnable, mut reports, mut pulls, events } =
            outbox.collect(|node, to| peers.take_mail(node, to));
        self.to_retry.append(&mut to_retry);
        self.runnable.append(&mut runnable);
        self.reports.append(&mut reports);
        self.pulls.append(&mut pulls);
        if !events.is_empty() {
            self.notify(&events);
        }
    }

    /// Call this when the set of live members has changed.
    pub(crate) fn live_members_changed(&mut self) {
        self.view.live_since_us = self.view.now.mono_us;
        self.look_for_majority();
    }

    /// Recomputes `majority_until_us`, the time until which this node counts as being in contact with a majority of the
    /// live members. There is no limit if the node needs no majority to keep serving.
    pub(crate) fn look_for_majority(&mut self) {
        self.has_news = true;
        let NodeView { me, ref table, ref config, .. } = self.view;
        if !table.goes_by_majority() || !table.members.contains_key(&me) {
            self.view.majority_until_us = u64::MAX;
            return;
        }
        let members = table.members.values().filter(|member| member.status != MemberStatus::Down);
        let mut answered_us: SmallVec<[u64; 16]> = members
            .filter(|member| member.node != me)
            .map(|member| self.peers.answered_us(member.node))
            .collect();
        // The number of other members that form a majority together with this node.
        let needed = answered_us.len().div_ceil(2);
        self.view.majority_until_us = match needed.checked_sub(1) {
            None => u64::MAX,
            Some(index) => {
                let (_, &mut weakest_us, _) = answered_us.select_nth_unstable_by(index, |a, b| b.cmp(a));
                weakest_us + config.peers.lease_us
            }
        };
    }

    /// Acts on changes that gossip has reported.
    pub(crate) fn drain_membership(&mut self) {
        let now = self.view.now;
        while let Some(output) = self.membership.poll() {
            match output {
                MembershipOutput::Send { to, addr, bytes } => {
                    self.outputs.push_back(Output::Datagram(to, addr, bytes))
                }
                MembershipOutput::Up(node, addr) => {
                    tracing::debug!(%node, %addr, "gossip: node is up");
                    self.controller.member_heard(now, node, true);
                    if let std::collections::btree_map::Entry::Vacant(entry) = self.maintained.entry(node) {
                        entry.insert(addr);
                        self.outputs.push_back(Output::Maintain(node, addr));
                    }
                }
                MembershipOutput::Suspect(node) => tracing::debug!(%node, "gossip: node is suspect"),
                MembershipOutput::Down(node) => {
                    tracing::info!(%node, name = self.view.table.name_of(node), "gossip: node is down");
                    self.controller.member_heard(now, node, false);
                    if !self.view.table.members.contains_key(&node) && self.maintained.remove(&node).is_some()
                    {
                        self.outputs.push_back(Output::Forget(node));
                    }
                }
            }
        }
    }

    /// Sends the queued requests for partition tables, at most once per `PULL_REPEAT_US`.
    pub(crate) fn send_pulls(&mut self) {
        if self.pulls.is_empty() || self.view.now.mono_us < self.last_pull_us + PULL_REPEAT_US {
            return;
        }
        self.last_pull_us = self.view.now.mono_us;
        for node in std::mem::take(&mut self.pulls) {
            let (incarnation, version) = match self.view.table.incarnation {
                Incarnation(0) => self.has_seen(node),
                incarnation => (incarnation, self.view.table.version),
            };
            if self.is_provisional() {
                self.ask_time(node);
            }
            self.peers.send_control(node, &Message::TablePull { incarnation, version });
        }
    }

    /// Whether this is a single-node cluster in which only the partitions need timers.
    pub(crate) fn is_alone_and_idle(&self) -> bool {
        self.view.table.members.len() == 1
            && self.view.table.maps.is_empty()
            && self.maintained.is_empty()
            && self.router.is_empty()
            && !self.leaving
    }

    /// The link to a peer was lost.
    pub(crate) fn link_down(&mut self, now: Now, peer: NodeId) {
        self.peers.link_down(peer);
        self.time.forget(peer);
        self.controller.link(now, peer, false);
    }

    /// Whether there is output for the driver, or queued work.
    pub(crate) fn wants_flush(&self) -> bool {
        !self.completions.is_empty()
            || !self.outputs.is_empty()
            || !self.runnable.is_empty()
            || !self.to_retry.is_empty()
            || !self.reports.is_empty()
            || !self.pulls.is_empty()
            || self.peers.wants_flush()
    }

    /// Returns the next output for the driver to carry out.
    pub(crate) fn poll(&mut self) -> Option<Output> {
        if let Some((request_id, reply)) = self.completions.pop_front() {
            return Some(Output::Complete(request_id, reply));
        }
        if let Some((node, class, frame)) = self.peers.poll() {
            return Some(Output::Send(node, class, frame));
        }
        self.outputs.pop_front()
    }
}
