//! The state machine of a node that has started with a data directory and is not in its cluster yet.
//!
//! The invariant: *a node only acts on a partition table that is at least as new as every table under which a write was
//! acknowledged.* From level 4 on, Raft guarantees this. Voters sync their votes and logs, so any majority of them has
//! every committed table, and a restart is an ordinary election. This module only decides when the directory may take
//! part:
//!
//! | phase | the node | it ends when |
//! |---|---|---|
//! | `Checking` | lets its peers compare the directory with their notes | they have answered, or after two seconds |
//! | `Waiting` | asks running members to admit it | its Raft log may resume, or it may begin an incarnation |
//! | `Voting` | takes part in Raft under the directory's voter id | it is admitted or elected |
//! | `Entering` | was elected, and has proposed the entry that admits it | that entry is committed |
//! | `Founding` | begins a new incarnation (`reunion`) | the first table of that incarnation is committed |
//!
//! Recovery ends with the first partition table that lists this process. Partitions then continue from the replicas
//! that nodes have brought back (`controller/salvage.rs`).
//!
//! Raft doesn't know about takeovers, in which the survivor of a two-node cluster starts a new incarnation on its own.
//! A cluster's only voter therefore doesn't resume its log until every member that its table lists as live has
//! answered.

mod entry;
mod reunion;
mod roll_call;
mod startup;

pub(super) use reunion::Reunion;
pub use startup::{Home, StoredLog};

use super::bootstrap::Reason;
use super::directories::Entry;
use super::{Node, Output};
use ringdove_core::ids::{Incarnation, Level, NodeId};
use ringdove_core::mutants::Mutant;
use ringdove_core::table::{Member, Table};
use ringdove_core::time::Now;
use roll_call::RollCall;
use std::cmp::Ordering;
use std::sync::Arc;

/// How long to wait for members' answers in cases where the node can continue without them.
const ASKING_US: u64 = 2_000_000;
/// How long to wait for the other members if a running member has answered.
const OTHERS_US: u64 = 200_000;
/// A node whose address has changed waits this long to hear from its earlier process, which may still be running.
const TWIN_US: u64 = 1_000_000;
/// If this process is paused for longer than this, it restarts its wait for other members.
const PAUSE_US: u64 = 1_000_000;
/// After this time, the node considers that the missing members may never return.
const PATIENCE_US: u64 = 7_000_000;

/// The state of a node that has started with a data directory and is not in its cluster yet.
#[derive(Debug)]
pub struct Recovery {
    home: Home,
    phase: Phase,
    /// The newest partition table that this node has, for the addresses of the members.
    latest: Arc<Table>,
    since_us: u64,
    /// When `tick_recovery` last ran. Used to detect pauses.
    looked_us: u64,
    /// Whether all addresses of the seeds have answered.
    have_seeds_answered: bool,
    /// Whether this node was elected although no other member has checked its directory.
    is_alone: bool,
}

/// See the [module](self).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Phase {
    Checking,
    Waiting,
    Voting,
    Entering { until_us: u64 },
    Founding { until_us: u64 },
}

impl Recovery {
    /// Whether the node may ask a cluster to admit it.
    pub(super) fn may_join(&self) -> bool {
        self.phase != Phase::Checking
    }

    /// Whether the node has proposed the entry that admits it.
    pub(super) fn is_entering(&self) -> bool {
        matches!(self.phase, Phase::Entering { .. })
    }

    /// Whether the node may enter its cluster with this table. A process that has voted under the directory's voter id keeps
    /// that id, which a table below level 4 can't record.
    pub(super) fn accepts(&self, table: &Table) -> bool {
        let has_voted = matches!(self.phase, Phase::Voting | Phase::Entering { .. });
        !has_voted || table.level >= Level::DURABLE || table.incarnation != self.home.table.incarnation
    }

    /// Notes whether all addresses of the seeds have answered.
    pub(super) fn seeds_answered(&mut self, have_all: bool) {
        self.have_seeds_answered = have_all;
    }

