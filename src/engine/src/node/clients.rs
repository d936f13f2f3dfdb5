//! The services for Redis clients that span the cluster: client-side caching and MONITOR.
//!
//! A node with tracking or monitoring clients subscribes to the *feed* of every other node. A feed is a numbered sequence
//! of messages with the keys that the node's primaries write, and the commands that its clients send. Only the client's
//! node knows which keys a client has read, so a failover loses no tracking state.
//!
//! **Invariant:** a key stays registered only while its partition is *covered*. A partition is covered while its epoch
//! is unchanged, this node is in contact with most members and with the voters, and the primary is this node or has a feed
//! that arrives without gaps. Every write to a covered partition reaches this node. When a partition stops being covered,
//! its keys are invalidated, and a read from an uncovered partition is invalidated directly after its reply.
//!
//! A primary reports a write once the write can be read (`partition/primary/announcements.rs`). The report precedes the
//! write's reply on the same link.
//!
//! A distributed transaction is applied after its reply. Its own client therefore takes its invalidations from that reply,
//! and is left out when the primaries report the writes.
//!
//! The keys that a script reads are only known at its primary, which reports them before the script's reply. If that
//! report is missing, the client's whole cache is invalidated after the reply.
//!
//! - `feeds.rs` sends this node's feed, and `subscriptions.rs` receives the feeds of other nodes.
//! - `tracking.rs` decides which clients to invalidate. It uses `key_table.rs` and `reads.rs`.
//! - `inboxes.rs` holds the messages until their connections take them.

mod feeds;
mod inboxes;
mod key_table;
mod reads;
mod subscriptions;
mod tracking;

use super::queues::WorkQueues;
use super::quorum::{learns_of_changes, may_be_left_behind};
use super::{Node, Output, Then};
use crate::context::Activity;
use crate::message::{FeedHeader, Interest, Message};
use crate::waiting::ReplyTo;
use feeds::{Feeds, Item};
use inboxes::Inboxes;
use ringdove_core::clients::{ConnectionId, Pushes, TrackingCounts};
use ringdove_core::ids::{Level, NodeId, PartitionId};
use ringdove_core::mutants::Mutant;
use ringdove_session::OpId;
use std::collections::BTreeSet;
use std::sync::Arc;
use subscriptions::Subscriptions;
use tracking::{Recipient, Tracking};

/// A node's state for these services.
#[derive(Default)]
pub(crate) struct Clients {
    feeds: Feeds,
    subscriptions: Subscriptions,
    tracking: Tracking,
    /// The local connections that have sent MONITOR.
    monitors: BTreeSet<ConnectionId>,
    /// The local connections with a command that CLIENT PAUSE holds back.
    paused: BTreeSet<ConnectionId>,
    inboxes: Inboxes,
}

impl Clients {
    /// Whether there is nothing to do at a tick.
    pub(crate) fn is_idle(&self) -> bool {
        self.feeds.is_empty() && self.subscriptions.is_idle() && self.paused.is_empty()
    }

    /// What the clients of this node need from all nodes.
    /// `starting` is the interest of the clients that are about to begin.
    fn local_interest(&self, starting: Interest) -> Interest {
        Interest {
            writes: starting.writes || self.tracking.is_used(),
            commands: starting.commands || !self.monitors.is_empty(),
        }
    }

    pub(crate) fn tracking_counts(&self) -> TrackingCounts {
        self.tracking.counts()
    }

    /// Wakes a connection when the current pause ends or changes.
    pub(crate) fn await_end_of_pause(&mut self, connection: ConnectionId) {
        self.paused.insert(connection);
    }

    /// Registers a key of the tracking client's command with this `number`, before that command is submitted.
    pub(crate) fn track(
        &mut self,
        connection: ConnectionId,
        number: u64,
        partition: PartitionId,
        key: &[u8],
    ) {
        self.tracking.track(connection, number, partition, key);
    }

    /// Accepts reports of the keys that the scripts of the tracking client's command with this `number` read.
    pub(crate) fn track_scripts(&mut self, connection: ConnectionId, number: u64) {
        self.tracking.track_scripts(connection, number);
    }

    /// Notes that the scripts of a command read keys that will remain unknown.
    pub(crate) fn miss_reads(&mut self, connection: ConnectionId, number: u64) {
        if let Some(script) = self.tracking.scripts_mut((connection, number)) {
            script.is_incomplete = true;
        }
    }

    /// Notes that an operation with scripts is forwarded, so that the report of their keys may get lost.
    pub(crate) fn await_reads(&mut self, reply_to: ReplyTo) {
        if let Some(script) = local_command(reply_to).and_then(|command| self.tracking.scripts_mut(command)) {
            script.is_awaited = true;
        }
    }

    fn show_command(&mut self, queues: &mut WorkQueues, line: &[u8]) {
        if !self.monitors.is_empty() {
            let line: Arc<[u8]> = line.into();
            self.monitors.iter().for_each(|&monitor| self.inboxes.add_command(queues, monitor, line.clone()));
        }
    }
}

