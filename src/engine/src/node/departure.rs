//! Removes this node from its cluster gracefully. If the node holds the only replica of some keys, it first waits for
//! another node to take them over, provided that one can be expected.

use super::{Node, Output};
use crate::context::NodeView;
use crate::controller::Controller;
use crate::lane::Lanes;
use crate::membership::Membership;
use crate::peers::Peers;
use ringdove_core::ids::NodeId;
use ringdove_core::mutants::Mutant;
use ringdove_core::table::{MemberStatus, Table};
use ringdove_core::time::Now;
use std::collections::BTreeSet;

/// The data for which this node has the only in-sync replica.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UnreplicatedData {
    /// The number of partitions.
    pub partitions: usize,
    /// The number of keys in these partitions.
    pub keys: u64,
}

/// How often a leaving node repeats the warning that it is waiting.
const WARN_REPEAT_US: u64 = 5_000_000;
/// Time that the last nodes of a cluster wait for a node that can take their keys over.
const SUCCESSOR_WAIT_US: u64 = 10_000_000;
/// A cluster with only one member for this time counts as a single node: no replacement is expected.
const SINGLE_NODE_US: u64 = 60_000_000;

/// A node that has nothing to hand over waits at most this long for the table to record that it is leaving. The wait is
/// limited because there may be no leader.
const ANNOUNCE_US: u64 = 3_000_000;

/// The maximum age of the key counts that members report. When all members are leaving, a count of zero may be
/// outdated, so the leader assumes for this long that the cluster has keys.
const KEY_COUNT_AGE_US: u64 = 1_000_000;

/// How far a node has come in leaving its cluster.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Stage {
    #[default]
    Staying,
    Leaving,
    Left,
}

/// Decides when a node that was asked to leave its cluster may exit.
#[derive(Debug, Default)]
pub(crate) struct Departure {
    stage: Stage,
    /// When this node was asked to leave.
    began_us: u64,
    /// The members that were leaving at the same time. They never return, even if the table lists them as down later.
    also_leaving: BTreeSet<NodeId>,
    /// When the warning about data that would be lost was last logged.
    warned_us: u64,
    /// When the cluster last had more than one member.
    had_peers_us: Option<u64>,
    /// Since when no member has been able to take over this node's keys.
    no_successor_since_us: Option<u64>,
    /// Until when this node waits for a new node to take over its keys, once no member can.
    wait_until_us: Option<u64>,
}

impl Departure {
    /// Starts to leave. Does nothing if this node was asked to leave before.
    pub(crate) fn begin(&mut self, now: Now) {
        if self.stage == Stage::Staying {
            self.stage = Stage::Leaving;
            self.began_us = now.mono_us;
        }
    }

    /// Whether this node was asked to leave. This stays true after the node has left.
    pub(crate) fn is_requested(&self) -> bool {
        self.stage != Stage::Staying
    }

    /// Completes the departure if the change from `before` to `table` removes this node. Returns true if the node has
    /// left in this call.
    pub(crate) fn finish_if_removed(&mut self, me: NodeId, before: &Table, table: &Table) -> bool {
        let is_done =
            self.is_leaving() && before.members.contains_key(&me) && !table.members.contains_key(&me);
        if is_done {
            self.stage = Stage::Left;
        }
        is_done
    }

    /// Whether this node was asked to leave and has not left yet.
    pub(crate) fn is_leaving(&self) -> bool {
        self.stage == Stage::Leaving
    }

    /// When all members are leaving, decides whether to keep waiting for a new node that could take over their data.
    /// The wait helps when a deployment stops all old nodes shortly before it starts the new ones.
    fn expects_successors(&mut self, view: &NodeView, peers: &Peers, now: Now, has_keys: bool) -> bool {
        let expects = has_keys && self.may_be_replaced(view, peers, now);
        expects && now.mono_us < *self.wait_until_us.get_or_insert(now.mono_us + SUCCESSOR_WAIT_US)
    }

    /// Whether a new node may join soon: the cluster has recently had several members, or such a node is linked.
    fn may_be_replaced(&self, view: &NodeView, peers: &Peers, now: Now) -> bool {
        let table = &view.table;
        let had_peers = self.had_peers_us.is_some_and(|since_us| now.mono_us < since_us + SINGLE_NODE_US);
        had_peers
            || peers.iter().any(|(node, peer)| {
                let fits =
                    peer.stated.is_some_and(|stated| stated.0 == 0 || stated.same_lineage(table.incarnation));
                peer.linked && fits && !table.members.contains_key(&node) && !table.is_retired(node)
            })
    }

