//! The partitions that have lost data, which the table lists until an operator acknowledges the loss.
//!
//! **Invariant:** a partition that continues without all its acknowledged writes is listed in the same table, if any remaining node can
//! know of the loss. Every change of an assignment passes through [`Losses::note`].

use super::Assignment;
use crate::ids::{Epoch, Level, PartitionId};
use serde::{Deserialize, Serialize};
use std::collections::BTreeSet;

/// The partitions whose losses no operator has acknowledged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Losses(BTreeSet<PartitionId>);

impl Losses {
    /// Lists `partition` if it has lost data between the assignments `before` and `after`, in a table at `level`.
    pub(super) fn note(
        &mut self,
        level: Level,
        partition: PartitionId,
        before: &Assignment,
        after: &Assignment,
    ) {
        if level >= Level::RECORDED_LOSSES && before.epoch > Epoch(0) && after.lossless_since() > before.epoch
        {
            self.0.insert(partition);
        }
    }

    /// Lists partitions that may have lost writes of which no assignment in a table at `level` knows.
    pub fn note_all(&mut self, level: Level, partitions: impl Iterator<Item = PartitionId>) {
        self.0.extend(partitions.filter(|_| level >= Level::RECORDED_LOSSES));
    }

    /// Removes `partition` from the list. Returns whether it was listed.
    pub(super) fn acknowledge(&mut self, partition: PartitionId) -> bool {
        self.0.remove(&partition)
    }

    /// The listed partitions.
    pub fn partitions(&self) -> &BTreeSet<PartitionId> {
        &self.0
    }
}
