//! Tells supervisors whether a node may be stopped, and whether this node has received its replicas.

use super::EngineView;
use crate::node::{FaultyLink, Node};
use ringdove_core::ids::{NodeId, PartitionId};
use ringdove_core::sort;
use ringdove_core::table::{Assignment, MemberStatus};
use std::collections::{BTreeMap, BTreeSet};

/// After this node has entered a cluster, the leader's heartbeats include its replicas within this time.
const PLANNED_WITHIN_US: u64 = 2_000_000;
/// The stops of at most this many members are compared with the faulty links. The best linked members matter most.
const STOPS_MAX: usize = 8;

impl EngineView<'_> {
    /// The reasons why the cluster would lose data or its majority without one more node. If there are none, any one
    /// node may be stopped.
    pub fn stop_obstacles(&self) -> Vec<String> {
        self.obstacles_to_stop(None)
    }

    /// The reasons why the cluster would lose data or its majority without the member `only`, or else without any one member.
    pub fn obstacles_to_stop(&self, only: Option<NodeId>) -> Vec<String> {
        let table = self.table();
        if !table.is_live(self.me()) || !table.has_begun() {
            return vec!["this node is not a member of a running cluster".to_owned()];
        }
        if !self.node.can_commit() {
            return vec!["this node reaches no leader with a majority".to_owned()];
        }
        let is_spare = |held: &Assignment| {
            only.is_some_and(|node| !held.isr.contains(&node))
                || held.isr.iter().filter(|&&node| self.stays(node)).count() >= 2
        };
        let replicas = match table.partitions.iter().filter(|held| !is_spare(held)).count() {
            0 => None,
            1 => Some("1 partition has fewer than 2 replicas in sync".to_owned()),
            partitions => Some(format!("{partitions} partitions have fewer than 2 replicas in sync")),
        };
        replicas.into_iter().chain(self.lack_of_voters(only)).chain(self.lack_of_links(only)).collect()
    }

    /// Explains why the remaining members would depend on a faulty link, if they would. They need a group with usable links between
    /// all its members, which has a majority and the copies that writes need.
    fn lack_of_links(&self, only: Option<NodeId>) -> Option<String> {
        let (table, voters, health) = (self.table(), self.voters(), &self.node.link_health);
        let mut links: Vec<FaultyLink> = self.faulty_links();
        links.retain(|link| link.report.is_useless());
        links.first()?;
        let touches = |link: &FaultyLink, node: NodeId| link.node == node || link.report.peer == node;
        let rank = |node: NodeId| {
            2 * links.iter().filter(|it| touches(it, node)).count()
                + usize::from(!voters.all().contains(&node))
        };
        let mut members: Vec<(usize, NodeId)> =
            table.live_members().map(|it| (rank(it.node), it.node)).collect();
        sort::by(&mut members, Ord::cmp);
        let members = || members.iter().map(|&(_, node)| node);
        members().filter(|&node| only.is_none_or(|it| it == node)).take(STOPS_MAX).find_map(|stopped| {
            let FaultyLink { node, report } = links.iter().find(|link| !touches(link, stopped))?;
            let mut group: Vec<NodeId> = Vec::new();
            for node in members().filter(|&node| node != stopped) {
                if !group.iter().any(|&other| health.is_useless(node, other)) {
                    group.push(node);
                }
            }
            let suffices: bool = voters.have_majority(|voter| group.contains(&voter))
                && 2 * group.len() >= members().count()
                && group.iter().filter(|node| table.members[node].weight > 0).count()
                    >= table.replicas_needed();
            let [stopped, a, b] = [stopped, *node, report.peer].map(|node| table.name_of(node));
            let kind: &str = if report.is_broken { "broken" } else { "lossy" };
            (!suffices).then(|| {
                format!("without {stopped}, the cluster would depend on the {kind} link between {a} and {b}")
            })
        })
    }

    /// The zones whose loss would stop the cluster or some of its partitions, each with the reason.
    pub fn critical_zones(&self) -> BTreeMap<String, String> {
        let zones: BTreeSet<&str> =
            self.table().live_members().filter_map(|member| member.zone.as_deref()).collect();
        zones.into_iter().filter_map(|zone| Some((zone.to_owned(), self.reliance_on(zone)?))).collect()
    }

    /// Explains why the cluster needs the members of `zone`, if it does.
    fn reliance_on(&self, zone: &str) -> Option<String> {
        let (table, quorum) = (self.table(), self.voters());
        let is_inside =
            |node: NodeId| table.members.get(&node).is_some_and(|it| it.zone.as_deref() == Some(zone));
        let remains = |node: NodeId| table.is_live(node) && !is_inside(node);
        if table.requires_majority() {
            let members: usize = table.live_members().count();
            let inside: usize = table.live_members().filter(|member| is_inside(member.node)).count();
            if 2 * inside >= members {
                return Some(format!(
                    "it has {inside} of the {members} members that are up, and the others are no majority"
                ));
            }
            let voters: Vec<NodeId> = quorum.all();
            if !voters.is_empty() && !quorum.have_majority(remains) {
                let (left, all) = (voters.iter().filter(|&&node| remains(node)).count(), voters.len());
                return Some(format!("only {left} of the {all} voters would remain"));
            }
            let (owners, needed) =
                (table.owners().filter(|it| remains(it.node)).count(), table.replicas_needed());
            if owners < needed {
                return Some(format!("writes need {needed} members with data, and {owners} would remain"));
            }
        }
        let is_confined = |held: &Assignment| {
            held.isr.iter().any(|&node| is_inside(node)) && !held.isr.iter().any(|&node| remains(node))
        };
        let confined: usize = table.partitions.iter().filter(|held| is_confined(held)).count();
        (confined > 0).then(|| format!("it has the only in-sync replicas of {confined} of the partitions"))
    }

    /// Whether a member answers, and is not about to leave.
    fn stays(&self, node: NodeId) -> bool {
        let is_up = self.table().members.get(&node).is_some_and(|member| member.status == MemberStatus::Up);
        is_up && self.node.contact.is_responsive(&self.node.cx, node)
    }

    /// Explains why the voters would have no majority without one more of them, if the cluster needs a majority.
    fn lack_of_voters(&self, only: Option<NodeId>) -> Option<String> {
        let (table, quorum) = (self.table(), self.voters());
        let voters = quorum.all();
        let is_spare = |&stopped: &NodeId| {
            quorum.have_majority(|node| node != only.unwrap_or(stopped) && self.stays(node))
        };
        if !table.requires_majority() || (!voters.is_empty() && voters.iter().all(is_spare)) {
            return None;
        }
        let staying = voters.iter().filter(|&&node| self.stays(node)).count();
        let down = voters.iter().filter_map(|node| table.members.get(node));
        let down: Vec<&str> =
            down.filter(|member| member.status == MemberStatus::Down).map(|member| &*member.name).collect();
        let lack =
            format!("{staying} of {} voters are up, which leaves no majority without one more", voters.len());
        Some(match (voters.len(), down.is_empty() || self.is_refused()) {
            (0, _) => "this node does not know the voters: ask another node".to_owned(),
            (1, _) => "the cluster has only one voter".to_owned(),
            (_, true) => lack,
            (_, false) => format!(
                "{lack}. Start {}, or remove each member that is gone for good with `ringdove forget NAME`",
                down.join(", ")
            ),
        })
    }

    /// The number of replicas that this node is receiving, or is going to receive. Replicas whose rebuild waits for an
    /// absent member don't count, because that member may never return. Neither do replicas that wait for memory.
    pub fn pending_replicas(&self) -> usize {
        let Node { cx, controller, directories, joining, .. } = &self.node;
        let (me, table) = (cx.view.me, &cx.view.table);
        let leader = cx.peers.leader.and_then(|leader| match leader == me {
            true => Some(self.load()),
            false => Some(&cx.peers.get(leader)?.load),
        });
        // Only the leader knows its plan, which this node can merely compute again. The leader's word ends the wait.
        // That word never comes if all learners wait for memory.
        let mut learners = table.partitions.iter().flat_map(|held| &held.learners).peekable();
        let is_stuck =
            learners.peek().is_some() && learners.all(|&node| self.shortage_of(node).refuses_replicas);
        let is_balanced = (is_stuck || leader.is_some_and(|load| load.moves_wanted == 0))
            && cx.view.now.mono_us >= joining.entered_us() + PLANNED_WITHIN_US;
        let planned: Vec<PartitionId> =
            if is_balanced { Vec::new() } else { controller.planned_partitions(table) };
        let is_member_away = table.members.keys().any(|&node| directories.is_away(cx, controller, node));
        let is_deferred = |held: &Assignment| {
            self.awaits_member(held)
                || self.shortage_of(me).refuses_replicas
                || (is_member_away && !held.holds(me) && held.isr.len() < table.replicas_wanted())
        };
        let is_pending = |&(id, held): &(PartitionId, &Assignment)| {
            (held.learners.contains(&me) || planned.binary_search(&id).is_ok())
                && !held.isr.contains(&me)
                && !table.is_dead(id)
                && !is_deferred(held)
        };
        table.partition_ids().zip(table.partitions.iter().map(AsRef::as_ref)).filter(is_pending).count()
    }
}
