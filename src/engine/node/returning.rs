//! A node that returns with its data folder, after its process has ended.
//!
//! Its cluster may still be there: then the node joins it again. Or all members have stopped: then those that return find
//! each other, and the one with the newest partition table continues the cluster as its next incarnation. The partitions
//! are offline in it until nodes with their copies have joined (`controller/salvage.rs`).
//!
//! Why the partition table is the newest that matters: a node writes each table to its journal before it acts by it. If
//! all members that were live are back, none of them has acted by a newer one, and other nodes could not act without
//! them. If some are missing, they may have continued among themselves and with members that were down. Only a single
//! missing member can't have, if a write needs two copies and the members that were down had been replaced
//! ([`Table::can_do_without_missing`]).

use super::completing::Completing;
use super::{Node, Output};
use crate::engine::ids::{Incarnation, NodeId, TableVersion};
use crate::engine::lane::Returns;
use crate::engine::message::Message;
use crate::engine::mutants::Mutant;
use crate::engine::node::forming::Reason;
use crate::engine::node::loss::LossRefusal;
use crate::engine::peers::Peer;
use crate::engine::table::{Member, Table};
use crate::engine::time::Now;
use serde::{Deserialize, Serialize};
use std::cmp::Ordering;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;

/// Members that stopped before this node are asked for this long whether they have continued without it.
const ASKING_US: u64 = 2_000_000;
/// How often the others are told about this node's folder while they may need it.
const TELL_AGAIN_US: u64 = 2_000_000;
/// After a pause of this length, the wait for other members begins again.
const PAUSE_US: u64 = 1_000_000;
/// Missing members are waited for this long, if the others may continue without them.
const PATIENCE_US: u64 = 7_000_000;
/// Forming the next incarnation takes no longer.
const FORMING_US: u64 = 5_000_000;
/// The most earlier processes of a data folder that are remembered.
pub const PROCESSES_MAX: usize = 256;

/// What a node with a data folder tells the others about it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Returned {
    /// The incarnation of the cluster in the folder when the process started.
    pub incarnation: Incarnation,
    /// The version of its partition table.
    pub version: TableVersion,
    /// Whether the folder has everything that they have written.
    pub is_whole: bool,
    /// The earlier processes that have used the folder: they have ended. None if it is a copy, which may be old.
    pub processes: Vec<NodeId>,
    /// Whether it is a copy of which an operator says that it was moved.
    pub was_moved: bool,
    /// Whether the node had another address when it last wrote to it.
    pub had_other_address: bool,
    /// The latest incarnation that the node has allowed another one to begin.
    pub promised: Incarnation,
}

/// The cluster in the data folder, until this node is in it again.
#[derive(Debug)]
pub struct Home {
    /// The last partition table.
    pub table: Arc<Table>,
    /// See [`Returned::promised`].
    pub promised: Incarnation,
    /// How far the cluster's time was ahead of the machine's wall clock, in milliseconds.
    pub ahead_ms: i64,
    /// The cluster's time at the latest write.
    pub latest_ms: u64,
    /// Whether the folder has everything that was written.
    pub is_whole: bool,
    /// Whether it is a copy of the folder that the node wrote.
    pub is_copy: bool,
}

/// State of a node that has a data folder, or meets others that have one.
#[derive(Debug, Default)]
pub struct Return {
    home: Option<Home>,
    since_us: u64,
    /// When this node last looked for the others.
    looked_us: u64,
    /// When this node last told the others about its folder.
    told_us: u64,
    /// Until when to wait for the incarnation that this node forms.
    forms_until_us: u64,
    /// This node's own folder, if it had a cluster.
    own: Option<Returned>,
    /// The folders of other nodes.
    others: BTreeMap<NodeId, Returned>,
    /// Whether this node's disk falls behind with its journal.
    is_late: bool,
    /// See [`Returned::was_moved`].
    was_moved: bool,
    /// The other nodes whose disks do.
    late: BTreeSet<NodeId>,
}

impl Return {
    fn processes(&self) -> &[NodeId] {
        self.own.as_ref().map_or(&[], |own| &own.processes)
    }
}