    /// Updates `latest` with a table that the Raft log has applied.
    pub(super) fn applied(&mut self, table: &Arc<Table>) {
        if table.incarnation == self.latest.incarnation && table.version > self.latest.version {
            self.latest = table.clone();
        }
    }

    fn has_lasted(&self, now: Now, us: u64) -> bool {
        now.mono_us >= self.since_us + us
    }
}

impl Node {
    /// Whether this node has a cluster to return to, and is not in it yet.
    pub fn is_returning(&self) -> bool {
        self.recovery.is_some()
    }

    /// Whether this node may enter `incarnation`. A returning node may only enter the cluster of its data directory;
    /// other nodes may enter any.
    pub(crate) fn may_return_to(&self, incarnation: Incarnation) -> bool {
        self.recovery.as_ref().is_none_or(|recovery| recovery.home.compare(incarnation).is_some())
    }

    /// The current incarnation or, while this node is returning, the one in its directory.
    pub(crate) fn former_incarnation(&self) -> Incarnation {
        self.recovery.as_ref().map_or(&self.view.table, |recovery| &recovery.home.table).incarnation
    }

    /// Takes the next step, if the node is not in its cluster yet.
    pub(crate) fn tick_recovery(&mut self, now: Now) {
        let Some(recovery) = self.recovery.as_mut().filter(|_| !self.leaving) else { return };
        if std::mem::replace(&mut recovery.looked_us, now.mono_us) + PAUSE_US < now.mono_us {
            recovery.since_us = now.mono_us;
        }
        for (node, _) in self.peers.iter().filter(|(_, peer)| peer.linked) {
            let earlier = self.directories.of(node).into_iter().flat_map(|other| &other.returned.processes);
            recovery.home.met.extend(earlier.chain([&node]));
        }
        let latest = recovery.latest.clone();
        for &Member { node, quic, .. } in latest.members.values() {
            // Dial this directory's earlier processes too: if one answers, this directory is a clone.
            if quic != self.member.quic {
                self.maintain(node, quic);
            }
        }
        // Each step may enable the next.
        while let Some(phase) = self.next_phase(now) {
            self.recovery.iter_mut().for_each(|recovery| recovery.phase = phase);
        }
        if let Some(recovery) = &self.recovery {
            let reason = self.reason_to_wait(recovery, &self.roll_call(now, recovery));
            self.joining.wait_for(reason);
        }
    }

    /// Does what the present phase allows, and returns the next phase if this one is over.
    fn next_phase(&mut self, now: Now) -> Option<Phase> {
        let recovery = self.recovery.as_ref()?;
        let roll = self.roll_call(now, recovery);
        let is_elected = self.is_elected(recovery) && !self.has_found_later(recovery);
        match recovery.phase {
            Phase::Checking => self.is_checked(now, recovery, &roll).then_some(Phase::Waiting),
            Phase::Waiting if self.may_resume_log(now, recovery, &roll) => {
                tracing::info!(voter = %self.voter(), "resuming the Raft log of the data directory");
                self.join_log(recovery.home.table.incarnation, Level::DURABLE);
                // Announce level 4, which makes a leader that is still at level 3 raise the level.
                self.change_directory(|_, store| store.level = store.level.max(Level::DURABLE));
                Some(Phase::Voting)
            }
            Phase::Voting
                if is_elected && (roll.missing.is_empty() || recovery.has_lasted(now, ASKING_US)) =>
            {
                self.enter_as_leader(now, &roll)
            }
            Phase::Waiting | Phase::Voting => self.try_reunion(now, &roll),
            Phase::Entering { until_us } => (now.mono_us >= until_us).then_some(Phase::Voting),
            Phase::Founding { until_us } => (now.mono_us >= until_us).then_some(Phase::Waiting),
        }
    }

