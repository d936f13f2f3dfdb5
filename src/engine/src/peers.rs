//! This node's state for each peer: the link, the batches in flight, and the read leases.
//!
//! | stream | carries | leaves |
//! |---|---|---|
//! | control | heartbeats, acknowledgements of heartbeats, records and chunks, tables, orders and reports | with the next flush |
//! | hot | *urgent* messages, such as forwarded operations and their replies | with the next flush |
//! | records | batches of records | as `batches.rs` decides |
//! | bulk | snapshots | as the lanes' `SnapshotPace` decides |
//!
//! **Invariant:** leases and the majority depend on no queue of data, and every stream with data makes progress. An answered
//! heartbeat therefore says nothing about the other streams. A *probe*, which is a batch without records, shows how far
//! the hot stream or the stream of records has been delivered. A probe is acknowledged on the hot stream.
//!
//! Urgent messages are never resent, so the bytes in flight must not exceed what a link can buffer. See
//! [`Peer::has_capacity`].

mod answers;
mod arrivals;
mod backlog;
mod batches;
pub mod builds;
pub mod connections;
mod grants;
mod heartbeats;
mod leases;
mod losses;
mod outgoing;
mod receipts;
mod switches;
mod tables;
#[cfg(test)]
mod tests;
mod views;

pub use answers::Answers;
pub use batches::Mark;
pub use grants::Grant;
pub(crate) use grants::Lag;
pub use heartbeats::Attested;
pub use leases::Received;
pub use losses::{LinkSample, Losses};
pub use outgoing::ToPeer;
pub use receipts::{Receipt, Ticket};
pub use views::{PeerView, PeerViews, Returns};

use crate::config::PeerConfig;
use crate::message::{self, Ack, Batch, DatabaseLoad, ForwardOutcome, Load, Message, forward_reply};
use crate::peers::arrivals::Arrivals;
use crate::peers::backlog::Backlog;
use crate::peers::batches::Batches;
use crate::peers::builds::Builds;
use crate::peers::heartbeats::{Heartbeats, News};
use bytes::Bytes;
use ringdove_core::database::DATABASES;
use ringdove_core::failure_timeout::FailureTimeout;
use ringdove_core::frame::{Class, empty};
use ringdove_core::ids::{Epoch, Incarnation, Level, NodeId, PartitionId, TableVersion};
use ringdove_core::small_map::SmallMap;
use smallvec::SmallVec;
use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;

/// One other node.
#[derive(Debug, Default)]
pub struct Peer {
    /// Whether the link to the peer is up.
    pub linked: bool,
    /// When the peer said that its process ends, if the peer has no data directory with which it could return.
    pub quit_us: Option<u64>,
    /// Whether the peer can come back with its replicas after its process ends.
    pub returns: Returns,
    /// The newest table version that the peer is known to have.
    pub table_version: TableVersion,
    /// The version of the peer's table, while the peer is in another incarnation than this node.
    pub foreign_version: Option<TableVersion>,
    /// The load that the peer last reported.
    pub load: Load,
    has_reported: bool,
    /// The latest [`Message::Ceiling`] of the peer.
    pub ceiling: Option<u64>,
    /// The databases of which the peer is a primary, according to its last report.
    pub databases: Vec<DatabaseLoad>,
    /// When the link came up.
    pub linked_us: u64,
    /// When anything was last received from the peer.
    pub heard_us: u64,
    /// The address at which other nodes reach the peer.
    pub quic: Option<SocketAddr>,
    /// The latest time at which the peer's process can have started, according to the uptime in its heartbeats.
    pub began_by_us: Option<u64>,
    /// Whether the peer reports that it is the Raft leader and has a quorum.
    pub leads: bool,
    /// Whether the peer's latest heartbeat came with [`Message::VotersChanging`].
    pub is_changing_voters: bool,
    /// The incarnation (cluster identity and generation) in the peer's latest frame on this link. It is 0 if the peer
    /// belongs to no cluster.
    pub stated: Option<Incarnation>,
    /// Since when the peer's frames have named a different cluster than the local node's, or no cluster.
    pub foreign_since_us: Option<u64>,
    /// Smoothed time between a batch and its ack, in microseconds; 0 is unknown.
    pub rtt_us: u64,
    /// Whether the peer answers.
    pub answers: Answers,
    /// How many packets the link loses.
    pub losses: Losses,
    urgent: Vec<u8>,
    /// Bytes of urgent messages (answers and forwarded operations) that were sent and may not have arrived yet.
    backlog: Backlog,
    /// True if keyspace notifications for the peer were dropped because too many bytes were in flight.
    misses_events: bool,
    /// Bytes of replies to the peer that are waiting for a commit or a lease.
    held_back: usize,
    control: Vec<u8>,
    batches: Batches,
    /// The peer's batches that are not acknowledged yet, in the order of their arrival.
    unapplied: VecDeque<receipts::Unapplied>,
    /// When the peer last reported that it is in the middle of receiving records.
    receiving_records_us: u64,
    /// The same for snapshots and deltas.
    receiving_bulk_us: u64,
    next_number: u64,
    heartbeats: Heartbeats,
    /// Whether the next flush visits this peer.
    is_pending: bool,
    /// The send time of the latest heartbeat or batch that the peer has acknowledged.
    answered_us: u64,
    /// When the local node last evicted entries because the peer's memory was nearly full.
    evicted_for_us: u64,

