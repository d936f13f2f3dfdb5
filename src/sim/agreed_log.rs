//! The Raft log as a service: openraft, which production nodes use, reduced to its guarantees.
//!
//! One voter leads a term. An entry commits after a delay if its proposer still leads and a majority answers; an
//! entry proposed just before its leader was lost may commit under the next one. A leader that is dead, paused or
//! cut off is replaced after an election timeout, and learns of it when it is reachable again. Voters apply entries
//! late, or several at once. Commits may be slow, happen twice, or stop for a while.

use super::cluster::{Cluster, Event};
use super::counts::counts;
use crate::engine::ids::{Incarnation, NodeId};
use crate::engine::quorum::Voters;
use crate::engine::table::{Table, TableChange, TableEntry};
use std::collections::BTreeMap;
use std::sync::Arc;

/// How the Raft log behaves; may be changed at any time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogConfig {
    /// The maximum time that a commit takes in addition to the network's delay.
    pub slow_us_max: u64,
    /// Entries committed twice, per million.
    pub duplicate_per_million: u32,
    /// Until this time nothing commits and no leader is elected.
    pub unavailable_until_us: u64,
    /// Whether changes of the voters stop halfway, where both the old and the new voters have to agree.
    pub stays_joint: bool,
}

counts! {
    /// Counts of committed changes, for the summary of a run.
    pub struct Committed {
        /// Primaries appointed in place of dead ones.
        pub failovers: u64,
        /// Primaries handed over.
        pub handovers: u64,
        /// Handovers withdrawn.
        pub withdrawn: u64,
        /// Copies completed.
        pub completed: u64,
        /// Replicas removed from the in-sync set because they were too slow.
        pub lagging: u64,
        /// Incarnations begun by a survivor.
        pub takeovers: u64,
        /// Leaders elected.
        pub elections: u64,
    }
}

const ELECTION_US_MIN: u64 = 1_200_000;
const ELECTION_US_MAX: u64 = 2_400_000;

/// The Raft log of one incarnation.
#[derive(Debug)]
pub struct AgreedLog {
    /// The partition table: the result of all committed entries.
    pub table: Arc<Table>,
    /// The voters.
    pub voters: Vec<NodeId>,
    /// The voters before a change that has stopped halfway.
    pub outgoing: Option<Vec<NodeId>>,
    /// The leader.
    pub leader: Option<NodeId>,
    /// Grows with each election.
    pub term: u64,
    /// When the next leader is elected if this one stays unavailable.
    election_us: Option<u64>,
    /// No entry proposed later commits before this.
    commits_until_us: u64,
    /// The term of the latest entry committed.
    committed_term: u64,
    /// A leader that is to be replaced although it is alive.
    deposed: Option<NodeId>,
    /// The term and leader that each node was last notified of.
    told: BTreeMap<NodeId, (u64, Option<NodeId>)>,
    /// The newest partition table sent to each voter.
    sent: BTreeMap<NodeId, Arc<Table>>,
}

impl AgreedLog {
    fn of_one(node: NodeId, table: Arc<Table>) -> AgreedLog {
        AgreedLog {
            table,
            voters: vec![node],
            outgoing: None,
            leader: Some(node),
            term: 1,
            election_us: None,
            commits_until_us: 0,
            committed_term: 0,
            deposed: None,
            told: BTreeMap::new(),
            sent: BTreeMap::new(),
        }
    }

    /// The voters, as nodes are told them.
    pub(super) fn quorum(&self) -> Voters {
        Voters::joint(self.outgoing.iter().chain([&self.voters]).cloned())
    }

    /// Deposes the leader; another voter is elected at once, if one can be.
    fn depose(&mut self, now_us: u64) {
        self.deposed = self.leader;
        self.election_us = Some(now_us);
    }
}

impl Cluster {
    /// The log of the latest incarnation that has a live voter; if none has, that of the latest incarnation.
    pub fn latest_log(&self) -> Option<&AgreedLog> {
        let lives = |log: &&AgreedLog| log.voters.iter().any(|&voter| self.lives(voter));
        self.logs.values().rev().find(lives).or_else(|| self.logs.values().next_back())
    }

    /// The partition table that the latest incarnation has agreed on.
    pub fn agreed(&self) -> Option<&Arc<Table>> {
        self.latest_log().map(|log| &log.table)
    }

