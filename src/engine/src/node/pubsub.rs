//! Delivers published messages to the subscribers on this node, and forwards them to the other members for their
//! subscribers.

use super::queues::WorkQueues;
use super::{Node, Output};
use crate::interface::append_error;
use crate::lane::NodeView;
use crate::message::Message;
use crate::peers::{Arrival, Peers};
use crate::stats::Stats;
use ringdove_commands::op::Submitted;
use ringdove_core::ids::NodeId;
use ringdove_core::limits::OPERATION_BYTES_MAX;
use ringdove_core::notifications::{Classes, WireEvent};
use ringdove_core::outcome::{OpOutcome, RequestId, Unavailable};
use ringdove_core::pubsub::{Delivery, InFlight, NAME_BYTES_MAX, Publication, Registry, Waiting};
use ringdove_core::resp::{Proto, ReplyWriter};
use ringdove_core::time::Now;
use smallvec::SmallVec;

/// A member that has been silent for this long is still sent publications, but its answer is not awaited. Healthy
/// members send something three times a second.
const SILENCE_US: u64 = 1_000_000;
/// The maximum wait for a member's answer, which may have been lost. Publishers shouldn't have to wait for the full
/// operation timeout.
const ANSWER_TIMEOUT_US: u64 = 2_000_000;
const LINK_FULL: &str = "TRYAGAIN Too much data is queued for another node; retry in 100 ms";

/// The subscriptions at this node, and the publications that wait for the answers of other members.
#[derive(Default)]
pub(crate) struct PubSub {
    registry: Registry,
    publications: InFlight,
}

impl PubSub {
    /// Holds the reply to a publication back until the members in `waiting` have answered.
    pub(crate) fn await_answers(&mut self, number: u64, waiting: Waiting) {
        self.publications.begin(number, waiting);
    }

    /// The subscriptions at this node.
    pub(crate) fn registry(&self) -> &Registry {
        &self.registry
    }

    /// The subscriptions at this node, to be changed.
    pub(crate) fn registry_mut(&mut self) -> &mut Registry {
        &mut self.registry
    }

    /// Number of publications that other nodes have not answered yet.
    pub(crate) fn publications(&self) -> usize {
        self.publications.len()
    }

    /// Hands a message to the subscribers here.
    fn deliver(&mut self, queues: &mut WorkQueues, stats: &mut Stats, publication: &Publication<'_>) -> u64 {
        let receivers = self.deliver_to(queues, publication, |_| true);
        stats.delivered += receivers;
        receivers
    }

    /// Delivers a message to the local subscribers that `is_for` selects. Returns the number of all matching
    /// subscribers, selected or not.
    pub(super) fn deliver_to(
        &mut self,
        queues: &mut WorkQueues,
        publication: &Publication<'_>,
        is_for: impl Fn(&Delivery) -> bool,
    ) -> u64 {
        self.registry.publish(publication, |sink, delivery| {
            if is_for(&delivery) {
                queues.emit(Output::Deliver(sink, delivery));
            }
        })
    }

    /// Publishes an event to the subscribers here.
    pub(super) fn publish_event(
        &mut self,
        queues: &mut WorkQueues,
        stats: &mut Stats,
        wire_event: &WireEvent<'_>,
    ) {
        if self.registry.is_empty() {
            return;
        }
        let &WireEvent { classes, database, name, key } = wire_event;
        let channel = |kind: &str, of: &[u8]| [format!("__{kind}@{database}__:").as_bytes(), of].concat();
        let mut publish = |channel: &[u8], payload: &[u8]| {
            // Skip longer channel names, because matching patterns against them is slow.
            if channel.len() <= NAME_BYTES_MAX {
                let publication = Publication { sharded: false, channel, payload };
                stats.delivered += self.deliver_to(queues, &publication, |_| true);
            }
        };
        if classes.has(Classes::KEYSPACE) {
            publish(&channel("keyspace", key), name);
        }
        if classes.has(Classes::KEYEVENT) {
            publish(&channel("keyevent", name), key);
        }
    }

    /// Tells all local subscribers that they may have missed messages, for example while a member was unreachable.
    pub(crate) fn notify_possible_gap(&mut self, queues: &mut WorkQueues) {
        self.registry.sinks().for_each(|sink| queues.emit(Output::MayHaveMissed(sink)));
    }