    /// When the peer may next be sent a partition table.
    tables: tables::TablePacing,
    /// The peer's failure timeout, which sets the lengths of the leases and grants that the peer holds. It is the default until
    /// the peer has stated another.
    pub timeout: FailureTimeout,
    lease_until_us: u64,
    granted_until_us: u64,
    grants: grants::Grants,
    /// Partitions of which the peer was the primary, and for which the local node has promised a later epoch. Each
    /// stays here until the partition table shows the change.
    sealed: BTreeMap<PartitionId, Epoch>,
    /// The ids of the operations that the peer has forwarded. They keep a duplicated operation from running twice.
    forwards: Arrivals,
    /// Set once the peer may have changed to another connection without ending its link.
    switch: Option<switches::Switch>,
}

/// The maximum bytes of operations and replies in flight to a peer; further ones wait. A link can buffer more than
/// this, which leaves room for the message that crosses the limit, and for records.
const URGENT_BYTES_MAX: usize = 64 << 20;
/// With more urgent bytes in flight than this, each heartbeat is accompanied by a probe.
const UNPROBED_BYTES_MAX: usize = 4 << 10;
/// How to treat an operation that another node sent.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Arrival {
    /// The operation may run.
    Runnable,
    /// The operation must wait, because too many replies to its sender are in flight.
    Throttled,
    /// The operation must not run, because it is a duplicate or is too old to rule that out.
    Again,
}

/// Why an ack is invalid.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AckFault {
    /// The ack names a batch or a send time that never existed.
    Impossible,
    /// The batch was already answered, or was abandoned as lost.
    UnexpectedAnswer,
}

/// All peers, and the fields that go into every batch.
#[derive(Debug, Default)]
pub struct Peers {
    config: PeerConfig,
    peers: SmallMap<NodeId, Peer>,
    /// The builds of the nodes that have been linked. A member's build is remembered while the member is away.
    pub builds: Builds,
    /// The identity and generation of this node's cluster, which is written at the start of every frame.
    pub incarnation: Incarnation,
    /// The version of this node's partition table, which is sent in every batch.
    pub table_version: TableVersion,
    /// The version of the latest partition table that ended an epoch. A peer with an older table gets no lease, because
    /// it may still consider itself primary in that epoch, even if the local table no longer lists it.
    epochs_version: TableVersion,
    /// The highest Raft term that this node knows, which is sent in every batch.
    pub term: u64,
    /// The Raft leader of `term`, which is sent in every batch.
    pub leader: Option<NodeId>,
    /// If this node is the Raft leader: whether a quorum of voters answers it. Without a quorum, it does not announce
    /// itself as leader.
    pub is_quorate: bool,
    /// Whether this node's heartbeats include [`Message::VotersChanging`].
    pub is_changing_voters: bool,
    /// Set when a peer shows a later partition table, or grants a lease after the last one has expired.
    pub has_caught_up: bool,
    /// The shortest timeout after which the voters may give this node up, but at most the default.
    pub shortest_timeout: FailureTimeout,
    /// This node's load, which is sent in heartbeats.
    pub load: Load,
    /// The databases of which this node is a primary, which are sent with heartbeats.
    databases: Vec<DatabaseLoad>,
    news: News,
    /// What the Raft leader has last attested.
    pub attested: Attested,
    /// The peers that get a heartbeat with the next flush.
    due: Vec<NodeId>,
    /// The peers with queued messages.
    pending: Vec<NodeId>,
    /// The receipts that the lanes have returned since the last flush.
    receipts: Vec<Receipt>,
    /// Acks of batches sent before this time renew no leases. See [`Peers::distrust_leases`].
    trusted_from_us: u64,
    /// Whether any peer has had a `switch`.
    has_switches: bool,
    outgoing: VecDeque<(NodeId, Class, Bytes)>,
    /// Peers whose `PeerView` has changed since it was last copied to the lanes (the groups of partitions).
    changed: SmallVec<NodeId, 4>,
}