impl Home {
    /// The members that may have later data, and of which none of the processes that are back is one.
    fn missing(&self, is_back: impl Fn(&NodeId) -> bool) -> Vec<&Member> {
        let (table, needed) = (&self.table, self.table.copies_needed());
        let all = table.missing_nodes(|_| false);
        let back = all - table.missing_nodes(|process| is_back(&process));
        // A node that has just continued the cluster is its only live member. It has written nothing without the others, but
        // they may have continued without it since.
        let was_alone = table.goes_by_majority()
            && with_data(table, true).count() < needed
            && back < needed
            && back * 2 < all;
        let members = with_data(table, true).chain(with_data(table, false).filter(|_| was_alone));
        members.filter(|member| !is_back(&member.node)).collect()
    }

    /// Whether the cluster is there, if it has members of this incarnation.
    fn is_in(&self, incarnation: Incarnation) -> bool {
        self.compare(incarnation).is_some_and(|order| order != Ordering::Less)
    }

    /// Whether `other`, which has returned with this folder, comes before `me` (greater) or after it when one of both continues
    /// the cluster. `None` if it is of another cluster.
    fn order(&self, me: NodeId, other: NodeId, folder: &Returned) -> Option<Ordering> {
        let order = self.compare(folder.incarnation)?;
        Some(order.then(folder.version.cmp(&self.table.version)).then(me.cmp(&other)))
    }

    /// How another incarnation compares with this one: it is earlier, the same or later. `None` if it is of another
    /// cluster.
    fn compare(&self, other: Incarnation) -> Option<Ordering> {
        let own = self.table.incarnation;
        if own.same_lineage(other) {
            return Some(other.cmp(&own));
        }
        // Members whose loss an operator has accepted return to the cluster that the others continued.
        let continues = |&survivor: &NodeId| other.same_lineage(own.offshoot(survivor));
        self.table.members.keys().any(continues).then_some(Ordering::Greater)
    }
}

/// The members with data that were live by this table, or those that were not.
fn with_data(table: &Table, live: bool) -> impl Iterator<Item = &Member> {
    table.members.values().filter(move |member| member.weight > 0 && table.is_live(member.node) == live)
}

impl Node {
    /// The data folder has a cluster, which earlier processes were in.
    pub(in crate::engine) fn returns(&mut self, home: Home, mut processes: Vec<NodeId>) {
        let (incarnation, version) = (home.table.incarnation, home.table.version);
        if home.is_copy {
            tracing::warn!(
                "the data folder is a copy: the cluster may have later data, so this one counts only as far as it equals \
                 that of other nodes. If it was moved on purpose, and the original is gone, start with --data-moved"
            );
            processes.clear();
        }
        let (is_whole, promised, was_moved) = (home.is_whole, home.promised, self.back.was_moved);
        let (table, quic) = (home.table.clone(), self.member.quic);
        let former = processes.iter().rev().find_map(|process| table.members.get(process));
        let had_other_address = former.is_some_and(|former| former.quic != quic);
        if had_other_address {
            self.displace(quic, &processes, &table);
        }
        self.back.home = Some(home);
        self.back.since_us = self.facts.now.mono_us;
        self.uses_folder(Returned {
            incarnation,
            version,
            is_whole,
            processes,
            was_moved,
            had_other_address,
            promised,
        });
        self.tick_returning(self.facts.now);
    }

    /// This node has a data folder, and tells the others about it.
    fn uses_folder(&mut self, mut folder: Returned) {
        let processes = &mut folder.processes;
        processes.drain(..processes.len().saturating_sub(PROCESSES_MAX));
        self.facts.processes = processes.as_slice().into();
        self.controller.returned(self.facts.now, self.facts.me, processes, folder.is_whole);
        self.has_news = true;
        self.back.own = Some(folder);
        // Some were linked while the journal was being read.
        self.tell_all_processes();
    }

    /// The data folder is a copy, and an operator says that it was moved.
    pub(in crate::engine) fn folder_was_moved(&mut self) {
        self.back.was_moved = true;
    }