    /// Whether a leaving node keeps waiting, although no reachable member can take over its data. An absent member may
    /// return or be replaced. `--drain-timeout` limits the wait.
    fn waits_for_successors(
        &mut self,
        view: &NodeView,
        peers: &Peers,
        controller: &Controller,
        only: UnreplicatedData,
    ) -> bool {
        let (me, now) = (view.me, view.now);
        let stays = |node: NodeId| node != me && !self.also_leaving.contains(&node);
        let successors = view.table.successors().any(|member| stays(member.node))
            || self.expects_successors(view, peers, now, only.keys > 0);
        // The only voter waits even without keys, because the Raft log ends with it. The other member may have received
        // all the data without knowing that yet.
        let decides = controller.voters() == [me];
        let waits = successors && (only.keys > 0 || decides);
        if only.keys > 0 && (!waits || now.mono_us >= self.warned_us + WARN_REPEAT_US) {
            self.warned_us = now.mono_us;
            let UnreplicatedData { partitions, keys } = only;
            match waits {
                true => tracing::warn!(
                    partitions,
                    keys,
                    "leaving: waiting for another node to take over the only replicas of these keys"
                ),
                false if view.table.has_store(me) => tracing::warn!(
                    partitions,
                    keys,
                    "no node can take over these keys: this node stays a member, and keeps them in its data directory"
                ),
                false => tracing::warn!(
                    partitions,
                    keys,
                    "leaving as the last node: the keys that it holds are lost"
                ),
            }
        }
        waits
    }
}

/// Whether any member is known to hold keys.
fn cluster_has_keys(view: &NodeView, peers: &Peers) -> bool {
    let others = view.table.members.keys().filter_map(|&node| peers.get(node));
    peers.load.keys > 0 || others.into_iter().any(|peer| peer.linked && peer.load.keys > 0)
}

impl Node {
    /// The number of partitions that still have a replica on this node. Shows the progress of leaving.
    pub fn held(&self) -> usize {
        self.view.table.partitions.iter().filter(|assignment| assignment.holds(self.view.me)).count()
    }

    /// Records whether the cluster has other members. On the Raft leader, also tells the controller whether to expect a
    /// node that can take over the data of leaving members.
    pub(super) fn track_successors(&mut self, now: Now) {
        let Node { view, peers, departure, .. } = self;
        let table = &view.table;
        if table.members.len() > 1 {
            departure.had_peers_us = Some(now.mono_us);
        }
        if self.voting.is_leader() {
            let expects = match table.successors().next() {
                // The controller must expect a new node to take over the data before the last member is marked as
                // leaving, because one Raft entry may mark all members at once.
                Some(_) => {
                    departure.no_successor_since_us = None;
                    departure.may_be_replaced(view, peers, now)
                }
                None => {
                    let since_us = *departure.no_successor_since_us.get_or_insert(now.mono_us);
                    let may_have_keys =
                        now.mono_us < since_us + KEY_COUNT_AGE_US || cluster_has_keys(view, peers);
                    departure.expects_successors(view, peers, now, may_have_keys)
                }
            };
            self.controller.expect_successors(expects);
        }
    }

    /// Watches for successors, and completes this node's departure if there is no other node to wait for.
    pub(crate) fn tick_departure(&mut self, lanes: &Lanes, now: Now) {
        self.track_successors(now);
        let Node { view, peers, membership, controller, departure, queues, .. } = self;
        if !departure.is_leaving() {
            return;
        }
        let (me, table) = (view.me, &view.table);
        let leavers = table.members.values().filter(|member| member.status == MemberStatus::Leaving);
        departure.also_leaving.extend(leavers.map(|member| member.node));
        let reached = || {
            let is_reached = |node: NodeId| membership.is_alive(node) || peers.linked(node);
            table.members.values().filter(move |member| member.node != me && is_reached(member.node))
        };
        // If this node ended before the table records that it leaves, the other members would wait for its return.
        let is_expected = table.members.get(&me).is_some_and(|member| member.status == MemberStatus::Up);
        let has_time = now.mono_us < departure.began_us + ANNOUNCE_US;
        if is_expected && has_time && reached().next().is_some() {
            return;
        }
        // Only reachable members can take partitions over. An unreachable member may have ended before it could report
        // that it was leaving too.
        let alone = !reached().any(|member| member.status == MemberStatus::Up && member.weight > 0);
        // This node was never admitted, or has missed its removal: no other node waits for it.
        let is_unlisted = !table.members.contains_key(&me);
        if !is_unlisted && !alone {
            return;
        }
        let data = unreplicated(view, peers, membership, lanes);
        if !departure.waits_for_successors(view, peers, controller, data) {
            departure.stage = Stage::Left;
            queues.emit(Output::Left);
        }
    }
}

/// The data that would be lost with this node, because no other reachable, `Up` member has an in-sync replica.
pub(crate) fn unreplicated(
    view: &NodeView,
    peers: &Peers,
    membership: &Membership,
    lanes: &Lanes,
) -> UnreplicatedData {
    let NodeView { me, ref table, ref config, .. } = *view;
    let relies = config.mutation.is(Mutant::RelyOnLeavers);
    let stays = |member: NodeId| match table.members.get(&member).map(|member| member.status) {
        Some(MemberStatus::Up) => true,
        Some(MemberStatus::Leaving) => relies,
        Some(MemberStatus::Down) | None => false,
    };
    let is_reached = |member: NodeId| {
        member != me && stays(member) && (membership.is_alive(member) || peers.linked(member))
    };
    let mut only = UnreplicatedData::default();
    for (assignment, figures) in table.partitions.iter().zip(lanes.figures()) {
        if figures.has_replica
            && assignment.isr.contains(&me)
            && !assignment.isr.iter().any(|&member| is_reached(member))
        {
            only.partitions += 1;
            only.keys += figures.keys;
        }
    }
    only
}
