//! Members that still run, but too few to decide anything, while others have returned with their data folders.
//!
//! Those can't join, as no leader can admit them. But together they have the latest partition table: a process that has
//! ended did nothing after the table in its folder. So a member that runs continues as the next incarnation, and admits
//! them.
//!
//! Two members that don't reach each other may both reach the same returned nodes. Hence each of these agrees with one
//! member only, until that has ended, can't be reached for a while, or has shown that it didn't continue. If no member runs,
//! the returned node that continues the cluster asks the others in the same way: it may hear them without being heard.
//!
//! A node that agrees writes the proposed incarnation to its journal, and later ones are only begun above it. So of two
//! incarnations, that with most of the nodes counts: the founder of the other one may have been alone in it, and yields.
//! If such a founder is still alone, and meets nodes that have agreed to a later incarnation, it begins one above that
//! before it admits them.

use super::Node;
use super::loss::{LossRefusal, Remaining};
use crate::engine::ids::{Incarnation, Level, NodeId};
use crate::engine::message::Message;
use crate::engine::time::Now;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;

/// Missing members are waited for this long, if the others may continue without them.
const PATIENCE_US: u64 = 8_000_000;
/// An agreement is of use for this long after the member has asked.
const AGREED_US: u64 = 1_000_000;
/// Longer than a node takes to continue, and to say so, after another one has agreed; and longer than a silent link lasts.
const BEGUN_US: u64 = 7 * AGREED_US;

/// Agreements between members that run and nodes that have returned.
#[derive(Debug, Default)]
pub struct Completing {
    /// The incarnation that this node would begin.
    proposed: Incarnation,
    /// The nodes that have agreed with this one: when it asked them, and the incarnation that it proposed.
    agreed: BTreeMap<NodeId, (u64, Incarnation)>,
    /// The nodes that have asked this one, and when they did last.
    asked_us: BTreeMap<NodeId, u64>,
    /// The node that this one has agreed with, when, and the incarnation that it was in.
    backs: Option<(NodeId, u64, Incarnation)>,
}

impl Node {
    /// Whether a member's process is known to have ended.
    pub(in crate::engine) fn has_ended(&self, node: NodeId) -> bool {
        self.replaced.contains(&node) || self.folder_of(node).is_some()
    }

    /// Continues with the nodes that have returned, if no other member can have later data. Returns whether that is the
    /// way to continue, now or soon.
    pub(in crate::engine) fn tick_completing(&mut self, now: Now) -> bool {
        let table = self.facts.table.clone();
        let me = self.facts.me;
        if self.is_outranked() {
            let returned = self.returned_to_cluster();
            if let Some(incarnation) = self.unites_with(now, &returned) {
                tracing::warn!(%incarnation, "others have agreed to a later incarnation of the cluster: beginning one above it");
                self.begin_incarnation(table.completed_by(incarnation, me, |node| node == me, |_| true));
            }
            return true;
        }
        if table.level < Level(3) || !self.lacks_leader() {
            return false;
        }
        if self.voters.may_have_majority(|voter| !self.answers(voter) && !self.has_ended(voter)) {
            // The others may have a leader.
            return false;
        }
        let answering = table.members.values().filter(|member| self.answers(member.node));
        let running: BTreeSet<SocketAddr> = answering.map(|member| member.quic).collect();
        // Earlier processes of nodes that run may still be members.
        let silent =
            table.members.values().filter(|member| member.weight > 0 && !running.contains(&member.quic));
        let folders = silent.filter_map(|member| self.folder_of(member.node));
        let folders = folders.filter(|(node, _)| !table.members.contains_key(node));
        let is_there = |node| self.answers(node) || self.folder_of(node).is_some();
        // Where one node may acknowledge writes alone, none that was live may be missing.
        let (are_enough, missing) = match table.goes_by_majority() && table.copies_needed() > 1 {
            true => (table.can_do_without_missing(is_there), table.missing_nodes(is_there)),
            false => (table.missing_live_nodes(is_there) == 0, 0),
        };
        if folders.clone().next().is_none() || !are_enough {
            return false;
        }
        let own = (table.incarnation, table.version);
        let newer = folders.clone().find(|(_, folder)| (folder.incarnation, folder.version) > own);
        let returned: BTreeSet<NodeId> = folders.map(|(node, _)| node).collect();
        if let Some((node, _)) = newer {
            // The others have continued without this node, or with a partition table that it lacks.
            self.pull_table(node);
            return true;
        }
        let undecided_us = self.undecided_us.map_or(0, |since_us| now.mono_us.saturating_sub(since_us));
        if missing > 0 && undecided_us < PATIENCE_US {
            return true;
        }
        let Remaining { there, .. } = match self.remaining() {
            Ok(remaining) => remaining,
            Err(LossRefusal::Another { .. } | LossRefusal::TooEarly) => return true,
            Err(_) => return false,
        };
        let Some(incarnation) = self.unites_with(now, &returned) else { return true };
        tracing::warn!(
            %incarnation, members = there.len(), returned = returned.len(), missing,
            "too few members run to decide anything, and others have returned with their data: continuing with these as a \
             new incarnation of the cluster"
        );
        let is_back = |process| self.folder_of(process).is_some_and(|(_, folder)| folder.is_whole);
        let table = table.completed_by(incarnation, me, |node| there.contains(&node), is_back);
        self.begin_incarnation(table);
        true
    }