impl Peers {
    /// Creates an empty set of peers.
    pub fn new(config: PeerConfig) -> Peers {
        Peers { config, is_quorate: true, ..Peers::default() }
    }

    /// The load that `node` last reported, or the default if the node is unknown.
    pub fn load_of(&self, node: NodeId) -> Load {
        self.peers.get(&node).map(|peer| peer.load).unwrap_or_default()
    }

    /// A peer, if it was ever linked.
    pub fn get(&self, node: NodeId) -> Option<&Peer> {
        self.peers.get(&node)
    }

    /// All known peers, whether or not their links are up.
    pub fn iter(&self) -> impl Iterator<Item = (NodeId, &Peer)> {
        self.peers.iter().map(|(&node, peer)| (node, peer))
    }

    /// The peers to which this node has a link.
    pub fn links(&self) -> impl Iterator<Item = (NodeId, &Peer)> {
        self.iter().filter(|(_, peer)| peer.linked)
    }

    /// The ids of the linked peers.
    pub fn linked_nodes(&self) -> Vec<NodeId> {
        self.links().map(|(node, _)| node).collect()
    }

    /// Whether a link to `node` is up.
    pub fn linked(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(|peer| peer.linked)
    }

    /// Whether `node` has said that its process ends, and cannot return.
    pub fn has_quit(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(|peer| peer.quit_us.is_some())
    }

