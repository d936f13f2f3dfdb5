//! Delivers published messages to the subscribers on this node, and forwards them to the other members that may have
//! subscribers. `pubsub/sharing.rs` finds out which members those are. SCRIPT KILL reaches all members in the same way.

mod sharing;

use super::queues::WorkQueues;
use super::{Node, Output};
use crate::interface::append_error;
use crate::lane::NodeView;
use crate::message::{Message, TopicsUpdate};
use crate::peers::{Arrival, Peer, Peers};
use crate::stats::Stats;
use ringdove_commands::op::Submitted;
use ringdove_core::ids::NodeId;
use ringdove_core::limits::OPERATION_BYTES_MAX;
use ringdove_core::mutants::Mutant;
use ringdove_core::notifications::{Classes, WireEvent};
use ringdove_core::outcome::{OpOutcome, RequestId, Unavailable};
use ringdove_core::pubsub::{
    Delivery, InFlight, NAME_BYTES_MAX, OwnedPublication, Publication, Registry, Requester, TopicsVersion,
    Waiting,
};
use ringdove_core::resp::{Proto, ReplyWriter};
use ringdove_core::script::reply_to_kill;
use ringdove_core::time::Now;
use sharing::TopicSharing;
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
    /// Exchanges channels and patterns with the other nodes.
    pub(crate) sharing: TopicSharing,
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
            Ok(Some(ended)) => reply_to_requester(queues, &ended),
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
        ended.iter().for_each(|ended| reply_to_requester(queues, ended));
    }
}

fn reply_to_requester(queues: &mut WorkQueues, ended: &Waiting) {
    if let Requester::Publisher(request_id) | Requester::Killer(request_id) = ended.requester {
        let mut reply = Vec::new();
        write_total(ended, &mut reply);
        queues.complete(request_id, reply.into());
    }
}

fn write_total(&Waiting { requester, receivers, is_incomplete, .. }: &Waiting, out: &mut Vec<u8>) {
    match requester {
        // Publishers take 0 as proof that nobody listens.
        Requester::Publisher(_) => {
            ReplyWriter::new(out, Proto::default()).count(receivers.max(is_incomplete.into()))
        }
        Requester::Killer(_) => out.extend_from_slice(reply_to_kill(receivers)),
        Requester::Script => {}
    }
}

impl Node {
    /// Passes the changes of the subscriptions to the lanes and to the other nodes.
    #[inline]
    pub(crate) fn share_topics(&mut self) {
        let PubSub { registry, sharing, .. } = &mut self.pubsub;
        if registry.has_changes() {
            sharing.share(registry, &mut self.view, &mut self.peers);
        }
    }

    /// See [`Engine::share_subscriptions`](super::Engine::share_subscriptions).
    pub(crate) fn share_subscriptions(&mut self, request_id: RequestId) -> bool {
        self.share_topics();
        !self.view.config.mutation.is(Mutant::ConfirmSubscriptionAtOnce)
            && self.pubsub.sharing.await_holders(request_id, self.view.now.mono_us)
    }

    /// Handles a node's request for a lease on its copy of this node's topics.
    pub(crate) fn handle_topics_pull(
        &mut self,
        from: NodeId,
        asked_us: u64,
        held: TopicsVersion,
        has_gap: bool,
    ) {
        self.share_topics();
        let PubSub { registry, sharing, .. } = &mut self.pubsub;
        let before_gap: Option<TopicsVersion> = has_gap.then_some(held);
        sharing.grant(registry, &mut self.peers, self.view.now.mono_us, from, asked_us, before_gap);
        self.handle_topics_noted(from, held);
    }

    /// Handles a node's report that its copy of this node's topics has reached `version`.
    pub(crate) fn handle_topics_noted(&mut self, from: NodeId, version: TopicsVersion) {
        self.pubsub.sharing.handle_noted(&self.view, &mut self.queues, &mut self.stats, from, version);
    }

    /// Handles an update of another node's topics.
    pub(crate) fn handle_topics(&mut self, from: NodeId, update: &TopicsUpdate<'_>) {
        if update.has_sentinel_clients {
            self.pubsub.registry.note_sentinel_client();
        }
        self.pubsub.sharing.apply(&mut self.view, &mut self.peers, &mut self.stats, from, update);
    }

