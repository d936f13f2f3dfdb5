//! Delivers published messages to the subscribers on this node, and forwards them to the other members for their
//! subscribers.

use super::{Node, Output};
use crate::interface::append_error;
use crate::message::Message;
use crate::peers::Arrival;
use ringdove_commands::op::Submitted;
use ringdove_core::ids::NodeId;
use ringdove_core::limits::OPERATION_BYTES_MAX;
use ringdove_core::outcome::{OpOutcome, RequestId, Unavailable};
use ringdove_core::pubsub::{Delivery, NAME_BYTES_MAX, Publication, Registry, Waiting};
use ringdove_core::resp::{Proto, ReplyWriter};
use ringdove_core::time::Now;
use smallvec::SmallVec;

/// A member that has been silent for this long is still sent publications, but its answer is not awaited. Healthy
/// members send something three times a second.
const SILENCE_US: u64 = 1_000_000;
/// The maximum wait for a member's answer, which may have been lost. Publishers shouldn't have to wait for the full
/// operation timeout.
const PATIENCE_US: u64 = 2_000_000;
const CROWDED: &str = "TRYAGAIN Too much is on its way to another node; retry in 100 ms";

impl Node {
    /// The subscriptions at this node.
    pub fn registry(&self) -> &Registry {
        &self.registry
    }

    /// The subscriptions at this node, to be changed.
    pub fn registry_mut(&mut self) -> &mut Registry {
        &mut self.registry
    }

    /// Number of publications that other nodes have not answered yet.
    pub fn publications(&self) -> usize {
        self.publications.len()
    }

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
        self.view.now = now;
        let &Publication { sharded, channel, payload } = publication;
        if channel.len() > NAME_BYTES_MAX || channel.len() + payload.len() + AROUND > OPERATION_BYTES_MAX {
            append_error(out, "ERR The channel's name or the message is too long");
            return Submitted::Done;
        }
        let Node { view, peers, stats, router, publications, .. } = self;
        let (mut linked, mut awaited) = (SmallVec::<[NodeId; 8]>::new(), SmallVec::new());
        let mut has_room = publications.len() + router.len() < view.config.waiting_max;
        for (node, peer) in peers.iter().filter(|(_, peer)| peer.linked) {
            let is_heard_of = now.mono_us < peer.heard_us + SILENCE_US;
            // A joining node has subscribers as soon as it has a partition table, which may be before the
            // table here lists it.
            if is_heard_of && view.table.members.contains_key(&node) {
                awaited.push(node);
            }
            // Only a responsive peer with a full queue makes the publisher retry: that peer does receive messages, but
            // too slowly.
            has_room &= peer.has_room() || !is_heard_of;
            if peer.has_room() {
                linked.push(node);
            }
        }
        if !has_room {
            // No subscriber has received it: the publisher may send it again.
            append_error(out, CROWDED);
            return Submitted::Failed(OpOutcome::NotRun(Unavailable::TryAgain));
        }
        stats.published += 1;
        if !linked.is_empty() {
            let number = router.number();
            let message = Message::Publish { number, sharded, channel, payload };
            linked.iter().for_each(|&node| peers.send(node, &message));
            if !awaited.is_empty() {
                let deadline_us = now.mono_us + PATIENCE_US.min(view.config.op_timeout_us);
                let receivers = self.deliver(publication);
                self.publications.begin(number, Waiting { request_id, receivers, awaited, deadline_us });
                return Submitted::Pending(payload.len());
            }
        }
        let receivers = self.deliver(publication);
        ReplyWriter::new(out, Proto::default()).count(receivers);
        Submitted::Done
    }

    /// Hands a message to the subscribers here.
    fn deliver(&mut self, publication: &Publication<'_>) -> u64 {
        let receivers = self.deliver_to(publication, |_| true);
        self.stats.delivered += receivers;
        receivers
    }

    /// Delivers a message to the local subscribers that `is_for` selects. Returns the number of all matching
    /// subscribers, selected or not.
    pub(super) fn deliver_to(
        &mut self,
        publication: &Publication<'_>,
        is_for: impl Fn(&Delivery) -> bool,
    ) -> u64 {
        let Node { registry, outputs, .. } = self;
        registry.publish(publication, |sink, delivery| {
            if is_for(&delivery) {
                outputs.push_back(Output::Deliver(sink, delivery));
            }
        })
    }

    /// Tells all local subscribers that they may have missed messages, for example while a member was unreachable.
    pub(crate) fn may_have_missed(&mut self) {
        let Node { registry, outputs, .. } = self;
        outputs.extend(registry.sinks().map(Output::MayHaveMissed));
    }

    /// Delivers a message that was published on another member, and answers with the number of receivers.
    pub(crate) fn published(&mut self, from: NodeId, number: u64, publication: &Publication<'_>) {
        if publication.channel.len() > NAME_BYTES_MAX {
            self.stats.refused.oversize += 1;
        } else if self.peers.arrived(from, number) == Arrival::Again {
            self.stats.refused.sequence += 1;
        } else {
            let receivers = self.deliver(publication);
            self.peers.send(from, &Message::Published { number, receivers });
        }
    }

    /// Another member has handed a publication to `receivers` subscribers.
    pub(crate) fn publication_answered(&mut self, from: NodeId, number: u64, receivers: u64) {
        match self.publications.answered(from, number, receivers) {
            Ok(Some(ended)) => self.publication_ended(&ended),
            Ok(None) => {}
            Err(_) => self.stats.refused.unasked += 1,
        }
    }

    /// Stops waiting for members that are gone or silent, or whose time is up.
    pub(crate) fn tick_publications(&mut self) {
        if self.publications.is_empty() {
            return;
        }
        let Node { view, peers, publications, .. } = self;
        let now_us = view.now.mono_us;
        let ended = publications.give_up(now_us, |node| {
            let peer = peers.get(node).filter(|peer| peer.linked);
            !view.table.members.contains_key(&node)
                || peer.is_none_or(|peer| now_us >= peer.heard_us + SILENCE_US)
        });
        ended.iter().for_each(|ended| self.publication_ended(ended));
    }

    fn publication_ended(&mut self, ended: &Waiting) {
        let mut reply = Vec::new();
        ReplyWriter::new(&mut reply, Proto::default()).count(ended.receivers);
        self.complete(ended.request_id, reply.into());
    }
}