    /// The earlier processes that have used this node's data folder.
    pub(in crate::engine) fn processes(&self) -> &[NodeId] {
        self.back.processes()
    }

    /// Whether this node has a cluster to return to, and is not in it yet.
    pub fn is_returning(&self) -> bool {
        self.back.home.is_some()
    }

    /// Whether a node that returns may be in the cluster of this incarnation: its data folder is of the same one. Other
    /// nodes may be in any.
    pub(in crate::engine) fn may_return_to(&self, incarnation: Incarnation) -> bool {
        self.back.home.as_ref().is_none_or(|home| home.compare(incarnation).is_some())
    }

    /// The node is in its cluster again, which has this table.
    pub(in crate::engine) fn has_returned(&mut self, table: &Table) {
        let Some(home) = self.back.home.take() else { return };
        self.completing = Completing::default();
        let continued_alone = |node: NodeId| self.back.processes().contains(&node);
        let is_other = table.incarnation != home.table.incarnation && table.carried_by != Some(self.facts.me);
        let is_small = !home.table.goes_by_majority();
        let has_agreed = self.promised() == table.incarnation;
        if is_small && is_other && !has_agreed && home.table.carried_by.is_some_and(continued_alone) {
            let former = home.table.incarnation;
            tracing::warn!(
                %former, now = %table.incarnation,
                "this node had continued without the others, and they without it: what only it has accepted since is dropped"
            );
        }
    }

    /// Until when other nodes may read on leases from an earlier process of this node.
    pub(in crate::engine) fn earlier_leases_end_us(&self) -> u64 {
        match self.back.processes() {
            [] => 0,
            _ if self.facts.config.mutation.is(Mutant::ForgetEarlierLeases) => 0,
            _ => self.started_us + self.facts.config.peers.lease_us,
        }
    }

    /// Tells a node that was just linked about this one's data folder.
    pub(in crate::engine) fn tell_processes(&mut self, node: NodeId) {
        if let Some(own) = &self.back.own {
            self.peers.send_control(node, &Message::Returned(Box::new(own.clone())));
            if self.back.is_late {
                self.peers.send_control(node, &Message::DiskLate(true));
            }
        }
    }

    /// Tells the others whether this node's disk falls behind.
    pub(in crate::engine) fn set_disk_late(&mut self, is_late: bool) {
        if std::mem::replace(&mut self.back.is_late, is_late) != is_late {
            for node in self.linked() {
                self.peers.send_control(node, &Message::DiskLate(is_late));
            }
        }
    }

    /// Another node tells whether its disk falls behind.
    pub(in crate::engine) fn told_disk_late(&mut self, from: NodeId, is_late: bool) {
        match is_late {
            true => self.back.late.insert(from),
            false => self.back.late.remove(&from),
        };
    }

    /// Whether each write here is soon on the disk of another node.
    pub(in crate::engine) fn others_keep_up(&self) -> bool {
        let me = self.facts.me;
        let keeps_up = |&node: &NodeId| {
            node != me
                && self.peers.linked(node)
                && self.back.others.contains_key(&node)
                && !self.back.late.contains(&node)
        };
        let mut own = self.facts.table.partitions.iter().filter(|held| held.isr.contains(&me));
        own.all(|held| held.isr.iter().any(keeps_up))
    }

    fn linked(&self) -> Vec<NodeId> {
        self.peers.iter().filter(|(_, peer)| peer.linked).map(|(node, _)| node).collect()
    }

    /// Tells the others about this node's folder again, while the cluster may need it: a message may have been lost with its
    /// link.
    pub(in crate::engine) fn tick_telling(&mut self, now: Now) {
        if self.back.own.is_none() || now.mono_us < self.back.told_us + TELL_AGAIN_US {
            return;
        }
        self.back.told_us = now.mono_us;
        let table = &self.facts.table;
        if self.is_returning() || table.partition_ids().any(|id| table.is_dead(id)) {
            self.linked().into_iter().for_each(|node| self.tell_processes(node));
        }
    }