    /// Whether `node` reaches a majority of the voters of an incarnation.
    pub(super) fn has_majority(&self, incarnation: Incarnation, node: NodeId) -> bool {
        let Some(log) = self.logs.get(&incarnation) else { return false };
        let reaches_most = |voters: &Vec<NodeId>| {
            voters.iter().filter(|&&voter| self.converse(node, voter)).count() * 2 > voters.len()
        };
        reaches_most(&log.voters) && log.outgoing.as_ref().is_none_or(reaches_most)
    }

    pub(super) fn form_log(&mut self, node: NodeId, table: Table) {
        self.committed.takeovers += u64::from(!self.logs.is_empty());
        self.logs.insert(table.incarnation, AgreedLog::of_one(node, Arc::new(table)));
        self.serve_logs();
    }

    /// A node that joined another incarnation no longer votes in earlier ones. If it abandoned a single-node
    /// cluster of its own for another cluster, the log of that cluster is removed.
    pub(super) fn leave_logs(&mut self, node: NodeId, incarnation: Incarnation) {
        self.logs.retain(|of, log| of.same_lineage(incarnation) || log.voters != [node]);
        for (_, log) in self.logs.range_mut(..incarnation) {
            log.voters.retain(|&voter| voter != node);
            if log.leader == Some(node) {
                log.leader = None;
            }
        }
    }

    pub(super) fn propose(&mut self, node: NodeId, entry: TableEntry) {
        let incarnation = self.engine(node).table().incarnation;
        let Some(log) = self.logs.get(&incarnation) else { return };
        let (term, now_us) = (log.term, self.now().mono_us);
        if log.leader == Some(node) && self.has_majority(incarnation, node) {
            let slow_us = self.log_config.slow_us_max.max(10_000);
            let outage_us = self.log_config.unavailable_until_us.saturating_sub(self.now().mono_us);
            let copies = 1 + usize::from(self.random.per_million(self.log_config.duplicate_per_million));
            let delay = outage_us + 2 * self.network.delay_us(&mut self.random) + self.random.below(slow_us);
            // Entries commit in the order of their proposals.
            let at_us = self.logs.get_mut(&incarnation).map_or(0, |log| {
                log.commits_until_us = log.commits_until_us.max(now_us + delay);
                log.commits_until_us
            });
            for _ in 0..copies {
                self.after(at_us - now_us, Event::Commit(incarnation, term, entry.clone()));
            }
        }
    }

    pub(super) fn commit(&mut self, incarnation: Incarnation, term: u64, entry: &TableEntry) {
        let outage_us = self.log_config.unavailable_until_us.saturating_sub(self.now().mono_us);
        if outage_us > 0 {
            self.after(outage_us, Event::Commit(incarnation, term, entry.clone()));
            return;
        }
        let Some(log) = self.logs.get(&incarnation) else { return };
        let led = log.term == term && log.leader.is_some_and(|leader| self.has_majority(incarnation, leader));
        // A new leader may or may not have received the entry from the lost one; if it has, the entry comes before
        // the new leader's own.
        let inherited = log.term > term && log.committed_term <= term && self.random.per_million(500_000);
        if !led && !inherited {
            return;
        }
        let Some(log) = self.logs.get_mut(&incarnation) else { return };
        let mut table = (*log.table).clone();
        let applied = table.apply(entry);
        tracing::debug!(version = %applied.version, ?entry, skipped = applied.skipped, "entry committed");
        log.table = Arc::new(table);
        log.committed_term = log.committed_term.max(term);
        self.count(entry);
        self.serve_logs();
    }

    fn count(&mut self, entry: &TableEntry) {
        for change in entry {
            match change {
                TableChange::Failover { .. } => self.committed.failovers += 1,
                TableChange::Handover { .. } => self.committed.handovers += 1,
                TableChange::CancelHandover { .. } => self.committed.withdrawn += 1,
                TableChange::Complete { .. } => self.committed.completed += 1,
                TableChange::RemoveLagging { .. } => self.committed.lagging += 1,
                _ => {}
            }
        }
    }

    /// Deposes the leader although it works; another voter is elected soon.
    pub fn depose_leader(&mut self) {
        let now_us = self.now().mono_us;
        if let Some(log) = self.logs.values_mut().next_back() {
            log.depose(now_us);
        }
    }

