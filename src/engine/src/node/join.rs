//! Decides which cluster a node without one asks to join, and when the node forms a cluster itself.
//!
//! Such a node has no partition table. Only members send tables, so that the table of a dead cluster doesn't survive
//! among nodes that were never part of it. A join request is binding: the node asks no other cluster until the request
//! is answered or has timed out. A node that a cluster lists is therefore really in that cluster.

use super::directories::StoreNews;
use super::recovery::Recovery;
use super::{JOIN_REPEAT_US, Node, Output, PROVISIONAL_US};
use crate::message::Message;
use crate::node::bootstrap::{Answer, Forming, Outlook, Reason, SeedAnswers};
use ringdove_core::ids::{Incarnation, NodeId, TableVersion};
use ringdove_core::mutants::Mutant;
use ringdove_core::table::{ClusterSettings, MemberStatus, Table, TableChange};
use ringdove_core::time::Now;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

/// A request to join is given up after this long without an answer.
const ASKED_US: u64 = 5_000_000;
/// For this long after it has formed, a single-node cluster may be abandoned even if a second node has joined it.
const YOUNG_US: u64 = 8_000_000;
/// How long `is_torn` delays a join request. A restarted node finds its former cluster within this time, because
/// members dial its address every 3 s.
const TORN_US: u64 = 6_000_000;
/// Time before a node asks a cluster that it has left to let it in again.
const SHUNNED_US: u64 = 15_000_000;
/// The maximum number of clusters in `Joining::seen`.
const SEEN_MAX: usize = 16;
/// How long the Raft log of a new cluster may take to start before the node tries to form a cluster again.
const FOUNDING_US: u64 = 10_000_000;
/// A member whose frames have named another cluster for this long has left this cluster. The delay gives a new member
/// time to install the first partition table that lists it.
const ASTRAY_US: u64 = 3_000_000;
/// A member leaves a cluster that doesn't serve yet once its founder has been silent for this time.
const FOUNDER_SILENCE_US: u64 = 5_000_000;

/// The result of dialling a seed's address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum DialResult {
    /// A link is up.
    Linked(NodeId),
    /// One of the two nodes refused the link.
    Refused,
    /// No answer.
    Silent,
}

/// The seeds as a driver found them. The node's own address is not among them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Seeds {
    /// The addresses that the seeds resolve to.
    pub found: Vec<(SocketAddr, DialResult)>,
    /// Seeds that don't resolve.
    pub unresolved: usize,
    /// Whether there are no seeds but this node's own literal address: it is meant to run alone.
    pub alone: bool,
    /// How many nodes the operator expects, if the seeds don't name them all.
    pub expected: Option<usize>,
}

/// State of a node that belongs to no cluster.
#[derive(Debug, Default)]
pub(crate) struct Joining {
    forming: Forming,
    /// The seed addresses; `None` if the seeds name no other node. With seeds, this node only joins a cluster that
    /// contains one of them.
    seeds: Option<BTreeSet<SocketAddr>>,
    /// The nodes that count as seeds: those that answered at a seed address, and returned nodes whose seeds name this
    /// node.
    seed_nodes: BTreeSet<NodeId>,
    /// The cluster that was asked, and until when no other one is asked.
    asked: Option<(Incarnation, u64)>,
    /// The latest tables of the clusters that linked nodes are in.
    seen: BTreeMap<Incarnation, Seen>,
    /// Since when `is_torn` has delayed the join request.
    torn_since_us: Option<u64>,
    /// The cluster that this node forms or has formed, and when.
    founded: Option<(Incarnation, u64)>,
    /// If the cluster had a single member when it admitted this node, that member.
    lone_founder: Option<NodeId>,
    /// The reason for waiting, as of the last answers of the seeds.
    waits_for: Option<Reason>,
    /// The last cluster that this node left, and until when it won't ask to rejoin. The cluster's members may not know
    /// yet that it has been abandoned.
    shunned: Option<(Incarnation, u64)>,
    /// The last cluster that this node formed and abandoned: its Raft log may still deliver its table.
    given_up: Option<Incarnation>,
}

