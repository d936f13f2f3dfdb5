//! The node's part in reads at followers (`partition/reads.rs`): the uses that followers report, their heartbeats, and the
//! end of their reads before a stop.

use super::Engine;
use crate::lane;
use crate::message::{Message, Use};
use crate::partition::Partition;
use ringdove_core::ids::{Level, NodeId, PartitionId};

impl Engine {
    /// Counts the reads that another node has reported as uses of their keys.
    pub(super) fn count_uses(&mut self, uses: &[u8]) {
        let keys: Vec<(PartitionId, u64)> =
            Use::decode_all(uses).map(|used| (used.partition, u64::from(used.prefix) << 32)).collect();
        for keys in keys.chunks(64) {
            lane::prefetch_where(|id| self.lanes.get_with_state(id), keys, false, Partition::is_primary);
            for &(id, hash) in keys {
                if let Some((partition, lane)) = self.enter(id) {
                    partition.count_use(lane, (hash >> 32) as u32);
                }
            }
        }
    }

    /// Sends the uses that the lane of a partition has not reported yet, so that they precede the next forwarded operation.
    #[cold]
    pub(super) fn report_uses(&mut self, partition: PartitionId) {
        if let Some((_, lane)) = self.lanes.enter(partition)
            && lane.uses.send(&mut lane.outbox)
        {
            self.node.collect(&mut lane.outbox);
        }
    }

    /// Tells the node when its clients have last wanted a follower's answer. The leases for that are renewed on demand.
    pub(super) fn note_replica_reads(&mut self) {
        self.node.contact.replica_read_us =
            self.lanes.lanes().filter_map(|lane| lane.state.replica_read_us).max();
    }

    /// Ends the reads at this node's followers for good, and says so. Writes then need not wait for this node's leases once it
    /// has stopped.
    pub(super) fn end_replica_reads(&mut self) {
        if self.node.view.has_ended_reads || self.table().level < Level::REPLICA_READS {
            return;
        }
        self.node.view.edit().has_ended_reads = true;
        self.update_lanes();
        let peers = &mut self.node.peers;
        let nodes: Vec<NodeId> = peers
            .iter()
            .map(|(node, _)| node)
            .filter(|&node| peers.level(node) >= Level::REPLICA_READS)
            .collect();
        nodes.into_iter().for_each(|node| peers.send(node, &Message::ReadsEnded));
    }
}