    /// Another node tells about its data folder.
    pub(in crate::engine) fn told_processes(&mut self, from: NodeId, returned: Returned) {
        let returns = Returns::As { node: from, at_us: self.facts.now.mono_us };
        returned.processes.iter().for_each(|&ended| self.peers.returns(ended, returns));
        self.peers.returns(from, Returns::Perhaps);
        self.judge_address(from, &returned);
        tracing::debug!(%from, ?returned, "a node has a data folder");
        self.controller.keeps_data(from);
        self.controller.returned(self.facts.now, from, &returned.processes, returned.is_whole);
        if self.is_twin(from, &returned) {
            self.outputs.push_back(Output::Twin(from));
        }
        self.back.others.insert(from, returned);
        self.back.late.remove(&from);
    }

    /// Judges the folders of members that had the address of a node before, which has the folder of `own`.
    fn judge_address(&mut self, from: NodeId, own: &Returned) {
        let Some(quic) = self.peers.get(from).and_then(|peer| peer.quic) else { return };
        if own.had_other_address {
            return self.displace(quic, &own.processes, &self.facts.table.clone());
        }
        let was_there = |&(node, peer): &(NodeId, &Peer)| {
            node != from && peer.quic == Some(quic) && peer.returns == Returns::Perhaps
        };
        let lost = self.peers.iter().filter(was_there).map(|(node, _)| node);
        for node in lost.collect::<Vec<_>>() {
            self.peers.returns(node, Returns::Never);
        }
    }

    /// A node has come to this address with the folder of `own`. That of the member that was there may return elsewhere, too.
    fn displace(&mut self, quic: SocketAddr, own: &[NodeId], table: &Table) {
        let was_there = |member: &&Member| member.quic == quic && !own.contains(&member.node);
        for member in table.members.values().filter(was_there) {
            self.controller.displaced(self.facts.now, member.node);
        }
    }

    /// Whether this node has a copy of the data folder that another one uses, and has to end.
    fn is_twin(&self, other: NodeId, folder: &Returned) -> bool {
        let processes = &folder.processes;
        let own = self.back.processes();
        let is_member =
            self.peers.get(other).is_some_and(|peer| peer.stated.is_some_and(|stated| stated.0 != 0));
        let is_same = processes.iter().any(|process| own.contains(process));
        // If both have returned with it, one of them stays: rather that with the original.
        let both_returned = is_same && !processes.contains(&self.facts.me);
        let comes_second = (self.back.was_moved, self.facts.me) > (folder.was_moved, other);
        own.contains(&other) || (both_returned && (is_member || comes_second))
    }

    /// Whether a member has a data folder, and returns with it, or has done so.
    pub(in crate::engine) fn may_return(&self, node: NodeId) -> bool {
        // A folder may name a process that this node has never met.
        let mut folders = self.back.own.iter().chain(self.back.others.values());
        self.peers.get(node).is_some_and(|peer| peer.returns != Returns::Never)
            || folders.any(|folder| folder.processes.contains(&node))
    }

    /// The node that has returned with the data folder of this process, which has ended.
    pub(in crate::engine) fn folder_of(&self, process: NodeId) -> Option<(NodeId, &Returned)> {
        let mut linked = self.back.others.iter().filter(|&(&node, _)| self.peers.linked(node));
        linked.find_map(|(&node, returned)| returned.processes.contains(&process).then_some((node, returned)))
    }

    /// Whether this node waits for the cluster of this incarnation to let it in.
    pub(in crate::engine) fn waits_for_cluster(&self, incarnation: Incarnation) -> bool {
        self.is_out() && self.back.home.as_ref().is_some_and(|home| home.is_in(incarnation))
    }

    /// The partition table in this node's folder, if a member of that cluster lacks it.
    pub(super) fn table_lacked(&self, incarnation: Incarnation, version: TableVersion) -> Option<Arc<Table>> {
        let table = &self.back.home.as_ref()?.table;
        let is_newer = (table.incarnation, table.version) > (incarnation, version);
        (table.incarnation.same_lineage(incarnation) && is_newer).then(|| table.clone())
    }

