//! The node: membership, the partition table, the controller, links, leases, routes and publish/subscribe.
//!
//! The partitions are not part of the node. They are held in groups called [lanes](crate::lane). The node exchanges
//! values with the lanes through the [`Engine`](crate::interface::Engine).
//!
//! A [`Node`] consists of parts. Each part owns its state, and its methods receive the `Context` and the other parts that
//! they need as arguments, so a signature shows what a method can read and change. The methods of `Node` itself coordinate
//! steps that involve many parts, such as installing a partition table (`node/tables.rs`).
//!
//! | purpose | parts |
//! |---|---|
//! | used by most other parts | `Context`, with `SharedView`, [`Peers`], `Process`, `WorkQueues` and [`Stats`] |
//! | contact with other nodes | `Contact`, `Detector`, [`Membership`], `Addresses`, `ClockSync` |
//! | requests of clients | `Operations`, `Reading`, `Clients`, `Surveys`, `PubSub`, `CatalogClient` |
//! | Raft and the partition table | `Voting`, `Quorum`, [`Controller`], `ControllerRequests` |
//! | entering a cluster | `Joining`, `Directories`, `Recovery`, `Takeover` |
//! | leaving a cluster | `Departure`, `Shutdown`, `Rivals` |
//! | the memory of the members | `CapacityChecks`, `Shortages` |

mod abandoned;
mod addresses;
pub mod bootstrap;
mod catalog;
mod claims;
mod clients;
mod clocks;
mod contact;
mod context;
mod cross_slot;
mod cuts;
mod departure;
mod detector;
pub mod directories;
mod doors;
mod doubts;
mod events;
mod forget;
mod forwarding;
mod join;
mod link_health;
mod loss;
mod messages;
mod notifications;
mod older;
mod operations;
mod output;
mod process;
mod progress;
mod pubsub;
mod queues;
mod quorum;
mod reading;
pub mod recovery;
mod reports;
mod resizing;
mod rivals;
mod routing;
mod settings;
mod shortages;
mod shutdown;
mod strain;
mod succession;
mod surveys;
mod tables;
mod takeover;
mod timers;
mod upgrade;
mod view;
mod voter;

pub use crate::context::UpgradeStep;
pub(crate) use catalog::{latest_version, other_users, refuse};
use contact::Contact;
pub use departure::UnreplicatedData;
pub(crate) use departure::unreplicated;
pub(crate) use detector::detect_failures;
pub use doors::Doors;
pub use join::{DialResult, Seeds};
pub use link_health::FaultyLink;
pub(crate) use link_health::update_link_health;
pub(crate) use older::{OlderPeer, exit_for_older_peer};
pub use output::Output;
pub(crate) use progress::Marks;
pub(crate) use quorum::is_cut_off_from_voters;
pub(crate) use routing::{MISDIRECTED, NO_LINK};
pub use settings::SwapError;
pub use succession::Remedy;
use surveys::Surveys;
pub(crate) use surveys::{Answer, Purpose, Then};
pub use surveys::{Durability, Finding, Inquiry, InquiryId};
pub use upgrade::LevelObstacle;
pub(crate) use upgrade::send_build;
pub(crate) use view::SharedView;

use crate::config::EngineConfig;
use crate::context::{Deadline, Outbox};
use crate::controller::{Controller, ControllerConfig};
use crate::membership::{Membership, MembershipConfig, MembershipOutput};
use crate::message::Message;
use crate::peers::Peers;
use crate::stats::Stats;
use addresses::Addresses;
use catalog::CatalogClient;
use clients::Clients;
use clocks::ClockSync;
pub(crate) use context::Context;
use cross_slot::CrossSlotScripts;
use departure::Departure;
use detector::Detector;
use directories::Directories;
use join::Joining;
use operations::Operations;
use process::Process;
use pubsub::PubSub;
use queues::WorkQueues;
use quorum::Quorum;
use recovery::Recovery;
use ringdove_core::ids::{Incarnation, NodeId};
use ringdove_core::mutants::Mutant;
use ringdove_core::table::Member;

use resizing::CapacityChecks;
use rivals::Rivals;
use settings::ControllerRequests;
use shortages::Shortages;
use shutdown::Shutdown;
use takeover::Takeover;
use voter::Voting;