/// The latest table of a cluster that doesn't list this node.
#[derive(Clone, Copy, Debug)]
struct Seen {
    version: TableVersion,
    /// Whether the cluster is serving and has a single member.
    is_lone: bool,
}

impl Joining {
    /// Notes the reason for waiting.
    pub(crate) fn wait_for(&mut self, reason: Reason) {
        self.waits_for = Some(reason);
    }
}

impl Node {
    /// Notes that there are seeds, before the first of them has answered.
    pub fn has_seeds(&mut self) {
        self.joining.seeds = Some(BTreeSet::new());
        self.joining.waits_for = Some(Reason::Silence);
    }

    /// Whether the seeds name other nodes, so that this node may belong to a larger cluster.
    pub(crate) fn is_given_seeds(&self) -> bool {
        self.joining.seeds.is_some()
    }

    /// Handles a round of dialing the seeds while this node has no cluster. Forms a cluster if the rules allow it, and
    /// returns the next step.
    pub fn seeds_answered(&mut self, now: Now, seeds: &Seeds, settings: ClusterSettings) -> Outlook {
        self.view.now = now;
        if let Some(recovery) = &mut self.recovery {
            let is_linked =
                |&(_, dialled): &(SocketAddr, DialResult)| matches!(dialled, DialResult::Linked(_));
            recovery.seeds_answered(seeds.unresolved == 0 && seeds.found.iter().all(is_linked));
            for &(_, dialled) in &seeds.found {
                if let DialResult::Linked(node) = dialled {
                    self.peers.send_control(node, &Message::Store(StoreNews::IsSeed));
                }
            }
            return Outlook::Wait(self.joining.waits_for.unwrap_or(Reason::Silence));
        }
        let own = self.member.quic;
        let found: BTreeSet<SocketAddr> = seeds.found.iter().map(|&(addr, _)| addr).collect();
        let names_others = !found.is_empty() || seeds.unresolved > 0;
        self.joining.seeds = names_others.then_some(found);
        for &(_, dialled) in &seeds.found {
            if let DialResult::Linked(node) = dialled {
                self.joining.seed_nodes.insert(node);
            }
        }
        let mut others: BTreeMap<SocketAddr, Answer> = BTreeMap::new();
        for &(addr, dialled) in &seeds.found {
            match dialled {
                DialResult::Linked(node) => {
                    // Identify the node by its advertised address, whichever address the seed resolves to.
                    let known = self.peers.get(node).and_then(|peer| peer.quic);
                    others.insert(known.unwrap_or(addr), self.answer_of(node));
                }
                DialResult::Refused => drop(others.insert(addr, Answer::Refuses)),
                DialResult::Silent => drop(others.entry(addr).or_insert(Answer::Silent)),
            }
        }
        // Only count linked nodes beyond the seeds if this node is meant to run alone or knows how many nodes to
        // expect. A name that resolves only to this node may resolve to others a moment later.
        if seeds.alone || seeds.expected.is_some() {
            let linked = self.peers.iter().filter(|(_, peer)| peer.linked);
            let met: Vec<(SocketAddr, NodeId)> =
                linked.filter_map(|(node, peer)| Some((peer.quic?, node))).collect();
            for (addr, node) in met {
                let answer = self.answer_of(node);
                others.entry(addr).or_insert(answer);
            }
        }
        others.remove(&own);
        let knows_none = |stated: Incarnation| stated.0 == 0;
        let linked = self.peers.iter().filter(|(_, peer)| peer.linked && peer.stated.is_some_and(knows_none));
        let answers = SeedAnswers {
            linked: linked.filter_map(|(_, peer)| peer.quic).collect(),
            others: others.into_iter().collect(),
            unresolved: seeds.unresolved,
            alone: seeds.alone || self.view.config.mutation.is(Mutant::FormUnanswered),
            expected: seeds.expected,
        };
        let outlook = self.joining.forming.decide(now.mono_us, own, &answers);
        self.joining.waits_for = match outlook {
            Outlook::Wait(reason) => Some(reason),
            Outlook::Form { .. } => None,
        };
        if let Outlook::Form { needed } = outlook
            && !self.leaving
            // Wait for the peers' clock readings, because a new cluster starts with the time of the majority.
            && !self.time.awaits_answers(now.mono_us)
            && self.view.table.incarnation.0 == 0
            && self.joining.founded.is_none_or(|(_, at_us)| now.mono_us >= at_us + FOUNDING_US)
        {
            let entropy = self.random();
            self.form(now, Incarnation::first(entropy), settings, needed);
        }
        outlook
    }

