//! The points at which the logs of the partitions may have lost records, so that an observer's position names a history.

use super::{Assignment, Basis, Table, TableChange};
use crate::ids::{Epoch, HistoryId, PartitionId, Sequence};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The ids of branches are at least this large. A smaller id is the number of an epoch.
const BRANCH_ID_MIN: u64 = 1 << 41;
/// The bounds of the number of branches that are kept for each partition, and the number that is kept in all.
const BRANCHES: (usize, usize) = (3, 8);
const BRANCHES_IN_ALL: usize = 8_192;

/// The branches of each partition's log.
///
/// A failover keeps every committed record. A restart or a takeover may not: after a power cut, from a restored directory or in
/// a split, the log continues from an earlier record, and other records get the same sequence numbers. No node can always tell, so
/// every such continuation begins a *branch*. Its id is derived from the random id of the new primary's process, so a cluster that
/// is restored together with its Raft log does not repeat an id.
///
/// **Invariant:** two logs that have a record with the same sequence number in the same branch are equal up to that record.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Histories(Arc<BTreeMap<PartitionId, History>>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct History {
    /// Names the records before the first branch.
    first: HistoryId,
    /// The id of each branch with the record that precedes it, in ascending order.
    branches: Vec<(HistoryId, Sequence)>,
}

impl Histories {
    /// A number that changes with every new branch.
    pub fn checksum(&self) -> u64 {
        let latest = self.0.values().filter_map(|history| history.branches.last());
        latest.fold(0, |sum, (id, _)| sum.wrapping_add(id.0))
    }

    pub(super) fn is_valid(&self, partitions: u16) -> bool {
        self.0.iter().all(|(id, history)| id.0 < partitions && history.branches.len() <= BRANCHES.1)
    }
}

impl Assignment {
    /// Names the records of a log without branches, as all logs are below level 6.
    fn unbranched_history(&self) -> HistoryId {
        HistoryId(self.lossless_since().0)
    }
}

impl TableChange {
    /// If the change begins a branch, the last record that the log is known to share with its past.
    pub(super) fn branches_after(&self) -> Option<Sequence> {
        match *self {
            TableChange::Continue { basis: Basis::Loss, .. }
            | TableChange::AcceptLoss { .. }
            | TableChange::Recover { .. }
            | TableChange::Return { .. } => Some(Sequence(0)),
            TableChange::Continue { last, .. } | TableChange::Resume { last, .. } => Some(last),
            _ => None,
        }
    }
}

impl Table {
    /// The history to which a record of a partition belongs.
    pub fn history_at(&self, partition: PartitionId, sequence: Sequence) -> HistoryId {
        let Some(History { first, branches }) = self.histories.0.get(&partition) else {
            return self.assignment(partition).map(Assignment::unbranched_history).unwrap_or_default();
        };
        branches.iter().rfind(|(_, after)| *after < sequence).map_or(*first, |&(id, _)| id)
    }

    /// Whether a log that reaches `sequence` has the records that led to that number in `history`.
    pub fn has_history(&self, partition: PartitionId, sequence: Sequence, history: HistoryId) -> bool {
        let own: HistoryId = self.history_at(partition, sequence);
        // Below level 6, a restart or a takeover makes the table forget the epoch of an earlier loss.
        own == history || (own < history && history.0 < BRANCH_ID_MIN)
    }

    /// Begins a branch after the record `last`, because the assignment `before` has just been replaced.
    pub(super) fn branch(&mut self, partition: PartitionId, before: &Assignment, last: Sequence) {
        let Some(now) = self.assignment(partition) else { return };
        let term = [now.primary.0, now.epoch.0, self.incarnation.0].map(u64::to_le_bytes);
        let id = HistoryId(BRANCH_ID_MIN + xxhash_rust::xxh3::xxh3_64(term.as_flattened()) % BRANCH_ID_MIN);
        let len_max: usize = (BRANCHES_IN_ALL / self.partitions.len()).clamp(BRANCHES.0, BRANCHES.1);
        let History { branches, .. } = Arc::make_mut(&mut self.histories.0)
            .entry(partition)
            .or_insert_with(|| History { first: before.unbranched_history(), branches: Vec::new() });
        branches.retain(|&(_, after)| after < last);
        if branches.len() >= len_max {
            // The next branch takes over the oldest one's records, whose positions count as lost from now on.
            branches[0].1 = branches.remove(0).1;
        }
        branches.push((id, last));
    }

    /// Begins the branches of a table with which one node continues `former` alone. `ends` has the last record of each of
    /// that node's replicas.
    pub fn branched_from(mut self, former: &Table, ends: &[Sequence]) -> Table {
        for (partition, before) in former.partition_ids().zip(&former.partitions) {
            // No other node can continue a log of which this process has the only copy.
            let is_open = |now: &&Assignment| {
                before.epoch > Epoch(0) && before.copies().any(|node| node != now.primary)
            };
            if let Some(now) = self.assignment(partition).filter(is_open) {
                let last = ends.get(partition.index()).filter(|_| now.origin == before.origin);
                self.branch(partition, before, last.copied().unwrap_or_default());
            }
        }
        self
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ids::{Incarnation, NodeId};
    use crate::table::{ClusterSettings, Survival};

    const P: PartitionId = PartitionId(0);

    fn restarted(table: &Table, process: u64, last: u64) -> Table {
        let mut next = table.clone();
        Arc::make_mut(&mut next.partitions[0]).primary = NodeId(process);
        next.branch(P, &table.partitions[0], Sequence(last));
        next
    }

    fn first() -> Table {
        let settings =
            ClusterSettings { partitions: 1, replicas: 1, min_copies: 1, survival: Survival::Auto };
        Table::new(Incarnation(7), settings)
    }

    fn shares(table: &Table, other: &Table, sequence: u64) -> bool {
        table.has_history(P, Sequence(sequence), other.history_at(P, Sequence(sequence)))
    }

    #[test]
    fn a_log_shares_only_the_records_before_its_branch() {
        let (one, restored) = (restarted(&first(), 1, 10), restarted(&first(), 2, 10));
        for (table, other) in [(&one, &first()), (&first(), &one), (&one, &restored), (&restored, &one)] {
            assert!(shares(table, other, 10) && !shares(table, other, 11));
        }
        let shortened = restarted(&one, 3, 5);
        assert!(shares(&shortened, &one, 5) && !shares(&shortened, &one, 6) && !shares(&shortened, &one, 11));
    }

    #[test]
    fn a_forgotten_branch_counts_as_lost_and_restarts_without_writes_forget_none() {
        let old = restarted(&first(), 1, 10);
        let idle = (2..30).fold(old.clone(), |table, process| restarted(&table, process, 20));
        let busy = (2..30).fold(old.clone(), |table, process| restarted(&table, process, 10 * process));
        assert!(shares(&idle, &old, 15) && !shares(&busy, &old, 15) && busy.histories.is_valid(1));
        assert!(shares(&busy, &first(), 10) && !shares(&busy, &first(), 15));
    }
}
