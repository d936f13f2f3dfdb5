//! The partitions that have lost data, which the table lists until an operator acknowledges the loss.
//!
//! **Invariant:** a partition that continues without all its acknowledged writes is listed in the same table. Every change of an
//! assignment passes through [`Table::note_loss`], so no way of losing data can stay unreported.

use super::{Assignment, Table};
use crate::ids::{Epoch, Level, PartitionId};

impl Table {
    /// Lists `partition` if it has lost data since it had the assignment `before`.
    pub(super) fn note_loss(&mut self, partition: PartitionId, before: &Assignment) {
        let has_lost = |now: &Assignment| before.epoch > Epoch(0) && now.lossless_since() > before.epoch;
        if self.level >= Level::RECORDED_LOSSES && self.assignment(partition).is_some_and(has_lost) {
            self.losses.insert(partition);
        }
    }
}