    /// Delivers a message that was published on another member, and answers with the number of receivers.
    pub(crate) fn handle_publish(
        &mut self,
        peers: &mut Peers,
        queues: &mut WorkQueues,
        stats: &mut Stats,
        from: NodeId,
        number: u64,
        publication: &Publication<'_>,
    ) {
        if publication.channel.len() > NAME_BYTES_MAX {
            stats.refused.oversize += 1;
        } else if peers.arrived(from, number) == Arrival::Again {
            stats.refused.sequence += 1;
        } else {
            let receivers = self.deliver(queues, stats, publication);
            peers.send(from, &Message::Published { number, receivers });
        }
    }

    /// Handles a member's answer that it has delivered a publication to `receivers` subscribers.
    pub(crate) fn handle_answer(
        &mut self,
        queues: &mut WorkQueues,
        stats: &mut Stats,
        from: NodeId,
        number: u64,
        receivers: u64,
    ) {
        match self.publications.answered(from, number, receivers) {
            Ok(Some(ended)) => reply_to_publisher(queues, &ended),
            Ok(None) => {}
            Err(_) => stats.refused.unasked += 1,
        }
    }

    /// Stops waiting for members that are gone or silent, or whose time is up.
    pub(crate) fn tick(&mut self, view: &NodeView, peers: &Peers, queues: &mut WorkQueues) {
        if self.publications.is_empty() {
            return;
        }

        let now_us = view.now.mono_us;
        let ended = self.publications.give_up(now_us, |node| {
            let peer = peers.get(node).filter(|peer| peer.linked);
            !view.table.members.contains_key(&node)
                || peer.is_none_or(|peer| now_us >= peer.heard_us + SILENCE_US)
        });
        ended.iter().for_each(|ended| reply_to_publisher(queues, ended));
    }
}

fn reply_to_publisher(queues: &mut WorkQueues, ended: &Waiting) {
    let mut reply = Vec::new();
    ReplyWriter::new(&mut reply, Proto::default()).count(ended.receivers);
    queues.complete(ended.request_id, reply.into());
}

impl Node {
    /// Delivers a message to all subscribers in the cluster. The reply is the number of subscribers on reachable
    /// members.
    ///
    /// `Done`, `Failed`: the reply was appended to `out`. `Pending`: it comes as [`Output::Complete`]. Each
    /// subscriber receives the messages of one connection in the order in which they were published.
    #[inline(never)]
    pub fn publish(
        &mut self,
        now: Now,
        request_id: RequestId,
        publication: &Publication<'_>,
        out: &mut Vec<u8>,
    ) -> Submitted {
        const AROUND: usize = 64;
        self.view.set_now(now);
        let &Publication { sharded, channel, payload } = publication;
        if channel.len() > NAME_BYTES_MAX || channel.len() + payload.len() + AROUND > OPERATION_BYTES_MAX {
            append_error(out, "ERR The channel's name or the message is too long");
            return Submitted::Done;
        }
        let Node { view, peers, stats, router, pubsub, .. } = self;
        let (mut linked, mut awaited) = (SmallVec::<[NodeId; 8]>::new(), SmallVec::new());
        let mut has_capacity = pubsub.publications() + router.len() < view.config.waiting_max;
        for (node, peer) in peers.iter().filter(|(_, peer)| peer.linked) {
            let is_responsive = now.mono_us < peer.heard_us + SILENCE_US;
            // Only wait for members, but send to all linked nodes. A joining node can have subscribers before the local
            // partition table lists it.
            if is_responsive && view.table.members.contains_key(&node) {
                awaited.push(node);
            }
            // Only a responsive peer with a full queue makes the publisher retry: that peer does receive messages, but
            // too slowly.
            has_capacity &= peer.has_capacity() || !is_responsive;
            if peer.has_capacity() {
                linked.push(node);
            }
        }
        if !has_capacity {
            // No subscriber has received the message, so the publisher may send it again.
            append_error(out, LINK_FULL);
            return Submitted::Failed(OpOutcome::NotRun(Unavailable::TryAgain));
        }
        stats.published += 1;
        if !linked.is_empty() {
            let number = router.number();
            let message = Message::Publish { number, sharded, channel, payload };
            linked.iter().for_each(|&node| peers.send(node, &message));
            if !awaited.is_empty() {
                let deadline_us = now.mono_us + ANSWER_TIMEOUT_US.min(view.config.op_timeout_us);
                let receivers = self.pubsub.deliver(&mut self.queues, &mut self.stats, publication);
                self.pubsub.await_answers(number, Waiting { request_id, receivers, awaited, deadline_us });
                return Submitted::Pending(payload.len());
            }
        }
        let receivers = self.pubsub.deliver(&mut self.queues, &mut self.stats, publication);
        ReplyWriter::new(out, Proto::default()).count(receivers);
        Submitted::Done
    }
}