    /// Handles the news that `node`, which has returned with its data directory, has this node as a seed. The operator
    /// intends both for the same cluster, so `node` counts as a seed of this node too.
    pub(crate) fn is_seed_of(&mut self, node: NodeId) {
        if self.view.table.incarnation.0 == 0 && self.has_home(node) {
            self.joining.seed_nodes.insert(node);
        }
    }

    fn answer_of(&self, node: NodeId) -> Answer {
        match self.peers.get(node).and_then(|peer| peer.stated) {
            None => Answer::Silent,
            // The node is about to restart its cluster, which this node can then join.
            Some(Incarnation(0)) if self.has_home(node) => Answer::InCluster,
            // The node may have a data directory that it hasn't announced yet.
            Some(Incarnation(0)) if !self.peers.builds.has_told(node) => Answer::Silent,
            Some(Incarnation(0)) => Answer::NoCluster,
            Some(_) => Answer::InCluster,
        }
    }

    /// Forms a cluster of this one node. It begins to serve once `needed` nodes, this one included, have answered in
    /// it; until then this node abandons it for any other that it meets.
    ///
    /// A cluster formed for a single node serves at once. It is still provisional for a minute, while no other node
    /// joins: so a node that is restarted with the options of its first start returns to its cluster.
    pub fn form(&mut self, now: Now, incarnation: Incarnation, settings: ClusterSettings, needed: usize) {
        self.view.now = now;
        self.begin_time(incarnation);
        self.founded(incarnation);
        self.needed = needed;
        self.controller.hold_back(needed > 1);
        // A cluster that is written to disk is never abandoned.
        let is_final = needed > 1 || self.view.config.keeps_journal;
        self.alone_until_us = if is_final { 0 } else { now.mono_us + PROVISIONAL_US };
        let mut table = Table::new(incarnation, settings);
        table.apply(&[TableChange::PutMember(self.member.clone())]);
        table.level = self.first_level();
        self.join_log(incarnation, table.level);
        self.outputs.push_back(Output::Form(Box::new(table)));
    }

    /// Records that this node is forming the cluster of `incarnation`.
    pub(crate) fn founded(&mut self, incarnation: Incarnation) {
        self.joining.founded = Some((incarnation, self.view.now.mono_us));
        self.joining.asked = None;
    }

    /// Whether a node without a cluster may accept this table from its Raft log.
    pub(crate) fn awaits_table(&self, table: &Table) -> bool {
        let me = self.view.me;
        let founded =
            self.has_founded(table.incarnation) || self.recovery.as_ref().is_some_and(Recovery::is_entering);
        let asked = self.joining.asked.is_some_and(|(asked, _)| asked.same_lineage(table.incarnation));
        // A node that has no seeds, and has neither formed nor asked a cluster, accepts the cluster in its Raft log.
        let Joining { seeds, founded: own, asked: other, given_up, .. } = &self.joining;
        let is_first = seeds.is_none() && own.is_none() && other.is_none() && given_up.is_none();
        table.members.contains_key(&me)
            && self.recovery.as_ref().is_none_or(|recovery| recovery.accepts(table))
            && (founded || is_first || (asked && self.joining.given_up != Some(table.incarnation)))
    }

    /// Whether this node may join the cluster of `incarnation`: one of its seeds is in that cluster, or the seeds name
    /// no other node. A returning node may only join the cluster of its directory.
    fn is_confirmed(&self, incarnation: Incarnation) -> bool {
        if self.is_returning() {
            return self.may_return_to(incarnation);
        }
        let Some(seeds) = &self.joining.seeds else { return true };
        self.peers.iter().any(|(node, peer)| {
            let is_seed = self.joining.seed_nodes.contains(&node)
                || peer.quic.is_some_and(|quic| seeds.contains(&quic));
            is_seed && peer.linked && peer.stated.is_some_and(|stated| stated.same_lineage(incarnation))
        })
    }