    /// Whether the peers have had their chance to find this directory stale, or in use by another process.
    fn is_checked(&self, now: Now, recovery: &Recovery, roll: &RollCall) -> bool {
        let has_moved = self.directories.own().is_some_and(|(own, _)| own.had_other_address);
        let have_answered = self.linked().into_iter().all(|node| self.has_checked(node))
            && (roll.missing.is_empty()
                || (self.is_cluster_running(recovery) && recovery.has_lasted(now, OTHERS_US)));
        (have_answered && (!has_moved || recovery.has_lasted(now, TWIN_US)))
            || recovery.has_lasted(now, ASKING_US)
    }

    /// Whether the cluster's voters keep their Raft logs across restarts: this directory or that of a peer has seen level 4.
    pub(super) fn is_durable(&self, table: &Table) -> bool {
        let mutation = self.view.config.mutation;
        let has_seen = |&(node, other): &(NodeId, &super::directories::Other)| {
            let stated = self.peers.get(node).and_then(|peer| peer.stated).filter(|stated| stated.0 != 0);
            stated.unwrap_or(other.returned.incarnation) == table.incarnation
                && other.store.is_some_and(|store| store.level >= Level::DURABLE)
        };
        !mutation.is(Mutant::ContinueWithoutOne)
            && !mutation.is(Mutant::CountAddresses)
            && (table.level >= Level::DURABLE || self.linked_directories().any(|other| has_seen(&other)))
    }

    /// Whether the directory's Raft log may take part in its incarnation again.
    fn may_resume_log(&self, now: Now, recovery: &Recovery, roll: &RollCall) -> bool {
        let home = &recovery.home;
        let may_lead_alone = || roll.missing.is_empty() && self.has_asked_all(now, recovery, roll);
        home.log.is_some()
            && self.is_durable(&home.table)
            && !self.has_found_later(recovery)
            && (!home.is_sole_voter() || may_lead_alone())
    }

    /// Whether the seeds, and the members that the table lists as down, have had time to report that they continued
    /// without this node.
    fn has_asked_all(&self, now: Now, recovery: &Recovery, roll: &RollCall) -> bool {
        let knows_seeds = roll.present > 0 || !self.is_given_seeds() || recovery.have_seeds_answered;
        (roll.unheard == 0 && knows_seeds) || recovery.has_lasted(now, ASKING_US)
    }

    fn is_elected(&self, recovery: &Recovery) -> bool {
        let told = &self.voting.told;
        told.leader == Some(self.voter()) && told.incarnation == recovery.home.table.incarnation
    }

    /// Whether a linked node is in the incarnation of the directory, or in a later one.
    fn is_cluster_running(&self, recovery: &Recovery) -> bool {
        self.linked_members().any(|(_, stated)| recovery.home.is_in(stated))
    }

    /// Whether a linked node is in a later incarnation than the directory, or has returned with a directory of one.
    fn has_found_later(&self, recovery: &Recovery) -> bool {
        let running = self.linked_members().map(|(_, stated)| stated);
        let returned = self.other_returned().map(|(_, returned)| returned.incarnation);
        running.chain(returned).any(|other| recovery.home.compare(other) == Some(Ordering::Greater))
    }

    fn reason_to_wait(&self, recovery: &Recovery, roll: &RollCall) -> Reason {
        let is_foreign = |(_, stated): (NodeId, Incarnation)| recovery.home.compare(stated).is_none();
        let missing = roll.absent().count();
        let has_leader = recovery.phase == Phase::Voting && self.voting.told.leader.is_some();
        match recovery.phase {
            _ if self.is_cluster_running(recovery) => Reason::Admission,
            Phase::Checking => Reason::Silence,
            Phase::Entering { .. } | Phase::Founding { .. } => Reason::Election,
            _ if self.linked_members().any(is_foreign) => Reason::OtherCluster,
            _ if has_leader && self.has_voters(recovery) => Reason::Election,
            _ if missing > 0 || recovery.home.is_copy => {
                Reason::Members { missing, is_copy: recovery.home.is_copy }
            }
            _ => self.first_in_order(recovery).map_or(Reason::Election, Reason::Turn),
        }
    }

