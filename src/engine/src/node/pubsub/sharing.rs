//! Keeps a copy of each node's [topics](Topics) at every node that is linked to it.
//!
//! A node numbers the versions of its topics, and version 0 is empty. It sends each change to the *holders* of copies. A
//! holder asks for a lease with each heartbeat, and the answer names the current version. The holder accepts the lease
//! only if its copy has reached that version. A holder that has missed a change, or has a new link, asks for all topics.
//!
//! **Invariant:** during its lease, a copy includes every confirmed subscription. A node therefore confirms a subscription
//! once each holder has noted it, or has no earlier lease left. A silent holder delays the confirmation by one lease at
//! most, and then knows by its own clock that its copy is void. Messages may be lost, repeated and reordered.

use crate::message::{Message, TopicsUpdate};
use crate::node::SharedView;
use crate::node::queues::WorkQueues;
use crate::peers::Peers;
use crate::stats::Stats;
use ringdove_core::ids::{Level, NodeId};
use ringdove_core::outcome::RequestId;
use ringdove_core::pubsub::{COPY_LEASE_US, Registry, TOPICS_BYTES_MAX, Topics, TopicsCopy, TopicsVersion};
use std::collections::{BTreeMap, VecDeque};

/// A holder asks for a lease at least this often, even if its ticks never coincide with its heartbeats.
const RENEWAL_US_MAX: u64 = COPY_LEASE_US / 3;

/// Another node that has a copy of this node's topics.
#[derive(Default)]
struct Holder {
    /// The latest version that the holder is known to have.
    noted: TopicsVersion,
    /// When the holder's lease ends at the latest.
    leased_until_us: u64,
    /// The holder is not sent all topics again before this time.
    resends_at_us: u64,
}

/// Another node of whose topics this node has a copy. The copy itself is in the node's view.
#[derive(Default)]
struct Source {
    version: TopicsVersion,
    /// Whether the copy may have missed a change, so that all topics are needed.
    has_gap: bool,
    /// When this node first asked for a lease on the present copy. Earlier leases were granted for a copy that is gone.
    first_asked_us: u64,
    /// When this node last asked for a lease.
    asked_us: u64,
}

/// A change of subscriptions that is not confirmed yet.
struct Unconfirmed {
    request_id: RequestId,
    version: TopicsVersion,
    /// When all leases on earlier versions have ended.
    deadline_us: u64,
}

/// Both sides of the exchange.
#[derive(Default)]
pub(crate) struct TopicSharing {
    version: TopicsVersion,
    holders: BTreeMap<NodeId, Holder>,
    sources: BTreeMap<NodeId, Source>,
    /// In the order of their versions.
    unconfirmed: VecDeque<Unconfirmed>,
}

impl TopicSharing {
    /// Passes the changes of the registry to the lanes and to the holders.
    #[inline(never)]
    pub(super) fn share(&mut self, registry: &mut Registry, view: &mut SharedView, peers: &mut Peers) {
        let Some(changed) = registry.take_changes() else { return };
        let after = self.version;
        self.version.0 += 1;
        view.edit_subscribers().local = registry.topics().clone();
        if self.holders.is_empty() {
            return;
        }
        // A holder that is left out finds the gap when it asks for its next lease.
        let counts = registry.topics().encode(&changed);
        if counts.len().max(registry.topics().bytes()) <= TOPICS_BYTES_MAX {
            let message = self.update(registry, after, None, &counts);
            for (&node, holder) in &self.holders {
                if view.now.mono_us < holder.leased_until_us && peers.has_capacity(node) {
                    peers.send(node, &message);
                }
            }
        }
    }