    /// Records that `node` [has quit](Self::has_quit).
    pub fn note_quit(&mut self, node: NodeId, now_us: u64) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.quit_us = Some(now_us);
        }
    }

    /// Whether the bytes in flight to `node` are [below the limit](Peer::has_capacity), so that another operation
    /// forwarded by `node` may run.
    pub fn has_capacity(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_none_or(Peer::has_capacity)
    }

    /// The newest protocol level that both `node` and the local node support.
    pub fn level(&self, node: NodeId) -> Level {
        self.builds.level(node).min(self.config.level_max)
    }

    /// The next linked node after `node` in id order, wrapping around.
    pub fn linked_after(&self, node: NodeId) -> Option<NodeId> {
        let mut circle = self.peers.iter().skip_while(|&(&other, _)| other <= node).chain(&self.peers);
        circle.find(|(_, peer)| peer.linked).map(|(&next, _)| next)
    }

    /// Handles a new link to `node`, or the reset of its link. Everything in flight counts as lost.
    pub fn link_up(&mut self, node: NodeId, now_us: u64) {
        let peer = self.peers.entry(node).or_default();
        match peer.linked {
            true => peer.forget_sent(),
            false => peer.clear(),
        }
        peer.linked = true;
        (peer.stated, peer.foreign_since_us, peer.quit_us) = (None, None, None);
        peer.linked_us = now_us;
        peer.heard_us = now_us;
        peer.answers.receive(now_us, true);
        self.send_heartbeat_now(node);
        self.note(node);
    }

    /// Handles the loss of the link to `node`. Leases in both directions stay valid until they expire.
    pub fn link_down(&mut self, node: NodeId, now_us: u64) {
        // On the next link, these frames would overtake the repetitions of earlier ones.
        self.outgoing.retain(|&(to, ..)| to != node);
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.clear();
            peer.answers.expect(now_us);
            peer.linked = false;
            self.note(node);
        }
    }

    /// Forgets the peers for which `keep` returns false. A peer that is still linked, or that holds an unexpired lease
    /// from the local node, is always kept.
    pub fn retain(&mut self, now_us: u64, mut keep: impl FnMut(NodeId) -> bool) {
        let Peers { peers, changed, .. } = self;
        peers.retain(|&node, peer| {
            let stays =
                peer.linked || now_us < peer.granted_until_us.max(peer.grants.given_until_us) || keep(node);
            if !stays {
                changed.push(node);
            }
            stays
        });
        self.builds.retain(|node| self.peers.contains_key(&node) || keep(node));
    }

    /// Notes that `node` has forwarded the operation with the id `number`, and returns how to treat the operation.
    pub fn arrived(&mut self, node: NodeId, number: u64) -> Arrival {
        let peer = self.peers.entry(node).or_default();
        match peer.forwards.note(number) {
            false => Arrival::Again,
            true if peer.has_capacity() => Arrival::Runnable,
            true => Arrival::Throttled,
        }
    }

    /// Records the databases of which `node` is a primary.
    pub fn set_databases(&mut self, node: NodeId, mut databases: Vec<DatabaseLoad>) {
        databases.truncate(usize::from(DATABASES));
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.databases = databases;
        }
    }

    /// The databases of which this node is a primary.
    pub fn own_databases(&self) -> &[DatabaseLoad] {
        &self.databases
    }

    /// Sets the databases that this node reports.
    pub fn set_own_databases(&mut self, databases: Vec<DatabaseLoad>) {
        self.news.version += u64::from(databases != self.databases);
        self.databases = databases;
    }

    /// Sets the address at which other nodes reach `node`.
    pub fn met(&mut self, node: NodeId, quic: SocketAddr) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.quic = Some(quic);
        }
    }

    /// Notes whether `node` can come back with its replicas after its process ends.
    pub fn returns(&mut self, node: NodeId, returns: Returns) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.returns = returns;
            self.note(node);
        }
    }

    /// Notes the incarnation in a frame from `node`, which tells whether `node` belongs to the local node's cluster.
    pub fn stated(&mut self, node: NodeId, now_us: u64, incarnation: Incarnation) {
        let is_ours = incarnation.same_lineage(self.incarnation);
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.stated = Some(incarnation);
            peer.foreign_since_us = if is_ours { None } else { peer.foreign_since_us.or(Some(now_us)) };
        }
    }

    /// Whether `node` is [present](Peer::is_present), and not known to be in another incarnation, from which it would drop an operation without an
    /// answer. A new member is in another incarnation until it has its first table.
    #[inline]
    pub fn takes_operations(&self, node: NodeId) -> bool {
        self.peers
            .get(&node)
            .is_some_and(|peer| peer.is_present() && peer.stated.is_none_or(|it| it == self.incarnation))
    }

    /// Notes what a batch from another incarnation says about its sender: its table's version and its uptime.
    pub fn note_foreign_batch(&mut self, node: NodeId, now_us: u64, batch: &Batch) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.foreign_version = Some(batch.table_version);
            batch.load.iter().for_each(|load| peer.runs_for(now_us, load.uptime_s));
        }
    }

    /// Notes whether the latest heartbeat of `node` came with [`Message::VotersChanging`].
    pub fn set_changing_voters(&mut self, node: NodeId, is_changing: bool) {
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.is_changing_voters = is_changing;
        }
    }

    /// Notes that something was received from `node`.
    pub fn heard(&mut self, node: NodeId, now_us: u64) {
        if let Some(peer) = self.peers.get_mut(&node) {
            (peer.heard_us, peer.heartbeats.unanswered_since_us) = (now_us, None);
        }
    }

    /// Handles the report of `node` that it is in the middle of receiving a frame of this class.
    pub fn note_receiving(&mut self, node: NodeId, class: Class, now_us: u64) {
        if let Some(peer) = self.peers.get_mut(&node) {
            *(if class == Class::Records {
                &mut peer.receiving_records_us
            } else {
                &mut peer.receiving_bulk_us
            }) = now_us;
            self.note(node);
        }
    }

    /// Queues a message for the next flush. If the link is down, the message is dropped, and the sender has to
    /// retry.
    pub fn send(&mut self, node: NodeId, message: &Message<'_>) {
        if let Some(peer) = self.peers.get_mut(&node)
            && peer.linked
        {
            peer.enlist(node, &mut self.pending);
            message::append(message, &mut peer.urgent);
            if peer.urgent.len() >= message::FULL_FRAME_BYTES {
                self.outgoing.push_back((node, Class::Hot, peer.urgent_frame(self.incarnation)));
            }
        }
    }

    /// Sends keyspace notifications. If too many bytes are in flight to `node`, they are dropped, and the next `Events`
    /// message reports the gap.
    pub fn send_events(&mut self, node: NodeId, number: u64, events: &[u8]) {
        let Some(peer) = self.peers.get_mut(&node) else { return };
        if !peer.has_capacity() {
            peer.misses_events = true;
            return;
        }
        let message = Message::Events { number, missed: std::mem::take(&mut peer.misses_events), events };
        self.send(node, &message);
    }

    /// Answers an operation that `node` forwarded to this node.
    pub fn reply(&mut self, node: NodeId, id: u64, outcome: ForwardOutcome, reply: &[u8]) {
        self.send(node, &forward_reply(id, outcome, reply));
    }

    /// Moves the messages that partitions have produced for `node` into the send queues, or drops them if the link is
    /// down. Returns false if the peer is unknown.
    pub fn take_output(&mut self, node: NodeId, to: &mut ToPeer) -> bool {
        let Some(peer) = self.peers.get_mut(&node) else { return false };
        peer.held_back = peer.held_back.saturating_add_signed(std::mem::take(&mut to.held_back));
        if std::mem::take(&mut to.sends_heartbeat_now) {
            peer.want_heartbeat(node, &mut self.due);
        }
        if !peer.linked {
            to.clear();
            return true;
        }
        peer.enlist(node, &mut self.pending);
        self.outgoing.extend(to.bulk.drain(..).map(|frame| (node, Class::Bulk, frame)));
        for urgent in to.full.iter_mut().chain([&mut to.urgent]) {
            if !peer.urgent.is_empty() && peer.urgent.len() + urgent.len() > message::FULL_FRAME_BYTES {
                self.outgoing.push_back((node, Class::Hot, peer.urgent_frame(self.incarnation)));
            }
            move_bytes(urgent, &mut peer.urgent);
            if peer.urgent.len() >= message::FULL_FRAME_BYTES {
                self.outgoing.push_back((node, Class::Hot, peer.urgent_frame(self.incarnation)));
            }
        }
        to.full.clear();
        peer.control.append(&mut to.prompt);
        move_bytes(&mut to.records, &mut peer.batches.records);
        peer.batches.marks.append(&mut to.marks);
        true
    }

    /// Whether any `PeerView` has changed since the last call of `take_changed_views`.
    #[inline(always)]
    pub fn has_changed_views(&self) -> bool {
        !self.changed.is_empty()
    }

    /// Takes the changed peer views, so that each lane (group of partitions) can update its copy. The view is `None`
    /// for a peer that was removed.
    pub fn take_changed_views(&mut self) -> SmallVec<(NodeId, Option<PeerView>), 4> {
        let peer_view = |node: NodeId| (node, self.peers.get(&node).map(Peer::peer_view));
        self.changed.drain(..).map(peer_view).collect()
    }

    /// The version of the latest partition table that ended an epoch.
    pub fn epochs_version(&self) -> TableVersion {
        self.epochs_version
    }

    /// Marks the view of a peer as changed.
    #[inline]
    fn note(&mut self, node: NodeId) {
        if self.changed.last() != Some(&node) {
            self.changed.push(node);
        }
    }

    fn note_all(&mut self) {
        self.changed = self.peers.keys().copied().collect();
    }

    /// Queues a message on the control stream, which is separate from the streams for snapshots, records and
    /// operations. Does nothing if the peer's build does not support the message.
    pub fn send_control(&mut self, node: NodeId, message: &Message<'_>) {
        if message.since() > self.level(node) {
            return;
        }
        if let Some(peer) = self.peers.get_mut(&node)
            && peer.linked
        {
            peer.enlist(node, &mut self.pending);
            message::append(message, &mut peer.control);
        }
    }

    /// Whether any message is queued for `node`.
    pub fn has_output_for(&self, node: NodeId) -> bool {
        self.peers.get(&node).is_some_and(Peer::has_queued)
    }

    /// Queues a message so that it shares a frame with the queued records, and one with the queued acknowledgements.
    pub fn send_along(&mut self, node: NodeId, message: &Message<'_>) {
        let Some(peer) = self.peers.get_mut(&node).filter(|peer| peer.linked) else { return };
        peer.enlist(node, &mut self.pending);
        let has_records: bool = !peer.batches.records.is_empty();
        if has_records {
            message::append(message, &mut peer.batches.records);
        }
        if !has_records || !peer.control.is_empty() {
            message::append(message, &mut peer.control);
        }
    }

    /// Whether there are messages to flush or frames to poll.
    pub fn wants_flush(&self) -> bool {
        !self.outgoing.is_empty()
            || !self.pending.is_empty()
            || !self.receipts.is_empty()
            || self.has_heartbeats_due()
    }

    /// The beginning of a heartbeat without a load.
    fn batch_head(&self, now_us: u64) -> Batch {
        let leader: Option<NodeId> = self.leader.filter(|_| self.is_quorate);
        Batch {
            number: 0,
            sent_us: now_us,
            table_version: self.table_version,
            term: self.term,
            leader,
            load: None,
        }
    }

    /// Assembles the messages that may leave now into frames.
    pub fn flush(&mut self, now_us: u64) {
        let first: Batch = self.batch_head(now_us);
        let head = |number: u64| Message::Batch(Batch { number, load: None, ..first });
        self.pending.retain(|&node| {
            let Some(peer) = self.peers.get_mut(&node) else { return false };
            let has_heartbeat: bool = std::mem::take(&mut peer.heartbeats.is_written);
            if !peer.control.is_empty() {
                self.outgoing.push_back((
                    node,
                    Class::Control,
                    take_frame(self.incarnation, &mut peer.control),
                ));
            }
            let mut is_probe_due: bool = has_heartbeat && peer.batches.is_unanswered();
            while let are_records_due = peer.batches.is_due(&self.config, now_us, peer.rtt_us)
                && (std::mem::take(&mut is_probe_due) || are_records_due)
            {
                let bytes_max: usize = if are_records_due { self.config.batch_bytes_max } else { 0 };
                let mut frame = Vec::with_capacity(64 + peer.batches.records.len().min(bytes_max));
                peer.next_number += 1;
                message::begin(self.incarnation, &mut frame);
                message::append(&head(peer.next_number), &mut frame);
                peer.batches.send(peer.next_number, bytes_max, now_us, &mut frame);
                peer.answers.expect(now_us);
                self.outgoing.push_back((node, Class::Records, frame.into()));
            }
            let is_probed: bool = peer.backlog.is_probe_wanted
                || (peer.backlog.bytes() > UNPROBED_BYTES_MAX && has_heartbeat)
                || (peer.backlog.bytes() > URGENT_BYTES_MAX / 2 && peer.backlog.is_unasked());
            if is_probed {
                peer.next_number += 1;
                message::append(&head(peer.next_number), &mut peer.urgent);
            }
            if !peer.urgent.is_empty() {
                self.outgoing.push_back((node, Class::Hot, peer.urgent_frame(self.incarnation)));
            }
            if is_probed {
                peer.backlog.asked(peer.next_number, now_us);
            }
            peer.is_pending = peer.has_queued();
            peer.is_pending
        });
    }

    /// The next frame to put on a link.
    pub fn poll(&mut self) -> Option<(NodeId, Class, Bytes)> {
        self.outgoing.pop_front()
    }

    /// Handles an ack: renews the lease, and returns what the ack confirms for each `Records` message in the batch.
    ///
    /// # Errors
    /// Fails if the ack cannot match anything that was sent, or if its batch is no longer in flight. The ack then has
    /// no effect.
    pub fn acked(&mut self, node: NodeId, now_us: u64, ack: &Ack) -> Result<Vec<Mark>, AckFault> {
        self.note(node);
        let Some(peer) = self.peers.get_mut(&node) else { return Err(AckFault::UnexpectedAnswer) };
        if ack.number > peer.next_number || (ack.number == 0 && ack.echo_us > peer.heartbeats.sent_us) {
            return Err(AckFault::Impossible);
        }
        let mut marks: Vec<Mark> = Vec::new();
        if ack.number == 0 {
            peer.batches.heartbeat_answered(ack.echo_us);
            peer.heartbeats.acked_us = now_us;
        } else if !peer.backlog.answered(ack) {
            marks = peer.batches.answered(ack)?;
        }
        peer.answers.receive(now_us, !peer.batches.is_unanswered());
        if !marks.is_empty() {
            let rtt_us: u64 = now_us.saturating_sub(ack.echo_us).max(1);
            peer.rtt_us = if peer.rtt_us == 0 { rtt_us } else { (peer.rtt_us * 7 + rtt_us) / 8 };
        }
        self.has_caught_up |= ack.table_version > peer.table_version;
        peer.table_version = peer.table_version.max(ack.table_version);
        if ack.echo_us < self.trusted_from_us {
            return Ok(marks);
        }
        peer.answered_us = peer.answered_us.max(ack.echo_us);
        if ack.granted {
            let until = ack.echo_us + self.config.timeout.held_lease_us();
            self.has_caught_up |= peer.lease_until_us <= now_us && now_us < until;
            peer.lease_until_us = peer.lease_until_us.max(until);
        }
        Ok(marks)
    }

    /// Abandons batches that have timed out although a later batch was answered. Their partitions resend the records
    /// themselves. If no later batch was answered, the link may just be slow, and the ack may still arrive.
    pub fn expire_batches(&mut self, now_us: u64) {
        if let Some(before_us) = now_us.checked_sub(self.config.batch_timeout_us) {
            self.peers.values_mut().for_each(|peer| peer.batches.expire(before_us));
        }
    }

    /// Whether all operations have arrived that `node` has forwarded under tables before `version`, and `node` has
    /// received all replies that were sent before `since_us`. If that is not known yet, probes the hot stream.
    pub fn is_drained(&mut self, node: NodeId, since_us: u64, version: TableVersion) -> bool {
        let Some(peer) = self.peers.get_mut(&node) else { return false };
        let (probed_us, known_version) = peer.backlog.answer;
        let is_drained: bool = probed_us >= since_us && known_version >= version;
        if peer.linked {
            peer.backlog.is_probe_wanted = !is_drained;
            peer.enlist(node, &mut self.pending);
        }
        is_drained
    }

    /// The send time of the latest batch that `node` has answered, with or without a lease. The node was alive and
    /// reachable at that time.
    pub fn answered_us(&self, node: NodeId) -> u64 {
        self.peers.get(&node).map_or(0, |peer| peer.answered_us)
    }

    /// The latest table version that `node` has announced; 0 for an unknown node.
    pub fn version_of(&self, node: NodeId) -> TableVersion {
        self.peers.get(&node).map_or(TableVersion(0), |peer| peer.table_version)
    }

    /// The incarnation that `node` has stated, if that node is in a cluster.
    pub fn cluster_of(&self, node: NodeId) -> Option<Incarnation> {
        self.peers.get(&node)?.stated.filter(|stated| stated.0 != 0)
    }

    /// Replaces the memory use that `node` has reported by an estimate, until its next report.
    pub fn estimate_bytes(&mut self, node: NodeId, bytes: u64) {
        let Some(Peer { load, ceiling, .. }) = self.peers.get_mut(&node) else { return };
        // The peer's ceiling rises with the replicas that it receives.
        let added: u64 = bytes.saturating_sub(std::mem::replace(&mut load.bytes, bytes));
        *ceiling = ceiling.map(|it| it.saturating_add(added).min(load.bytes_max).max(it));
    }

    /// Whether the local node may now evict entries to free memory on the peer `node`. The peer must first have
    /// answered a batch sent after the last eviction. Otherwise its reported load may not reflect the deletes in
    /// flight, and the local node would evict twice for the same bytes.
    pub fn may_evict_for(&mut self, node: NodeId, now_us: u64) -> bool {
        self.note(node);
        let peer = self.peers.entry(node).or_default();
        let is_load_current = peer.evicted_for_us == 0 || peer.batches.delivered_us > peer.evicted_for_us;
        if is_load_current {
            peer.evicted_for_us = now_us;
        }
        is_load_current
    }

    /// Switches to a new incarnation (generation) of the cluster. Table versions restart, and the epochs promised
    /// earlier no longer apply.
    pub fn new_incarnation(&mut self, incarnation: Incarnation) {
        self.incarnation = incarnation;
        self.epochs_version = TableVersion(0);
        for peer in self.peers.values_mut() {
            peer.clear();
            peer.foreign_since_us = None;
            peer.table_version = TableVersion(0);
            peer.grants.held = Grant::default();
            // The epochs of the new incarnation may be lower, and never reach those that were promised.
            peer.sealed.clear();
        }
        self.note_all();
        self.attested = Attested::default();
        // Resting peers would not learn of the new incarnation otherwise.
        self.send_heartbeats_now();
    }
}