    /// Forgets the folders of nodes that are no longer known.
    pub(in crate::engine) fn forget_returned(&mut self) {
        let peers = &self.peers;
        self.back.others.retain(|&node, _| peers.get(node).is_some());
        self.back.late.retain(|&node| peers.get(node).is_some());
    }

    /// Whether a node belongs to a cluster that it is not in at the moment.
    pub(in crate::engine) fn has_home(&self, node: NodeId) -> bool {
        self.back.others.get(&node).is_some_and(|returned| returned.incarnation.0 != 0)
    }

    /// This node has a data folder without a cluster, which these processes have used.
    pub(in crate::engine) fn begins_folder(&mut self, processes: Vec<NodeId>) {
        self.uses_folder(Returned { is_whole: true, processes, ..Returned::default() });
    }

    fn tell_all_processes(&mut self) {
        self.controller.keeps_data(self.facts.me);
        for node in self.linked() {
            self.tell_processes(node);
        }
    }

    /// Continues the cluster of the data folder, if that is this node's turn.
    pub(in crate::engine) fn tick_returning(&mut self, now: Now) {
        if std::mem::replace(&mut self.back.looked_us, now.mono_us) + PAUSE_US < now.mono_us {
            self.back.since_us = now.mono_us;
        }
        let Return { home: Some(home), forms_until_us, .. } = &self.back else { return };
        if self.facts.table.incarnation.0 != 0 || self.leaving || now.mono_us < *forms_until_us {
            return;
        }
        let table = home.table.clone();
        let is_own = |node: &NodeId| self.back.processes().contains(node);
        let members: Vec<&Member> = table.members.values().filter(|member| !is_own(&member.node)).collect();
        let is_there = self.linked_members().any(|(_, stated)| home.is_in(stated));
        let outlook = match self.backed() {
            _ if is_there => Err(Reason::Admission),
            Some(node) => Err(match self.peers.get(node) {
                Some(Peer { linked: true, quic: Some(quic), .. }) => Reason::Turn(*quic),
                _ => Reason::Members { missing: self.missing_members().len(), is_copy: home.is_copy },
            }),
            None => self.may_continue(now, home),
        };
        for Member { node, quic, .. } in members {
            self.maintain(*node, *quic);
        }
        match outlook {
            Ok(()) => {
                let others =
                    self.other_returned().filter(|(_, folder)| self.may_return_to(folder.incarnation));
                let others: BTreeSet<NodeId> = others.map(|(node, _)| node).collect();
                match self.unites_with(now, &others) {
                    Some(incarnation) => self.continue_cluster(now, incarnation, false),
                    None => self.joining.wait_for(Reason::Silence),
                }
            }
            Err(reason) => self.joining.wait_for(reason),
        }
    }

    /// The nodes that have a data folder too, and no cluster at the moment.
    pub(super) fn other_returned(&self) -> impl Iterator<Item = (NodeId, &Returned)> {
        let is_out = |node| {
            self.peers.get(node).is_some_and(|peer| peer.linked && peer.stated == Some(Incarnation(0)))
        };
        let others = self.back.others.iter().map(|(&node, returned)| (node, returned));
        others.filter(move |&(node, _)| is_out(node))
    }

    /// Whether this node has no cluster, and is not forming one.
    fn is_out(&self) -> bool {
        self.facts.table.incarnation.0 == 0 && self.facts.now.mono_us >= self.back.forms_until_us
    }

    /// Whether another node that has returned comes before this one, and may continue the cluster of both.
    pub(super) fn is_behind(&self, other: NodeId) -> bool {
        let is_first = |home: &Home| {
            let folder = self.back.others.get(&other);
            folder.is_some_and(|folder| home.order(self.facts.me, other, folder) == Some(Ordering::Greater))
        };
        // Without a home, it was in an incarnation for a moment that has ended since.
        self.is_out() && self.back.home.as_ref().is_none_or(is_first)
    }

    /// Whether a linked node is in a later incarnation of the cluster than this node's folder.
    pub(super) fn has_found_later_incarnation(&self) -> bool {
        let is_later =
            |stated| self.back.home.as_ref().and_then(|home| home.compare(stated)) == Some(Ordering::Greater);
        self.linked_members().any(|(_, stated)| is_later(stated))
    }