    fn update<'a>(
        &self,
        registry: &Registry,
        after: TopicsVersion,
        asked_us: Option<u64>,
        counts: &'a [u8],
    ) -> Message<'a> {
        let has_sentinel_clients = registry.has_sentinel_clients();
        Message::Topics(TopicsUpdate { after, version: self.version, asked_us, has_sentinel_clients, counts })
    }

    /// Completes a request once no other node relies on an earlier version than the current one. Returns false, and
    /// never completes the request, if that is already so.
    pub(super) fn await_holders(&mut self, request_id: RequestId, now_us: u64) -> bool {
        let (version, deadline_us) = (self.version, now_us + COPY_LEASE_US);
        let waits = !self.is_noted(version, now_us);
        if waits {
            self.unconfirmed.push_back(Unconfirmed { request_id, version, deadline_us });
        }
        waits
    }

    fn is_noted(&self, version: TopicsVersion, now_us: u64) -> bool {
        self.holders.values().all(|holder| holder.noted >= version || now_us >= holder.leased_until_us)
    }

    fn confirm(&mut self, queues: &mut WorkQueues, now_us: u64) {
        while let Some(&Unconfirmed { request_id, version, deadline_us }) = self.unconfirmed.front()
            && (now_us >= deadline_us || self.is_noted(version, now_us))
        {
            self.unconfirmed.pop_front();
            queues.complete(request_id, b"+OK\r\n".to_vec().into());
        }
    }

    /// Handles a holder's report of the version that it has.
    pub(super) fn handle_noted(
        &mut self,
        view: &SharedView,
        queues: &mut WorkQueues,
        stats: &mut Stats,
        from: NodeId,
        version: TopicsVersion,
    ) {
        if version > self.version {
            stats.refused.sequence += 1;
        } else if let Some(holder) = self.holders.get_mut(&from) {
            holder.noted = holder.noted.max(version);
            self.confirm(queues, view.now.mono_us);
        }
    }

    /// Grants a lease. A node with too many topics grants none, so the other nodes send it every message. If the
    /// holder may have missed a change, `before_gap` is the version that it has.
    pub(super) fn grant(
        &mut self,
        registry: &Registry,
        peers: &mut Peers,
        now_us: u64,
        to: NodeId,
        asked_us: u64,
        before_gap: Option<TopicsVersion>,
    ) {
        let topics = registry.topics();
        if topics.bytes() > TOPICS_BYTES_MAX {
            return;
        }
        let holder = self.holders.entry(to).or_default();
        let (after, counts) = if before_gap.is_none_or(|held| held >= self.version) {
            (self.version, Vec::new())
        } else if now_us >= holder.resends_at_us && peers.has_capacity(to) {
            // Allow a microsecond for each byte, so that repeated requests cannot fill a slow link.
            holder.resends_at_us = now_us + topics.bytes() as u64;
            (TopicsVersion(0), topics.encode(topics.iter()))
        } else {
            return;
        };
        holder.leased_until_us = now_us + COPY_LEASE_US;
        peers.send(to, &self.update(registry, after, Some(asked_us), &counts));
    }

    /// Applies another node's update to the copy of its topics.
    pub(super) fn apply(
        &mut self,
        view: &mut SharedView,
        peers: &mut Peers,
        stats: &mut Stats,
        from: NodeId,
        update: &TopicsUpdate<'_>,
    ) {
        let &TopicsUpdate { after, version, asked_us, counts, .. } = update;
        let Some(source) = self.sources.get_mut(&from) else { return stats.refused.unasked += 1 };
        if version > source.version {
            if after != source.version && after != TopicsVersion(0) {
                if !std::mem::replace(&mut source.has_gap, true) {
                    self.ask(peers, view.now.mono_us, from);
                }
                return;
            }
            let present = view.subscribers.copies.get(&from).filter(|_| after == source.version);
            let base: Topics = present.map(|copy| copy.topics.clone()).unwrap_or_default();
            let Ok(topics) = base.with_counts(counts) else { return stats.refused.malformed += 1 };
            view.edit_subscribers().copies.entry(from).or_default().topics = topics;
            source.version = version;
            peers.send(from, &Message::TopicsNoted(version));
        }
        if asked_us.is_some_and(|asked_us| (source.first_asked_us..=source.asked_us).contains(&asked_us)) {
            let copy: &mut TopicsCopy = view.edit_subscribers().copies.entry(from).or_default();
            copy.leased_us = copy.leased_us.max(asked_us);
            source.has_gap = false;
        }
    }

    /// Asks a node for a lease, if its build grants any.
    fn ask(&mut self, peers: &mut Peers, now_us: u64, node: NodeId) {
        if peers.level(node) < Level::TOPICS {
            return;
        }
        let new = || Source { has_gap: true, first_asked_us: now_us, ..Source::default() };
        let source = self.sources.entry(node).or_insert_with(new);
        source.asked_us = now_us;
        let (version, has_gap) = (source.version, source.has_gap);
        peers.send(node, &Message::TopicsPull { asked_us: now_us, version, has_gap });
    }

    /// Asks for the topics of a node with a new link.
    pub(crate) fn link_up(&mut self, peers: &mut Peers, now_us: u64, node: NodeId) {
        self.sources.entry(node).and_modify(|source| source.has_gap = true);
        self.ask(peers, now_us, node);
    }

    /// Renews leases, forgets nodes that are gone, and confirms the changes that waited for a lease to end.
    pub(crate) fn tick(&mut self, view: &mut SharedView, peers: &mut Peers, queues: &mut WorkQueues) {
        let now_us = view.now.mono_us;
        self.confirm(queues, now_us);
        self.holders.retain(|&node, holder| now_us < holder.leased_until_us || peers.linked(node));
        for (node, _) in self.sources.extract_if(.., |&node, _| peers.get(node).is_none()) {
            view.edit_subscribers().copies.remove(&node);
        }
        // A request that shares the frame of a heartbeat costs no packet.
        let due = self.sources.iter().filter(|&(&node, source)| {
            peers.linked(node)
                && (peers.is_heartbeat_due(node, now_us) || now_us >= source.asked_us + RENEWAL_US_MAX)
        });
        for node in due.map(|(&node, _)| node).collect::<Vec<NodeId>>() {
            self.ask(peers, now_us, node);
        }
    }
}
