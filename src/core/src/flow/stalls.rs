//! Concludes from overdue commands which further commands would get no reply either.

use crate::ids::{NodeId, PartitionId};
use crate::table::Table;
use std::collections::{BTreeMap, BTreeSet};

/// If this many partitions with the same primary and replicas are stalled, one of those nodes is taken to be the cause.
const COMMON_CAUSE_MIN: usize = 3;

/// The partitions on which the reply to a command depends.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    /// One partition.
    One(PartitionId),
    /// More than one partition. All such commands count as if they had one further partition in common.
    Several,
}

impl Scope {
    /// The scope of a command with both scopes.
    #[inline]
    #[must_use]
    pub fn and(self, other: Scope) -> Scope {
        if self == other { self } else { Scope::Several }
    }
}

impl From<Option<PartitionId>> for Scope {
    /// `None` stands for any partition.
    #[inline]
    fn from(partition: Option<PartitionId>) -> Scope {
        partition.map_or(Scope::Several, Scope::One)
    }
}

/// Adds the partitions that probably wait for the same node as the `stalled` ones. Otherwise each partition of a dead node would
/// take commands until one of them is overdue.
pub(super) fn add_common_causes(stalled: &mut BTreeSet<Scope>, table: &Table) {
    let partitions = || {
        let nodes = table.partitions.iter().map(|held| (held.primary, &held.isr[..]));
        (0..).map(|number| Scope::One(PartitionId(number))).zip(nodes)
    };
    let mut counts: BTreeMap<(NodeId, &[NodeId]), usize> = BTreeMap::new();
    for (scope, nodes) in partitions() {
        *counts.entry(nodes).or_default() += usize::from(stalled.contains(&scope));
    }
    stalled
        .extend(partitions().filter(|(_, nodes)| counts[nodes] >= COMMON_CAUSE_MIN).map(|(scope, _)| scope));
}