    /// The latest incarnation that this node has allowed another one to begin.
    pub(in crate::engine) fn promised(&self) -> Incarnation {
        self.back.own.as_ref().map_or(Incarnation(0), |own| own.promised)
    }

    /// Allows another node to begin this incarnation. Returns whether that was possible: another one may have been allowed a
    /// later one.
    pub(super) fn promise(&mut self, incarnation: Incarnation) -> bool {
        let is_later =
            |own: &&mut Returned| incarnation >= own.promised || !incarnation.same_lineage(own.promised);
        let Some(own) = self.back.own.as_mut().filter(is_later) else { return false };
        own.promised = incarnation;
        true
    }

    /// The incarnation that this node is in or, if it returns, was in.
    pub(in crate::engine) fn former_incarnation(&self) -> Incarnation {
        self.back.home.as_ref().map_or(self.facts.table.incarnation, |home| home.table.incarnation)
    }

    /// The latest of this incarnation and those that nodes with data folders have allowed others to begin.
    pub(super) fn latest_promised(&self, incarnation: Incarnation) -> Incarnation {
        let folders = self.back.own.iter().chain(self.back.others.values());
        let promised = folders.map(|folder| folder.promised).filter(|other| other.same_lineage(incarnation));
        promised.fold(incarnation, Incarnation::max)
    }

    /// Whether this node or one that waits with it has the data folder of a process.
    fn is_back(&self, process: &NodeId) -> bool {
        // A node that is waiting here may have been admitted without hearing of it.
        let mut others = self.other_returned();
        self.back.processes().contains(process)
            || others.any(|(other, returned)| other == *process || returned.processes.contains(process))
    }

    /// Whether this node continues the cluster now; if not, the reason.
    fn may_continue(&self, now: Now, home: &Home) -> Result<(), Reason> {
        let (me, table) = (self.facts.me, &home.table);
        let others: Vec<(NodeId, &Returned)> = self.other_returned().collect();
        let comes_first = |&&(node, returned): &&(NodeId, &Returned)| {
            home.order(me, node, returned) == Some(Ordering::Greater)
        };
        if let Some(&(first, _)) = others.iter().find(comes_first)
            && let Some(quic) = self.peers.get(first).and_then(|peer| peer.quic)
        {
            return Err(Reason::Turn(quic));
        }
        let is_back = |node: &NodeId| self.is_back(node);
        let missing = home.missing(is_back).len();
        // An operator may have let a member that stopped earlier continue alone.
        let is_asking = now.mono_us < self.back.since_us + ASKING_US;
        if is_asking && with_data(table, false).any(|member| !is_back(&member.node)) {
            return Err(Reason::Silence);
        }
        // A missing one that was allowed to continue may have done so with members that were down.
        let promised = self.latest_promised(table.incarnation);
        let processes =
            others.iter().flat_map(|(node, returned)| std::iter::once(node).chain(&returned.processes));
        let mut here = processes.chain(self.back.processes()).chain([&me]);
        let are_allowed = promised > table.incarnation && !here.any(|&node| promised.is_begun_by(node));
        let may_do_without = table.goes_by_majority()
            && table.can_do_without_missing(|process| is_back(&process))
            && (!are_allowed || table.missing_nodes(|process| is_back(&process)) < table.copies_needed())
            && now.mono_us >= self.back.since_us + PATIENCE_US;
        let is_foreign = |(_, stated): (NodeId, Incarnation)| home.compare(stated).is_none();
        match missing > 0 && !may_do_without && !self.facts.config.mutation.is(Mutant::ReturnAlone) {
            true if self.linked_members().any(is_foreign) => Err(Reason::OtherCluster),
            true => Err(Reason::Members { missing, is_copy: home.is_copy }),
            false => Ok(()),
        }
    }

    /// Whether this node has entered the incarnation in force a moment ago.
    pub(in crate::engine) fn has_just_entered(&self) -> bool {
        const MOMENT_US: u64 = 15_000_000;
        self.facts.now.mono_us < self.entered_us + MOMENT_US
    }