    /// Whether this node is alone in the incarnation that it has begun, and a returned node has agreed to a later one. With
    /// that node it could accept writes, which the founder of the later one would replace.
    pub(in crate::engine) fn is_outranked(&self) -> bool {
        let (me, table) = (self.facts.me, &self.facts.table);
        let is_later =
            |other: Incarnation| other > table.incarnation && other.same_lineage(table.incarnation);
        self.leading
            && table.carried_by == Some(me)
            && table.goes_by_majority()
            && !self.is_too_late(table)
            && table.live_members().all(|member| member.node == me)
            && self.other_returned().any(|(_, folder)| is_later(folder.promised))
            // Its founder has returned as well, and would not agree.
            && !self.other_returned().any(|(_, folder)| is_later(folder.incarnation))
    }

    /// Whether this node, as the only voter, has declared all others down and serves partitions, though members with data
    /// folders may continue without it. It must not read then.
    pub(in crate::engine) fn is_deserted(&self) -> bool {
        let (me, table) = (self.facts.me, &self.facts.table);
        table.ever_three
            && table.copies_needed() > 1
            && table.missing_nodes(|node| node == me) > 1
            && table.live_members().all(|member| member.node == me)
            && table
                .members
                .keys()
                .any(|&node| node != me && !self.processes().contains(&node) && self.may_return(node))
            && table.partitions.iter().any(|held| held.primary == me)
    }

    /// The nodes that have returned with a folder of this node's cluster, and wait to be admitted.
    fn returned_to_cluster(&self) -> BTreeSet<NodeId> {
        let own = self.facts.table.incarnation;
        let returned = self.other_returned().filter(|(_, folder)| folder.incarnation.same_lineage(own));
        returned.map(|(node, _)| node).collect()
    }

    /// The next incarnation, if these nodes, which have returned, have just agreed that this one begins it. If not, they are
    /// asked.
    pub(super) fn unites_with(&mut self, now: Now, returned: &BTreeSet<NodeId>) -> Option<Incarnation> {
        let former = self.former_incarnation();
        let latest = self.latest_promised(former);
        if latest == former || latest > self.completing.proposed {
            self.completing.proposed = latest.successor(self.facts.me);
        }
        let incarnation = self.completing.proposed;
        let has_agreed = |node: &NodeId| {
            let agreed = self.completing.agreed.get(node);
            agreed.is_some_and(|&(asked_us, proposed)| {
                proposed == incarnation && now.mono_us < asked_us + AGREED_US
            })
        };
        if returned.iter().all(has_agreed) {
            return Some(incarnation);
        }
        let ask = Message::Unite { asked_us: now.mono_us, incarnation, agreed: false };
        returned.iter().for_each(|&node| self.peers.send_control(node, &ask));
        None
    }

    /// A returned node has agreed to continue with this one.
    pub(in crate::engine) fn agreed_to_unite(
        &mut self,
        from: NodeId,
        asked_us: u64,
        incarnation: Incarnation,
    ) {
        if asked_us <= self.facts.now.mono_us {
            self.completing.agreed.insert(from, (asked_us, incarnation));
        }
    }

    /// Another node asks this one, which has returned, whether it may continue the cluster with it. Returns whether this node
    /// agrees, which has to be in the journal before the answer is sent.
    pub(in crate::engine) fn asked_to_unite(
        &mut self,
        from: NodeId,
        asked_us: u64,
        incarnation: Incarnation,
    ) -> bool {
        let now_us = self.facts.now.mono_us;
        let stated = self.peers.get(from).and_then(|peer| peer.stated);
        let may_continue = |&stated: &Incarnation| match stated {
            // The founder of an incarnation that has begun already would not hear of the agreement in time.
            Incarnation(0) => self.is_behind(from) && !self.has_found_later_incarnation(),
            stated => self.waits_for_cluster(stated),
        };
        let Some(stated) = stated.filter(may_continue) else { return false };
        let mut asked = std::mem::take(&mut self.completing.asked_us);
        asked.retain(|&node, asked_us| now_us < *asked_us + BEGUN_US && !self.has_ended(node));
        asked.insert(from, now_us);
        self.completing.asked_us = asked;
        // If several ask, they must not block each other.
        let is_first = self.completing.asked_us.keys().next() == Some(&from);
        if !is_first || self.backed().is_some_and(|backed| backed != from) {
            return false;
        }
        if !self.promise(incarnation) {
            // It has to propose a later one.
            self.tell_processes(from);
            return false;
        }
        self.completing.backs = Some((from, now_us, stated));
        self.peers.send_control(from, &Message::Unite { asked_us, incarnation, agreed: true });
        true
    }

    /// The node that this one has agreed with, and which may have continued.
    pub(in crate::engine) fn backed(&self) -> Option<NodeId> {
        let (node, agreed_us, incarnation) = self.completing.backs?;
        let stated = self.peers.get(node).filter(|peer| peer.linked).and_then(|peer| peer.stated);
        // A member that kept running may have continued with others. One that had returned as well can't have written anything.
        let may_have_begun = stated.unwrap_or_default() != incarnation;
        let is_early = self.facts.now.mono_us < agreed_us + BEGUN_US;
        ((is_early || may_have_begun) && !self.has_ended(node)).then_some(node)
    }
}