/// The state of a node, except for its partitions.
pub struct Node {
    pub(crate) cx: Context,
    /// The operations that are parked, or in flight to other nodes.
    pub(crate) ops: Operations,
    /// Which peers this node needs.
    pub(crate) contact: Contact,
    /// Finds the members that have stopped answering.
    pub(crate) detector: Detector,
    /// The links of the cluster that are broken or lose packets.
    pub(crate) link_health: link_health::LinkHealth,
    /// Gossip, which discovers nodes, and detects the failures that no traffic reveals.
    pub(crate) membership: Membership,
    /// The links that the driver keeps, and the members whose address another process has taken.
    pub(crate) addresses: Addresses,
    /// The cluster's time.
    pub(crate) clock: ClockSync,
    /// The questions and publications that wait for the answers of other nodes.
    pub(crate) surveys: Surveys,
    /// The cuts that observers have asked for.
    pub(crate) cuts: cuts::Cuts,
    /// The demand for reads at followers.
    pub(crate) reading: reading::Reading,
    /// Subscriptions.
    pub(crate) pubsub: PubSub,
    /// The cached scripts, and the SCRIPT and FUNCTION commands in progress.
    pub(crate) catalog: CatalogClient,
    /// Client-side caching and MONITOR.
    pub(crate) clients: Clients,
    /// The scripts that have failed with `CROSSSLOT`.
    pub(crate) cross_slot_scripts: CrossSlotScripts,
    /// This node's voter id and role in Raft.
    pub(crate) voting: Voting,
    /// Whether the cluster has a working leader and a majority.
    pub(crate) quorum: Quorum,
    /// Decides on changes to the partition table while this node is the Raft leader.
    pub(crate) controller: Controller,
    /// Changes of settings that this node has requested and that are not committed yet.
    pub(crate) requests: ControllerRequests,
    /// Since when all members have supported the next level, if this node is the Raft leader.
    level_ready_us: Option<u64>,
    /// The peer of an older cluster because of which this node may have to exit.
    pub(crate) older_peer: OlderPeer,
    /// Finds or forms a cluster.
    pub(crate) joining: Joining,
    /// The data directories of this node and its peers.
    pub(crate) directories: Directories,
    /// Returns to the cluster after a restart with a data directory.
    pub(crate) recovery: Recovery,
    /// Continues the cluster with a new Raft log after the quorum is lost.
    pub(crate) takeover: Takeover,
    /// Leaves the cluster permanently.
    pub(crate) departure: Departure,
    /// Asks the leader whether a change fits.
    pub(crate) capacity_checks: CapacityChecks,
    /// The members that lack memory.
    pub(crate) shortages: Shortages,
    /// Stops a node that will return with its data.
    pub(crate) shutdown: Shutdown,
    /// Detects a second cluster, to which an empty cluster gives way.
    pub(crate) rivals: Rivals,
}

impl Node {
    /// Creates a node that knows no other node. `member` describes the new node, and `entropy` seeds its random
    /// choices.
    pub(crate) fn new(
        member: Member,
        config: EngineConfig,
        membership: MembershipConfig,
        entropy: u64,
    ) -> Node {
        let me = member.node;
        let membership = MembershipConfig { extra_suspect_us: config.peers.timeout.extra_us(), ..membership };
        Node {
            membership: Membership::new(me, member.quic, membership, entropy ^ 0x5117_AB1E),
            cx: Context {
                view: SharedView::new(me, config),
                peers: Peers::new(config.peers),
                process: Process::new(member, entropy),
                queues: WorkQueues::default(),
                stats: Stats::default(),
                waits: Default::default(),
                execution_times: Default::default(),
            },
            ops: Operations::default(),
            contact: Contact::default(),
            detector: Detector::default(),
            link_health: link_health::LinkHealth::default(),
            addresses: Addresses::default(),
            clock: ClockSync::new(me),
            surveys: Surveys::default(),
            cuts: cuts::Cuts::default(),
            reading: reading::Reading::default(),
            pubsub: PubSub::default(),
            catalog: CatalogClient::default(),
            clients: Clients::default(),
            cross_slot_scripts: CrossSlotScripts::default(),
            voting: Voting::new(me),
            quorum: Quorum::default(),
            controller: Controller::new(ControllerConfig {
                mutation: config.mutation,
                timeout: config.peers.timeout,
                rebuild_after_ms: config.rebuild_after_us / 1_000,
                awaits_syncs: config.syncs_only_copies && !config.mutation.is(Mutant::DropFollowerUnsynced),
                ..ControllerConfig::new(me)
            }),
            requests: ControllerRequests::default(),
            level_ready_us: None,
            older_peer: OlderPeer::default(),
            joining: Joining::new(),
            directories: Directories::default(),
            recovery: Recovery::default(),
            takeover: Takeover::default(),
            departure: Departure::default(),
            capacity_checks: CapacityChecks::default(),
            shortages: Shortages::default(),
            shutdown: Shutdown::default(),
            rivals: Rivals::default(),
        }
    }

    /// Collects the output of a lane.
    pub(crate) fn collect(&mut self, outbox: &mut Outbox) {
        self.cx.queues.take_completions(outbox);
        if !outbox.activities.is_empty() {
            self.clients.report_activity(&mut self.cx, &std::mem::take(&mut outbox.activities));
        }
        let peers = &mut self.cx.peers;
        peers.take_receipts(&mut outbox.receipts);
        let mut work = outbox.collect(|node, to| peers.take_output(node, to));
        self.ops.waiting.recall_earlier(work.to_retry.drain(..));
        self.ops.waiting.add_steps(&mut work.steps);
        self.cx.queues.append(&mut work);
        for (request_id, age_us) in work.doubts {
            self.ops.doubts.report(&mut self.cx, request_id, age_us);
        }
        if let Some(failed) = work.cross_slot_script {
            self.cross_slot_scripts.note_failure(&mut self.cx, *failed);
        }
        if let Some(misfit) = work.copying_script {
            self.cross_slot_scripts.note_copy(&mut self.cx, &misfit);
        }
        if !work.events.is_empty() {
            self.notify(&work.events);
        }
    }