    fn shuns(&self, incarnation: Incarnation) -> bool {
        let now_us = self.view.now.mono_us;
        self.joining.shunned.is_some_and(|(shunned, until_us)| shunned == incarnation && now_us < until_us)
    }

    /// The linked nodes that are in a cluster, each with its incarnation.
    pub(crate) fn linked_members(&self) -> impl Iterator<Item = (NodeId, Incarnation)> {
        let linked = self.peers.iter().filter(|&(node, peer)| peer.linked && !self.directories.refuses(node));
        linked.filter_map(|(node, peer)| Some((node, peer.stated.filter(|stated| stated.0 != 0)?)))
    }

    /// The linked nodes that are in the cluster of this lineage.
    pub(super) fn linked_in(&self, incarnation: Incarnation) -> Vec<NodeId> {
        let is_in = |(node, stated): (NodeId, Incarnation)| stated.same_lineage(incarnation).then_some(node);
        self.linked_members().filter_map(is_in).collect()
    }

    /// Chooses the cluster to ask next. Prefers a different cluster than `last`, and then the one with the most linked
    /// nodes.
    fn choose_cluster(&self, last: Option<Incarnation>) -> Option<Incarnation> {
        let mut sizes: BTreeMap<Incarnation, usize> = BTreeMap::new();
        for (_, stated) in self.linked_members().filter(|&(_, stated)| !self.shuns(stated)) {
            *sizes.entry(stated).or_default() += 1;
        }
        let is_last = |incarnation: Incarnation| last.is_some_and(|last| last.same_lineage(incarnation));
        let confirmed = sizes.into_iter().filter(|&(incarnation, _)| self.is_confirmed(incarnation));
        let chosen = confirmed.max_by_key(|&(incarnation, size)| (!is_last(incarnation), size, incarnation));
        chosen.map(|(incarnation, _)| incarnation)
    }

    /// Asks to join, if a linked node is in a cluster.
    pub(crate) fn tick_joining(&mut self, now: Now) {
        let now_us = now.mono_us;
        if self.view.table.incarnation.0 != 0
            || self.leaving
            || self.recovery.as_ref().is_some_and(|recovery| !recovery.may_join())
            || now_us < self.last_join_us.saturating_add(JOIN_REPEAT_US) && self.last_join_us != 0
        {
            return;
        }
        let asked = self.joining.asked;
        let still = asked.filter(|&(asked, until_us)| now_us < until_us && !self.linked_in(asked).is_empty());
        let asked = match still {
            Some(asked) => asked,
            None => match self.choose_cluster(asked.map(|(asked, _)| asked)) {
                Some(chosen) if self.is_torn(now, chosen) => return,
                Some(chosen) => (chosen, now_us + ASKED_US),
                None => {
                    self.joining.asked = None;
                    return;
                }
            },
        };
        self.joining.torn_since_us = None;
        self.joining.asked = Some(asked);
        self.last_join_us = now_us;
        let members = self.linked_in(asked.0);
        let join = Message::Join { member: Box::new(self.member.clone()), relayed: false };
        for node in self.relays_among(members) {
            self.peers.send_control(node, &join);
            self.pull_table(node);
        }
    }

    /// Whether to delay asking the cluster `chosen`, because it has a single node while other linked nodes are in a
    /// different cluster. The single node may have been restarted, and be about to rejoin that other cluster.
    fn is_torn(&mut self, now: Now, chosen: Incarnation) -> bool {
        if self.linked_members().all(|(_, stated)| stated.same_lineage(chosen)) {
            return false;
        }
        for node in self.linked_in(chosen) {
            self.pull_table(node);
        }
        let since_us = *self.joining.torn_since_us.get_or_insert(now.mono_us);
        let is_lone = self.joining.seen.get(&chosen).is_none_or(|seen| seen.is_lone);
        is_lone && now.mono_us < since_us + TORN_US
    }

    /// The incarnation and table version that this node has seen of another node's cluster.
    pub(crate) fn has_seen(&self, of: NodeId) -> (Incarnation, TableVersion) {
        let stated = self.peers.get(of).and_then(|peer| peer.stated).unwrap_or_default();
        self.joining.seen.get(&stated).map_or_else(Default::default, |seen| (stated, seen.version))
    }