impl Node {
    /// Passes the writes and commands of this node to its own clients, and to the nodes that subscribe to its feed.
    pub(crate) fn report_activity(&mut self, activities: &[Activity]) {
        let Node { view, clients, queues, .. } = self;
        for activity in activities {
            match activity {
                Activity::Written { partition, key, by } => {
                    let writer = local_connection(*by);
                    clients.tracking.invalidate(*partition, key, writer);
                }
                Activity::Committed { partition, key, writer } => {
                    let exempt = (writer.node == view.me).then_some(writer.connection);
                    clients.tracking.invalidate_except(*partition, key, exempt);
                }
                Activity::Read { partition, epoch, keys, by } => match (local_command(*by), keys) {
                    (Some(command), Some(keys)) => {
                        let keys = keys.iter().map(|key| &**key);
                        clients.tracking.track_reported(command, *partition, *epoch, keys);
                    }
                    (Some((connection, number)), None) => clients.miss_reads(connection, number),
                    (None, _) => {}
                },
                Activity::Cleared => clients.tracking.invalidate_all(),
                Activity::Command(line) => clients.show_command(queues, line),
            }
        }
        clients.feeds.send_activities(&self.view, &mut self.peers, activities);
        self.deliver_invalidations();
    }

    /// Moves the invalidations that `Tracking` has decided on to their connections, which may be at other nodes.
    pub(crate) fn deliver_invalidations(&mut self) {
        let Node { view, peers, clients, queues, .. } = self;
        for (recipient, key) in clients.tracking.take_invalidations() {
            match recipient.node {
                Some(node) => {
                    clients.feeds.send_redirected(view, peers, node, recipient.connection, key.as_deref())
                }
                None => clients.inboxes.add_invalidation(queues, recipient.connection, key),
            }
        }
    }

    /// Takes the messages for a connection that has output the replies to all its commands before `replied_before`.
    pub(crate) fn take_pushes(&mut self, connection: ConnectionId, replied_before: u64) -> Pushes {
        let is_early = self.view.config.mutation.is(Mutant::InvalidateBeforeReply);
        self.clients.tracking.end_reads(connection, if is_early { u64::MAX } else { replied_before });
        self.deliver_invalidations();
        self.clients.inboxes.take(connection)
    }

    /// See [`ClientRequest::Wrote`](ringdove_session::ClientRequest::Wrote).
    pub(crate) fn invalidate_own(&mut self, connection: ConnectionId, key: Option<(PartitionId, &[u8])>) {
        self.clients.tracking.invalidate_own(connection, key);
        self.deliver_invalidations();
    }

    /// Starts tracking or MONITOR once all nodes have answered. `found_at` has the connection to redirect to.
    pub(super) fn start_pushes(&mut self, connection: ConnectionId, then: Then, found_at: Option<NodeId>) {
        match then {
            Then::Track(options) if options.redirect.is_none() || found_at.is_some() => {
                let node = found_at.filter(|&node| node != self.view.me && options.redirect.is_some());
                let recipient = Recipient { node, connection: options.redirect.unwrap_or(connection) };
                self.clients.tracking.start(connection, options, recipient);
                self.update_coverage();
            }
            Then::Monitor => drop(self.clients.monitors.insert(connection)),
            Then::Track(_) | Then::Reply => {}
        }
    }

    /// Notes that a client of `node` redirects its invalidations to the local connection `target`.
    pub(super) fn expect_redirects(&mut self, target: ConnectionId, node: NodeId) {
        self.clients.tracking.add_target(target, node, self.view.now.mono_us);
        self.update_interest();
    }

    /// Ends CLIENT TRACKING.
    pub(crate) fn stop_tracking(&mut self, connection: ConnectionId) {
        self.clients.tracking.stop(connection);
    }

    /// Ends MONITOR.
    pub(crate) fn stop_monitoring(&mut self, connection: ConnectionId) {
        self.clients.monitors.remove(&connection);
    }

    /// Forgets a connection that has been closed.
    pub(crate) fn close_connection(&mut self, connection: ConnectionId) {
        self.stop_tracking(connection);
        self.stop_monitoring(connection);
        let Node { peers, clients, surveys, .. } = self;
        clients.paused.remove(&connection);
        surveys.forget(connection);
        clients.inboxes.take(connection);
        for node in clients.tracking.remove_target(connection) {
            peers.send(node, &Message::RedirectBroken(connection));
        }
        self.break_redirects(|_, target| target == connection);
    }

    /// Tells the tracking clients whose invalidations go to a connection for which `is_gone` returns true. Its first
    /// argument is the connection's node, or `None` for this node.
    pub(crate) fn break_redirects(&mut self, is_gone: impl Fn(Option<NodeId>, ConnectionId) -> bool) {
        for connection in self.clients.tracking.break_redirects(is_gone) {
            self.clients.inboxes.add_broken_redirect(&mut self.queues, connection);
        }
    }

