//! Asks all nodes a question on behalf of a client, and adds up their answers.
//!
//! Nodes that are unreachable or run an earlier build are left out, as they are by PUBLISH.

use super::Interest;
use super::tracking::Recipient;
use crate::message::Message;
use crate::node::{Node, Output};
use crate::peers::Arrival;
use ringdove_core::clients::{ConnectionId, Query, Question, Tally, TrackingOptions};
use ringdove_core::ids::{Level, NodeId};
use ringdove_core::limits::BATCH_BYTES_MAX;
use ringdove_core::outcome::RequestId;
use ringdove_core::resp::{Proto, ReplyWriter};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

/// The answer of a member that has been silent for this long is not awaited.
const SILENCE_US: u64 = 1_000_000;
/// The maximum wait for an answer, which may have been lost.
const TIMEOUT_US: u64 = 2_000_000;
/// The maximum size of an answer that is sent to another node.
const ANSWER_BYTES_MAX: usize = 4 * BATCH_BYTES_MAX;
const TOO_LONG: &str = "ERR A node has too many channels to list them all; ask with a narrower pattern";

/// What happens when all nodes have answered, besides the reply.
#[derive(Debug)]
pub(crate) enum Purpose {
    /// Nothing.
    Reply,
    /// Tracking starts, unless the connection to redirect to was not found.
    Track(TrackingOptions),
    /// MONITOR starts.
    Monitor,
}

struct Pending {
    request_id: RequestId,
    query: Arc<Query>,
    purpose: Purpose,
    proto: Proto,
    awaited: BTreeSet<NodeId>,
    deadline_us: u64,
    /// `None` if an answer was too long to be sent.
    sum: Option<Tally>,
    /// The last node whose answer has counted a connection.
    found_at: Option<NodeId>,
}

/// The queries that wait for answers, by their numbers.
#[derive(Default)]
pub(super) struct Queries(BTreeMap<u64, Pending>);

impl Queries {
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The feeds that the clients of these queries are about to need.
    pub fn interest(&self) -> Interest {
        Interest {
            writes: self.0.values().any(|pending| matches!(pending.purpose, Purpose::Track(_))),
            commands: self.0.values().any(|pending| matches!(pending.purpose, Purpose::Monitor)),
        }
    }

    /// Drops the queries of a connection that has been closed.
    pub fn forget(&mut self, connection: ConnectionId) {
        self.0.retain(|_, pending| pending.request_id.sink != connection.0);
    }
}

impl Node {
    /// Asks this node and all linked nodes. The reply arrives as [`Output::Complete`].
    ///
    /// The feeds that `purpose` needs are requested first, on the same links. They therefore work when the reply arrives.
    pub(crate) fn ask_nodes(
        &mut self,
        request_id: RequestId,
        question: Question,
        purpose: Purpose,
        proto: Proto,
    ) {
        let (me, now_us, number) = (self.view.me, self.view.now.mono_us, self.router.number());
        let linked = self.peers.iter().filter(|(node, peer)| {
            peer.linked && peer.has_capacity() && self.peers.level(*node) >= Level::FEEDS
        });
        let linked: Vec<NodeId> = linked.map(|(node, _)| node).collect();
        let awaited = linked.iter().copied().filter(|&node| self.may_answer(node)).chain([me]).collect();
        let query = Arc::new(Query { from: me, number, question });
        let (deadline_us, sum) = (now_us + TIMEOUT_US, Some(Tally::default()));
        let pending = Pending {
            request_id,
            query: query.clone(),
            purpose,
            proto,
            awaited,
            deadline_us,
            sum,
            found_at: None,
        };
        self.clients.queries.0.insert(number, pending);
        self.update_interest();
        let message = Message::Query { number, question: Box::new(query.question.clone()) };
        linked.into_iter().for_each(|node| self.peers.send(node, &message));
        self.start_answering(query);
    }

    fn may_answer(&self, node: NodeId) -> bool {
        let peer =
            self.peers.get(node).filter(|peer| peer.linked && self.view.table.members.contains_key(&node));
        node == self.view.me || peer.is_some_and(|peer| self.view.now.mono_us < peer.heard_us + SILENCE_US)
    }

    /// Handles the query of another node.
    pub(crate) fn handle_query(&mut self, query: Query) {
        match self.peers.arrived(query.from, query.number) {
            Arrival::Again => self.stats.refused.sequence += 1,
            Arrival::Runnable | Arrival::Throttled => self.start_answering(Arc::new(query)),
        }
    }

    fn start_answering(&mut self, query: Arc<Query>) {
        match query.question.answer(self.pubsub.registry()) {
            Some(tally) => self.answer_query(&query, tally),
            None => self.queues.emit(Output::Query(query)),
        }
    }

    /// Gives this node's answer to a query.
    pub(crate) fn answer_query(&mut self, query: &Query, tally: Tally) {
        let &Query { from, number, ref question } = query;
        if from == self.view.me {
            return self.handle_tally(from, number, Some(tally));
        }
        if let Question::Redirect(target) = *question
            && tally.count(b"") > 0
        {
            self.clients.tracking.add_target(target, from, self.view.now.mono_us);
            self.update_interest();
        }
        let fits = tally.bytes() <= ANSWER_BYTES_MAX && self.peers.has_capacity(from);
        self.peers.send(from, &Message::Answer { number, tally: fits.then_some(tally) });
    }

    /// Adds a node's answer to the sum.
    pub(crate) fn handle_tally(&mut self, from: NodeId, number: u64, tally: Option<Tally>) {
        let Some(pending) = self.clients.queries.0.get_mut(&number) else { return };
        if !pending.awaited.remove(&from) {
            return;
        }
        if tally.as_ref().is_some_and(|tally| tally.count(b"") > 0) {
            pending.found_at = Some(from);
        }
        match (&mut pending.sum, tally) {
            (Some(sum), Some(tally)) => sum.add(tally),
            (sum, None) if matches!(pending.query.question, Question::Names(..)) => *sum = None,
            _ => {}
        }
        if pending.awaited.is_empty() {
            self.finish_query(number);
        }
    }

    /// Stops waiting for nodes that are gone or silent, or whose time is up.
    pub(super) fn tick_queries(&mut self) {
        let is_over = |pending: &Pending| {
            self.view.now.mono_us >= pending.deadline_us
                || !pending.awaited.iter().any(|&node| self.may_answer(node))
        };
        let over = self.clients.queries.0.iter().filter(|(_, pending)| is_over(pending));
        for number in over.map(|(&number, _)| number).collect::<Vec<u64>>() {
            self.finish_query(number);
        }
    }

    fn finish_query(&mut self, number: u64) {
        let Some(Pending { request_id, query, purpose, proto, sum, found_at, .. }) =
            self.clients.queries.0.remove(&number)
        else {
            return;
        };
        let (connection, mut reply) = (ConnectionId(request_id.sink), Vec::new());
        match &sum {
            Some(sum) => query.question.write_reply(sum, &mut ReplyWriter::new(&mut reply, proto)),
            None => ReplyWriter::new(&mut reply, proto).error(TOO_LONG),
        }
        match purpose {
            Purpose::Track(options) if options.redirect.is_none() || found_at.is_some() => {
                let node = found_at.filter(|&node| node != self.view.me && options.redirect.is_some());
                let recipient = Recipient { node, connection: options.redirect.unwrap_or(connection) };
                self.clients.tracking.start(connection, options, recipient);
                self.update_coverage();
            }
            Purpose::Monitor => drop(self.clients.monitors.insert(connection)),
            Purpose::Track(_) | Purpose::Reply => {}
        }
        self.queues.complete(request_id, reply.into());
    }
}