    /// Whether this node and its linked peers form a quorum. The voters are taken from the Raft log or, failing that,
    /// from the partition table.
    fn has_voters(&self, recovery: &Recovery) -> bool {
        let is_there = |voter| voter == self.voter() || self.peers.linked(self.process_of(voter));
        let noted = &recovery.latest.stores.voters;
        match self.voting.told.voters.all().is_empty() {
            true => noted.iter().filter(|&&voter| is_there(voter)).count() * 2 > noted.len(),
            false => self.voting.told.voters.have_majority(is_there),
        }
    }

    /// A peer has checked this node's directory. Returns whether the directory has just turned out to be stale, which the
    /// journal has to record.
    pub(crate) fn was_checked(&mut self, by: NodeId, is_stale: bool) -> bool {
        self.marks.answered(by);
        let Some((own, store)) = self.directories.own().filter(|_| is_stale) else { return false };
        let by = self.peers.get(by).and_then(|peer| peer.quic).map(|quic| quic.to_string());
        match store.entry {
            Entry::Waiting if own.processes.is_empty() => false,
            Entry::Waiting => {
                tracing::warn!(
                    by,
                    "the data directory lacks writes that another node knows of: it was set back to an older state. This node \
                     joins as a new one, and its data counts only as far as it equals that of other nodes"
                );
                self.give_up_identity();
                true
            }
            Entry::Alone => {
                self.outputs.push_back(Output::Stale);
                self.change_directory(|own, store| {
                    (own.processes, store.entry) = (Vec::new(), Entry::Waiting)
                });
                true
            }
            // This node is already part of the cluster, so the peer sets its own data aside.
            Entry::Confirmed => false,
        }
    }

    /// Gives up the voter id and the earlier processes of a stale directory, so that the node joins as a new member.
    fn give_up_identity(&mut self) {
        let (former, voter) = (self.voter(), self.view.me.as_voter());
        self.voting.me = voter;
        self.directories.disowned = self.processes().to_vec();
        self.change_directory(|own, store| {
            own.processes.clear();
            (store.voter, store.former, store.is_sole_voter) = (voter, store.former.or(Some(former)), false);
        });
        let Some(recovery) = &mut self.recovery else { return };
        (recovery.home.is_copy, recovery.home.log) = (true, None);
        // Don't cut the `Checking` phase short: the directory may also be a clone of one that is in use.
        if recovery.phase != Phase::Checking {
            recovery.phase = Phase::Waiting;
            self.join_log(Incarnation(0), Level::DURABLE);
        }
    }

    /// Whether this node entered the current incarnation within the last 15 s.
    pub(crate) fn has_just_entered(&self) -> bool {
        const MOMENT_US: u64 = 15_000_000;
        self.view.now.mono_us < self.entered_us + MOMENT_US
    }

    /// Whether this node waits for members of its cluster that may never return.
    pub(crate) fn waits_for_members(&self) -> bool {
        self.recovery.as_ref().is_some_and(|recovery| recovery.has_lasted(self.view.now, PATIENCE_US))
            && matches!(self.waits_for(), Some(Reason::Members { .. }))
    }

    /// The members that may have later data and have not returned, for humans.
    pub fn missing_members(&self) -> Vec<String> {
        let Some(recovery) = &self.recovery else { return Vec::new() };
        let roll = self.roll_call(self.view.now, recovery);
        let absent = roll.absent().filter_map(|node| recovery.latest.members.get(&node));
        absent.map(|member| format!("{} ({})", member.name, member.quic)).collect()
    }

    /// How far the cluster's time is ahead of the machine's wall clock, in milliseconds. While the node is returning,
    /// this is the value stored in its directory.
    pub(crate) fn time_ahead_ms(&self, now: Now) -> i64 {
        self.recovery.as_ref().map_or_else(|| self.time.ahead_ms(now), |recovery| recovery.home.ahead_ms)
    }
}