/// Moves encoded messages into a new frame.
fn take_frame(incarnation: Incarnation, messages: &mut Vec<u8>) -> Bytes {
    let mut frame: Vec<u8> = Vec::with_capacity(8 + messages.len());
    message::begin(incarnation, &mut frame);
    frame.extend_from_slice(messages);
    empty(messages);
    frame.into()
}

/// Moves all bytes, without a copy if `to` is empty.
fn move_bytes(from: &mut Vec<u8>, to: &mut Vec<u8>) {
    if to.is_empty() {
        std::mem::swap(from, to);
    } else {
        to.append(from);
    }
    empty(from);
}

impl Peer {
    /// The peer's load, if the peer has ever reported it.
    pub fn reported_load(&self) -> Option<Load> {
        self.has_reported.then_some(self.load)
    }

    /// Copies the fields of this peer that the partitions need for replication and reads.
    fn peer_view(&self) -> PeerView {
        PeerView {
            linked: self.linked,
            is_present: self.is_present(),
            returns: self.returns,
            has_no_memory_limit: self.has_reported && self.load.bytes_max == 0,
            table_version: self.table_version,
            delivered_us: self.batches.delivered_us,
            receiving_records_us: self.receiving_records_us,
            receiving_bulk_us: self.receiving_bulk_us,
            lease_until_us: self.lease_until_us,
            granted_until_us: self.granted_until_us,
            grant: self.grants.held.clone(),
            given_until_us: self.grants.given_until_us,
        }
    }