    /// A node without a cluster has received a table. Returns whether it is to be installed.
    pub(crate) fn takes_first_table(&mut self, table: &Table) -> bool {
        if self.leaving || self.shuns(table.incarnation) || !self.is_confirmed(table.incarnation) {
            return false;
        }
        let (now_us, incarnation) = (self.view.now.mono_us, table.incarnation);
        let asked = self.joining.asked.filter(|&(_, until_us)| now_us < until_us);
        if asked.is_some_and(|(asked, _)| !asked.same_lineage(incarnation)) {
            return false;
        }
        if table.members.contains_key(&self.view.me) {
            return self.recovery.as_ref().is_none_or(|recovery| recovery.accepts(table));
        }
        let seen = Seen { version: table.version, is_lone: table.has_begun() && table.members.len() == 1 };
        if self.joining.seen.len() >= SEEN_MAX {
            self.joining.seen.clear();
        }
        self.joining.seen.insert(incarnation, seen);
        // Connect now, because the members start to send data as soon as their table lists this node.
        for member in table.members.values().filter(|member| member.status != MemberStatus::Down) {
            self.maintain(member.node, member.quic);
        }
        if asked.is_none() {
            self.last_join_us = 0;
        }
        false
    }

    /// Whether this node would abandon its cluster for another: its cluster doesn't serve yet, or this node has
    /// just formed it for itself alone.
    pub(crate) fn is_provisional(&self) -> bool {
        let now_us = self.view.now.mono_us;
        self.view.table.incarnation.0 == 0 || !self.has_begun || now_us < self.alone_until_us
    }

    /// Whether this node may switch to the cluster `other`, whose table `from` has sent. A node that joined a cluster
    /// which is still forming stays until the founder has switched, because the founder relies on it. A member of this
    /// cluster can't pass on another cluster's table unless it has itself switched.
    pub(crate) fn may_turn_to(&self, from: NodeId, other: Incarnation) -> bool {
        if self.view.table.members.contains_key(&from) && !self.strays(from) {
            return false;
        }
        let founded = self.has_founded(self.view.table.incarnation);
        self.is_provisional() && (founded || self.alone_until_us > 0) && self.is_confirmed(other)
    }

    /// Whether all frames from `node` have named another cluster, or none, for the duration of a lease.
    fn strays(&self, node: NodeId) -> bool {
        let now_us = self.view.now.mono_us;
        let long = |since_us: u64| now_us >= since_us + self.view.config.peers.lease_us;
        self.peers.get(node).is_some_and(|peer| peer.linked && peer.astray_us.is_some_and(long))
    }

    /// Sets `lone_founder` from the first table that this node installs in a cluster.
    pub(crate) fn note_first_table(&mut self, table: &Table) {
        let me = self.view.me;
        let mut others = table.members.values().filter(|member| member.node != me);
        self.joining.lone_founder = match (others.next(), others.next()) {
            (Some(other), None) if other.status == MemberStatus::Up && table.carried_by.is_none() => {
                Some(other.node)
            }
            _ => None,
        };
    }

    fn has_founded(&self, incarnation: Incarnation) -> bool {
        self.joining.founded.is_some_and(|(founded, _)| founded == incarnation)
    }

    /// Whether `node` has answered since this node entered the current incarnation.
    fn has_answered(&self, node: NodeId) -> bool {
        let peers = &self.peers;
        node != self.view.me && peers.linked(node) && peers.answered_us(node) > self.entered_us
    }

    /// The number of members that have answered since this node entered the current incarnation, including itself.
    fn answering(&self) -> usize {
        1 + self.view.table.members.keys().filter(|&&node| self.has_answered(node)).count()
    }

    /// Reports to the controller which members have switched to another cluster: they are alive, but never answer
    /// in this one.
    pub(crate) fn tell_of_strays(&mut self, now: Now) {
        let strays: Vec<(NodeId, bool)> = self
            .view
            .table
            .members
            .keys()
            .filter_map(|&node| {
                let peer = self.peers.get(node)?;
                let long = peer.astray_us.is_some_and(|since_us| now.mono_us >= since_us + ASTRAY_US);
                Some((node, peer.linked && long))
            })
            .collect();
        for (node, strayed) in strays {
            self.controller.strayed(now, node, strayed);
        }
    }