    /// Acts on changes that gossip has reported, and returns whether there were any.
    pub(crate) fn drain_membership(&mut self) -> bool {
        let (now, mut has_changed) = (self.cx.view.now, false);
        while let Some(output) = self.membership.poll() {
            has_changed |= !matches!(output, MembershipOutput::Send { .. });
            match output {
                MembershipOutput::Send { to, addr, bytes } => {
                    self.cx.queues.emit(Output::Datagram(to, addr, bytes))
                }
                MembershipOutput::Up(node, addr) => {
                    tracing::debug!(%node, %addr, "gossip: node is up");
                    self.controller.set_gossip_status(now, node, true);
                    self.addresses.maintain_if_unknown(&mut self.cx.queues, node, addr);
                }
                MembershipOutput::Suspect(node) => tracing::debug!(%node, "gossip: node is suspect"),
                MembershipOutput::Down(node) => {
                    tracing::info!(%node, name = self.cx.view.table.name_of(node), "gossip: node is down");
                    self.controller.set_gossip_status(now, node, false);
                    if !self.cx.view.table.members.contains_key(&node) {
                        self.addresses.forget(&mut self.cx.queues, node);
                    }
                }
            }
        }
        has_changed
    }

    /// Sends the queued requests for partition tables, if they are due.
    pub(crate) fn send_pulls(&mut self) {
        let Some(nodes) = self.cx.queues.take_due_pulls(self.cx.view.now.mono_us, self.contact.slowdown())
        else {
            return;
        };
        let mut nodes: Vec<NodeId> = nodes.into_iter().collect();
        if self.contact.is_crowd() {
            nodes = self.cx.process.choose_among(nodes, 1);
        }
        for node in nodes {
            let (incarnation, version) = match self.cx.view.table.incarnation {
                Incarnation(0) => self.joining.known_table_of(&self.cx.peers, node),
                incarnation => (incarnation, self.cx.view.table.version),
            };
            if self.joining.is_provisional(&self.cx.view) {
                self.clock.request_time(&mut self.cx, node);
            }
            self.cx.peers.send_control(node, &Message::TablePull { incarnation, version });
        }
    }

    /// The earliest deadline of the parts at which operations or commands wait.
    #[inline]
    pub(crate) fn deadline_of_requests(&self) -> Deadline {
        let commands: Deadline =
            self.catalog.deadline().min(self.clients.deadline()).min(self.surveys.deadline());
        commands.min(self.cuts.deadline()).min(self.ops.deadline()).min(self.pubsub.sharing.deadline())
    }

    /// The deadlines of the parts. The pattern names every field, so that a new part cannot be forgotten.
    pub(crate) fn deadlines(&self) -> impl Iterator<Item = Deadline> {
        let Node {
            cx,
            contact,
            detector,
            link_health: _,
            membership,
            addresses,
            voting,
            controller,
            departure,
            capacity_checks,
            shutdown,
            // `deadline_of_requests` covers these parts.
            ops: _,
            catalog: _,
            clients: _,
            surveys: _,
            cuts: _,
            pubsub: _,
            // While the node is in touch with its cluster, the ticks for heartbeats are enough for these parts.
            clock: _,
            reading: _,
            cross_slot_scripts: _,
            quorum: _,
            requests: _,
            level_ready_us: _,
            older_peer: _,
            joining: _,
            directories: _,
            recovery: _,
            takeover: _,
            rivals: _,
            shortages: _,
        } = self;
        let (table, heartbeat_us) =
            (&cx.view.table, cx.view.now.mono_us + cx.view.config.peers.timeout.heartbeat_us());
        let is_alone: bool = table.members.len() == 1 && addresses.maintains_none();
        let requests: Deadline = self.deadline_of_requests();
        let is_in_touch = || {
            table.is_live(cx.view.me)
                && table.has_begun()
                && self.hears_working_leader()
                && contact.reaches_all(cx)
                && (contact.is_attested(cx) || voting.is_leader() || !contact.is_large())
                && membership.suspects().next().is_none()
        };
        let has_decision: bool = controller.next_wake().is_some_and(|wake_us| wake_us < heartbeat_us);
        let cluster = Deadline::Soon.when(
            requests <= Deadline::Soon
                || has_decision
                || !table.maps.is_empty()
                || !(is_alone || is_in_touch()),
        );
        let cluster: Deadline = cluster.min(detector.deadline());
        [requests, departure.deadline(), capacity_checks.deadline(), shutdown.deadline(), cluster].into_iter()
    }

    /// Whether there is output for the driver, or queued work.
    pub(crate) fn wants_flush(&self) -> bool {
        !self.cx.queues.is_empty()
            || self.ops.waiting.has_work()
            || self.cx.peers.wants_flush()
            || self.pubsub.registry.has_changes()
    }
}