    /// Adds this peer to the `pending` ones, which the next flush visits.
    #[inline]
    fn enlist(&mut self, node: NodeId, pending: &mut Vec<NodeId>) {
        if !std::mem::replace(&mut self.is_pending, true) {
            pending.push(node);
        }
    }

    fn runs_for(&mut self, now_us: u64, uptime_s: u64) {
        let by_us = now_us.saturating_sub(uptime_s.saturating_mul(1_000_000));
        self.began_by_us = Some(self.began_by_us.map_or(by_us, |known_us| known_us.min(by_us)));
    }

    /// Moves all urgent messages into a frame.
    fn urgent_frame(&mut self, incarnation: Incarnation) -> Bytes {
        self.backlog.sent(self.urgent.len());
        take_frame(incarnation, &mut self.urgent)
    }

    /// Whether the bytes in flight are below the limit, so that more operations may be forwarded to this peer, and
    /// operations forwarded by it may run.
    #[inline]
    pub fn has_capacity(&self) -> bool {
        self.urgent_bytes() < URGENT_BYTES_MAX
    }

    /// Whether the link has room for the reply to a tentative read. Such replies leave a quarter of the capacity free, so that
    /// they make no other operation wait. A nearly idle link takes a reply of any length, for which it would never have more room.
    pub(crate) fn takes_tentative(&self, reply_bytes: usize) -> bool {
        self.urgent_bytes() + reply_bytes.min(URGENT_BYTES_MAX / 8 * 5) <= URGENT_BYTES_MAX / 4 * 3
    }

    #[inline]
    fn urgent_bytes(&self) -> usize {
        self.urgent.len() + self.backlog.bytes() + self.held_back
    }

    /// Bytes that wait to be sent or may not have arrived.
    pub fn queued_bytes(&self) -> usize {
        self.urgent.len() + self.batches.records.len() + self.control.len() + self.backlog.bytes()
    }

    fn has_queued(&self) -> bool {
        !self.urgent.is_empty()
            || !self.batches.records.is_empty()
            || !self.control.is_empty()
            || self.backlog.is_probe_wanted
    }

    fn clear(&mut self) {
        self.urgent.clear();
        self.control.clear();
        self.unapplied.clear();
        self.forget_sent();
    }

    /// Stops waiting for the answers to what was sent.
    fn forget_sent(&mut self) {
        self.backlog = Backlog::default();
        self.tables.large = None;
        self.batches.clear();
        self.heartbeats.forget_link();
    }
}
