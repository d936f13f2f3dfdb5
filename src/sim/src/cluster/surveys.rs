//! The driver's part in surveys.

use super::Cluster;
use ringdove_core::clients::Query;
use ringdove_core::ids::NodeId;

impl Cluster {
    /// Syncs the journal of a node for a query, and answers the query.
    pub(super) fn sync_for(&mut self, node: NodeId, query: &Query) {
        let Some(sim) = self.nodes.get_mut(&node) else { return };
        let is_synced: bool = sim.disk.and_then(|machine| self.disks.get_mut(&machine)).is_some_and(|disk| {
            disk.write(&mut sim.engine);
            disk.sync(&mut sim.engine, disk.end());
            disk.is_synced()
        });
        self.input(node, |engine, now| engine.answer_query(now, query, is_synced.into()));
    }
}