    /// Delivers a message to all subscribers in the cluster. The reply is the number of subscribers on reachable
    /// members, and at least 1 if an unreachable member that is not down may have subscribers.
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
        let &Publication { channel, payload, .. } = publication;
        if channel.len() > NAME_BYTES_MAX || channel.len() + payload.len() + AROUND > OPERATION_BYTES_MAX {
            append_error(out, "ERR The channel's name or the message is too long");
            return Submitted::Done;
        }
        // Only a responsive peer with a full queue makes the publisher retry: that peer does receive messages, but too
        // slowly.
        let is_slow =
            |peer: &Peer| peer.linked && now.mono_us < peer.heard_us + SILENCE_US && !peer.has_capacity();
        if self.pubsub.publications() + self.pending_operations() >= self.view.config.waiting_max
            || self.peers.iter().any(|(_, peer)| is_slow(peer))
        {
            // No subscriber has received the message, so the publisher may send it again.
            append_error(out, LINK_FULL);
            return Submitted::Failed(OpOutcome::NotRun(Unavailable::TryAgain));
        }
        match self.publish_as(Requester::Publisher(request_id), publication, out) {
            Submitted::Pending(_) => Submitted::Pending(payload.len()),
            submitted => submitted,
        }
    }

    /// Delivers the message of a committed script. The script cannot retry, so a node whose link is full misses the
    /// message.
    pub(super) fn publish_for_script(
        &mut self,
        OwnedPublication { sharded, channel, payload }: &OwnedPublication,
    ) {
        self.publish_as(
            Requester::Script,
            &Publication { sharded: *sharded, channel, payload },
            &mut Vec::new(),
        );
    }

    fn publish_as(
        &mut self,
        requester: Requester,
        publication: &Publication<'_>,
        out: &mut Vec<u8>,
    ) -> Submitted {
        let &Publication { sharded, channel, payload } = publication;
        self.stats.published += 1;
        let receivers = self.pubsub.deliver(&mut self.queues, &mut self.stats, publication);
        self.broadcast(
            requester,
            receivers,
            |view, node| view.subscribers.count_at(node, publication, view.now.mono_us),
            |number| Message::Publish { number, sharded, channel, payload },
            out,
        )
    }

    /// Asks all other nodes to kill their scripts. The local node has killed `killed` scripts.
    pub(crate) fn broadcast_kill(
        &mut self,
        request_id: RequestId,
        killed: u64,
        out: &mut Vec<u8>,
    ) -> Submitted {
        let request = |number| Message::KillScripts { number };
        self.broadcast(Requester::Killer(request_id), killed, |_, _| None, request, out)
    }

    /// Sends a request to all linked nodes, except those whose count is `expected` to be 0. The reply is made from the sum
    /// of their counts and `local_count`.
    fn broadcast<'m>(
        &mut self,
        requester: Requester,
        local_count: u64,
        expected: impl Fn(&NodeView, NodeId) -> Option<u64>,
        request: impl FnOnce(u64) -> Message<'m>,
        out: &mut Vec<u8>,
    ) -> Submitted {
        let Node { view, peers, router, pubsub, .. } = self;
        let (number, now_us) = (router.number(), view.now.mono_us);
        let (message, is_urgent) = (request(number), matches!(requester, Requester::Killer(_)));
        let (mut linked, mut awaited) = (SmallVec::<[NodeId; 8]>::new(), SmallVec::<[NodeId; 8]>::new());
        let mut is_incomplete = view.subscribers.members.iter().any(|&node| peers.get(node).is_none());
        for (node, peer) in peers.iter() {
            let expected: Option<u64> = expected(view, node);
            if expected == Some(0) {
                continue;
            }
            let is_sent =
                peer.linked && (is_urgent || peer.has_capacity()) && message.since() <= peers.level(node);
            if is_sent {
                linked.push(node);
            }
            // A joining node can have subscribers before the local partition table lists it. It gets the message, but
            // is only awaited if it is known to have some.
            let counts = expected.is_some() || view.table.members.contains_key(&node);
            if is_sent && counts && now_us < peer.heard_us + SILENCE_US {
                awaited.push(node);
            } else {
                is_incomplete |= expected.is_some() || view.table.is_live(node);
            }
        }
        linked.iter().for_each(|&node| peers.send(node, &message));
        let deadline_us = now_us + ANSWER_TIMEOUT_US.min(view.config.op_timeout_us);
        let waiting = Waiting { requester, receivers: local_count, is_incomplete, awaited, deadline_us };
        if waiting.awaited.is_empty() {
            write_total(&waiting, out);
            return Submitted::Done;
        }
        pubsub.await_answers(number, waiting);
        Submitted::Pending(0)
    }
}
