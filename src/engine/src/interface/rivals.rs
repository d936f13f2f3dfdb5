//! Abandons an empty cluster for the cluster of a seed, when `node/rivals.rs` decides so.

use super::Engine;
use crate::journal::Item;
use crate::lane::Lanes;
use crate::partition::Partition;
use ringdove_core::table::Table;

/// Whether a replica in the lanes may have received a record.
pub(super) fn has_records(lanes: &Lanes) -> bool {
    lanes.has_busy() || !lanes.iter().all(Partition::is_blank)
}

impl Engine {
    pub(super) fn tick_rivals(&mut self) {
        if self.view().is_reading() || !self.node.watch_rivals() {
            return;
        }
        // The engine keeps the lanes from this check until the end of the input, so no write can run in between.
        let has_records = has_records(&self.lanes)
            || self.journal_state.replay.as_ref().is_some_and(|replay| !replay.is_blank());
        let Some(seed) = self.node.tick_rivals(has_records) else { return };
        let Some(former) = self.node.established_table().filter(|_| !self.lanes.has_busy()).cloned() else {
            return;
        };
        tracing::warn!(%seed, "a seed belongs to another cluster: this node's cluster has never held data, and gives way");
        self.journal_departure(&former);
        match self.node.recovery.is_returning() {
            true => self.journal_state.replay = None,
            false => self.forget_cluster("the cluster is empty, and a seed belongs to another one"),
        }
        self.node.start_afresh(seed);
    }

    /// Journals a last table of the `former` cluster that lists no member, so that a restarted node doesn't wait for
    /// that cluster.
    fn journal_departure(&mut self, former: &Table) {
        let (version, level) = (former.version.next(), former.level);
        let last = Table {
            version,
            level,
            key_groups: former.key_groups.clone(),
            ..Table::new(former.incarnation, former.settings)
        };
        self.journal().write_table(&last, version);
        if let Some(journal) = self.lanes.journal() {
            for partition in former.partition_ids() {
                journal.push(&Item::Unlearned { partition });
                journal.push(&Item::Gone { partition });
            }
        }
    }
}