    /// Whether this node waits for members of its cluster that may never return.
    pub(in crate::engine) fn waits_for_members(&self) -> bool {
        self.is_returning()
            && self.facts.now.mono_us >= self.back.since_us + PATIENCE_US
            && matches!(self.waits_for(), Some(Reason::Members { .. }))
    }

    /// The members that may have later data and have not returned, for humans.
    pub fn missing_members(&self) -> Vec<String> {
        let Some(home) = &self.back.home else { return Vec::new() };
        let is_back = |node: &NodeId| self.is_back(node) || self.folder_of(*node).is_some();
        let missing = home.missing(is_back).into_iter();
        missing.map(|member| format!("{} ({})", member.name, member.quic)).collect()
    }

    /// Begins the next incarnation of the cluster in the data folder. If some members are given up, writes don't need copies on
    /// them.
    fn continue_cluster(&mut self, now: Now, incarnation: Incarnation, are_given_up: bool) {
        let Some(home) = &self.back.home else { return };
        let former = Table { ever_three: home.table.ever_three && !are_given_up, ..(*home.table).clone() };
        self.time.resume(now, incarnation, home.ahead_ms, home.latest_ms);
        self.facts.now = self.time.read(now);
        self.founded(incarnation);
        self.back.forms_until_us = now.mono_us + FORMING_US;
        let is_own = |node: &NodeId| self.back.processes().contains(node);
        let counts = |member: &&Member| former.goes_by_majority() || former.is_live(member.node);
        let is_alone = former.members.values().filter(counts).all(|member| is_own(&member.node))
            && former.partitions.iter().all(|held| held.epoch.0 == 0 || held.isr.iter().any(is_own));
        let table = match is_alone {
            true => former.resumed_by(incarnation, self.member.clone()),
            false => former.reunited_by(incarnation, self.member.clone()),
        };
        tracing::info!(%incarnation, members = former.members.len(), "continuing the cluster of the data folder");
        self.outputs.push_back(Output::Form(Box::new(table)));
    }

    /// An operator accepts that the missing members never return. Returns how many there are; `None` if this node is not
    /// returning.
    pub(in crate::engine) fn continue_without_missing(&mut self) -> Option<Result<usize, LossRefusal>> {
        let now = self.facts.now;
        let home = self.back.home.as_ref()?;
        if now.mono_us < self.back.since_us + ASKING_US {
            // It may not have found those yet that run.
            return Some(Err(LossRefusal::TooEarly));
        }
        // A member that still runs has its copies in memory: it decides, and keeps them.
        let running = self.linked_members().find(|&(_, stated)| home.is_in(stated));
        if let Some(quic) = running.and_then(|(node, _)| self.peers.get(node)?.quic) {
            return Some(Err(LossRefusal::Another { resp: None, quic }));
        }
        let missing = match self.may_continue(now, home) {
            Ok(()) => 0,
            Err(Reason::Members { missing, .. }) => missing,
            Err(Reason::OtherCluster) => self.missing_members().len(),
            Err(Reason::Turn(quic)) => return Some(Err(LossRefusal::Another { resp: None, quic })),
            Err(_) => return Some(Err(LossRefusal::TooEarly)),
        };
        if self.facts.table.incarnation.0 != 0 || now.mono_us < self.back.forms_until_us {
            return Some(Err(LossRefusal::TooEarly));
        }
        tracing::warn!(missing, "an operator accepted the loss of the members that have not returned");
        // If one of them returns and continues the cluster before it finds this node, the later incarnation counts.
        let incarnation = self.latest_promised(home.table.incarnation).decided_by(self.facts.me);
        self.controller.give_up_missing();
        self.continue_cluster(now, incarnation, missing > 0);
        Some(Ok(missing))
    }

    /// How far the cluster's time is ahead of the machine's wall clock, in milliseconds. Until the node is in its cluster
    /// again, as it was.
    pub(in crate::engine) fn time_ahead_ms(&self, now: Now) -> i64 {
        self.back.home.as_ref().map_or_else(|| self.time.ahead_ms(now), |home| home.ahead_ms)
    }
}