    /// The reason why this node is in no cluster yet, or in one that doesn't serve yet.
    pub fn waits_for(&self) -> Option<Reason> {
        if self.view.table.incarnation.0 == 0 {
            return self.joining.waits_for;
        }
        let answered = self.answering();
        // Only the node that formed the cluster knows how many it waits for.
        let needed = if self.leading { self.needed } else { answered + 1 };
        (!self.has_begun).then_some(Reason::Nodes { answered, needed })
    }

    /// Checks whether the cluster that this node is in can still begin to serve. If not, returns the reason
    /// for leaving it.
    pub(crate) fn tick_provisional(&mut self, now: Now) -> Option<&'static str> {
        let table = self.view.table.clone();
        if table.incarnation.0 == 0 {
            return None;
        }
        let me = self.view.me;
        let is_young = now.mono_us < self.entered_us + YOUNG_US;
        if self.alone_until_us > 0
            && ((self.answering() > 1 && !is_young) || now.mono_us >= self.alone_until_us)
        {
            self.alone_until_us = 0;
            self.outputs.push_back(Output::TableChanged);
        }
        if self.has_begun {
            // The founder had formed a single-node cluster, and has since found the cluster that it belongs to.
            let turned = |node: NodeId| {
                let peer = self.peers.get(node);
                self.strays(node) && peer.is_some_and(|peer| peer.stated.is_some_and(|stated| stated.0 != 0))
            };
            if is_young && table.members.len() == 2 && self.joining.lone_founder.is_some_and(turned) {
                return Some("the node that formed it for itself has joined another one");
            }
            return None;
        }
        if self.leading {
            let lately_us = now.mono_us.saturating_sub(self.view.config.peers.lease_us);
            let answers = |node: NodeId| self.has_answered(node) && self.peers.answered_us(node) >= lately_us;
            let answering = 1 + table.members.keys().filter(|&&node| answers(node)).count();
            if answering >= self.needed && self.controller.holds_back() {
                tracing::info!(nodes = answering, "enough nodes have joined; the cluster begins to serve");
                self.controller.hold_back(false);
                self.controller.tick(now);
            }
            return None;
        }
        if self.has_founded(table.incarnation) {
            // This node formed it, and is not the Raft leader yet.
            return None;
        }
        // Only the founder can start the cluster serving, so leave if the founder is gone.
        let founder = self.peers.leader;
        let has_turned = |node: NodeId| {
            self.peers.get(node).is_some_and(|peer| {
                peer.linked && peer.stated.is_some_and(|stated| !stated.same_lineage(table.incarnation))
            })
        };
        let turned_away = match founder {
            Some(founder) => has_turned(founder),
            None => table.members.keys().all(|&node| node == me || has_turned(node)),
        };
        let heard_us = founder.map_or(0, |founder| self.peers.answered_us(founder)).max(self.entered_us);
        let is_over = turned_away || now.mono_us >= heard_us + FOUNDER_SILENCE_US;
        is_over.then_some("the node that formed it has left before it began to serve")
    }

    /// This node leaves its cluster, and looks for one as after its start. Returns the empty table of a node without
    /// a cluster.
    pub(crate) fn forgets_cluster(&mut self, reason: &str) -> Table {
        let former = self.view.table.clone();
        tracing::warn!(incarnation = %former.incarnation, reason, "leaving the cluster; looking for another one");
        if self.has_founded(former.incarnation) {
            self.joining.given_up = Some(former.incarnation);
        }
        self.time.leave();
        self.joining.shunned = Some((former.incarnation, self.view.now.mono_us + SHUNNED_US));
        self.joining.founded = None;
        self.joining.asked = None;
        self.joining.seen.clear();
        self.joining.forming = Forming::default();
        self.alone_until_us = 0;
        self.last_join_us = 0;
        Table::new(Incarnation(0), former.settings)
    }
}