    pub(super) fn set_voters(&mut self, node: NodeId, voters: Vec<NodeId>) {
        let incarnation = self.engine(node).table().incarnation;
        // Joint consensus: a majority of the old voters and a majority of the new ones must agree, and new voters
        // have to catch up first.
        let before = self.logs.get(&incarnation).map(|log| log.voters.clone()).unwrap_or_default();
        let near = voters.iter().filter(|&&voter| self.converse(node, voter)).count();
        let arrived = voters.iter().all(|&voter| before.contains(&voter) || self.converse(node, voter));
        let may = self.has_majority(incarnation, node) && near * 2 > voters.len() && arrived;
        let now_us = self.now().mono_us;
        let successors = voters.iter().any(|&voter| before.contains(&voter) && self.converse(node, voter));
        if let Some(log) = self.logs.get_mut(&incarnation)
            && log.leader == Some(node)
            && may
            && log.voters != voters
        {
            if !voters.contains(&node) && successors {
                // It hands leadership over first; the next leader removes it from the voters.
                log.depose(now_us);
                self.serve_logs();
                return;
            }
            tracing::debug!(?voters, "voters changed");
            log.outgoing = self.log_config.stays_joint.then_some(before);
            log.voters = voters;
            if !log.voters.contains(&node) {
                log.leader = None;
            }
            // All nodes are notified, including those that no longer vote.
            log.told.values_mut().for_each(|told| *told = (0, None));
            self.serve_logs();
        }
    }

    /// Elects a leader where it is lost, and updates the voters. Called often.
    pub(super) fn serve_logs(&mut self) {
        let incarnations: Vec<Incarnation> = self.logs.keys().copied().collect();
        for incarnation in incarnations {
            self.elect(incarnation);
            self.follow_leader(incarnation);
        }
    }

    fn elect(&mut self, incarnation: Incarnation) {
        let Some(log) = self.logs.get(&incarnation) else { return };
        let led = log.leader.is_some_and(|leader| {
            log.deposed != Some(leader) && self.runs(leader) && self.has_majority(incarnation, leader)
        });
        let deposed = log.deposed;
        let (due_us, voters) = (log.election_us, log.voters.clone());
        let next_us = if led {
            None
        } else if due_us.is_none() {
            Some(self.now().mono_us + self.random.between(ELECTION_US_MIN, ELECTION_US_MAX))
        } else {
            due_us
        };
        let mut elected = None;
        let available = self.now().mono_us >= self.log_config.unavailable_until_us;
        if available && next_us.is_some_and(|at_us| self.now().mono_us >= at_us) {
            let able: Vec<NodeId> = voters
                .into_iter()
                .filter(|&voter| self.runs(voter) && self.has_majority(incarnation, voter))
                .collect();
            let others: Vec<NodeId> = able.iter().copied().filter(|&node| Some(node) != deposed).collect();
            elected = self.random.pick(if others.is_empty() { &able } else { &others });
        }
        let Some(log) = self.logs.get_mut(&incarnation) else { return };
        log.election_us = next_us;
        if elected.is_some() {
            log.election_us = None;
            log.deposed = None;
            log.leader = elected;
            log.term += 1;
            tracing::debug!(leader = ?elected, term = log.term, "Raft leader elected");
            self.committed.elections += 1;
        }
    }

    fn follow_leader(&mut self, incarnation: Incarnation) {
        let Some(log) = self.logs.get(&incarnation) else { return };
        let (news, table) = ((log.term, log.leader), log.table.clone());
        let Some(leader) = log.leader.filter(|&leader| self.runs(leader)) else { return };
        let told: Vec<NodeId> = log.told.keys().chain(&log.voters).copied().collect();
        let voters = log.voters.clone();
        for node in told {
            let known = self.logs.get(&incarnation).and_then(|log| log.told.get(&node));
            if known != Some(&news) && self.converse(leader, node) {
                let delay = self.network.delay_us(&mut self.random);
                self.after(delay, Event::Lead(incarnation, node, news.0, news.1));
                self.logs.get_mut(&incarnation).map(|log| log.told.insert(node, news));
            }
        }
        for node in voters {
            let sent = self.logs.get(&incarnation).and_then(|log| log.sent.get(&node));
            if sent.is_none_or(|sent| sent.version < table.version) && self.converse(leader, node) {
                let delay = self.network.delay_us(&mut self.random);
                self.after(delay, Event::Applied(node, table.clone()));
                self.logs.get_mut(&incarnation).map(|log| log.sent.insert(node, table.clone()));
            }
        }
    }
}