    /// Handles a node's request to start or renew its subscription to this node's feed.
    pub(crate) fn handle_subscribe(&mut self, from: NodeId, interest: Interest, for_broadcast: bool) {
        self.clients.feeds.subscribe(&self.view, &mut self.peers, from, interest, for_broadcast);
        self.update_interest();
    }

    /// Handles a message of another node's feed.
    pub(crate) fn handle_feed(&mut self, from: NodeId, header: FeedHeader, mut items: &[u8]) {
        let Node { view, clients, router, queues, stats, .. } = self;
        let arrival = clients.subscriptions.arrived(view, from, header);
        if arrival.has_missed_writes {
            clients.tracking.uncover(&view.table, from);
        }
        if arrival.has_missed_redirected {
            clients.tracking.invalidate_targets(|node| node == from);
        }
        while !items.is_empty() {
            let Ok((item, rest)) = postcard::take_from_bytes::<Item<'_>>(items) else {
                stats.refused.malformed += 1;
                clients.tracking.invalidate_all();
                break;
            };
            items = rest;
            match item {
                Item::Written { partition, key, forward_id } => {
                    let operation = forward_id.and_then(|id| router.awaited(from, id));
                    let writer = operation.and_then(|forwarded| local_connection(forwarded.reply_to));
                    clients.tracking.invalidate(partition, key, writer);
                }
                Item::Read { partition, epoch, keys, forward_id } => {
                    let operation = router.awaited(from, forward_id);
                    if let Some(command) = operation.and_then(|forwarded| local_command(forwarded.reply_to)) {
                        clients.tracking.track_reported(command, partition, epoch, keys);
                        // A local report cannot end the wait, because it may belong to a run before a redirection.
                        if let Some(script) = clients.tracking.scripts_mut(command) {
                            script.is_awaited = false;
                        }
                    }
                }
                Item::Committed { partition, key, writer } => {
                    clients.tracking.invalidate_except(partition, key, Some(writer))
                }
                Item::Cleared => clients.tracking.invalidate_all(),
                Item::Command(line) => clients.show_command(queues, line),
                Item::Redirected(target, key) => clients.tracking.pass_to_target(target, key),
            }
        }
        if arrival.changes_coverage {
            self.update_coverage();
        }
        self.deliver_invalidations();
    }

    /// Subscribes to the feeds that this node's clients need, and tells the lanes what to report.
    pub(super) fn update_interest(&mut self) {
        let local = self.clients.local_interest(self.surveys.interest());
        let may_report_early: bool = self.view.table.level < Level::COMMITTED_FEEDS;
        let has_broadcast: bool =
            may_report_early && (self.clients.tracking.has_broadcast() || self.surveys.starts_broadcast());
        self.clients.subscriptions.renew(&self.view, &mut self.peers, local, has_broadcast);
        let needed = (
            local.and(self.clients.feeds.interest()),
            has_broadcast || (may_report_early && self.clients.feeds.has_broadcast()),
        );
        if (self.view.reported, self.view.has_broadcast_clients) != needed {
            let view = self.view.edit();
            (view.reported, view.has_broadcast_clients) = needed;
        }
    }

    /// Empties the caches after SWAPDB, before the command's reply.
    pub(crate) fn announce_swap(&mut self) {
        self.update_coverage();
        self.deliver_invalidations();
    }

    fn update_coverage(&mut self) {
        let view = &self.view;
        let learns_of_failovers: bool =
            learns_of_changes(view, &self.peers) && !may_be_left_behind(view, &self.peers);
        let Clients { tracking, subscriptions, .. } = &mut self.clients;
        tracking.update_coverage(view, |node| {
            learns_of_failovers && (node == view.me || subscriptions.hears(view, node))
        });
    }

    /// Renews subscriptions, notices silent feeds and new epochs, and ends overdue pauses.
    pub(crate) fn tick_clients(&mut self) {
        if self.clients.is_idle() {
            return;
        }
        self.clients.feeds.tick(&self.view, &mut self.peers);
        self.update_interest();
        self.update_coverage();
        let Node { view, clients, queues, .. } = self;
        clients.tracking.tick_targets(view, |node| clients.subscriptions.hears(view, node));
        if view.pause.mode_at(view.now.wall_ms).is_none() {
            std::mem::take(&mut clients.paused).into_iter().for_each(|id| queues.emit(Output::Wake(id)));
        }
        let table = self.view.table.clone();
        self.break_redirects(|node, _| node.is_some_and(|node| !table.is_live(node)));
        self.deliver_invalidations();
    }
}

/// The local connection that receives a reply, and the number of its command.
fn local_command(reply_to: ReplyTo) -> Option<(ConnectionId, u64)> {
    match reply_to {
        ReplyTo::Local(request_id) => {
            Some((ConnectionId(request_id.sink), OpId(request_id.number).command_number()))
        }
        ReplyTo::Node(..) | ReplyTo::Nobody => None,
    }
}

fn local_connection(reply_to: ReplyTo) -> Option<ConnectionId> {
    local_command(reply_to).map(|(connection, _)| connection)
}
