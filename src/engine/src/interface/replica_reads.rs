//! The node's part in reads at followers (`partition/reads.rs`): their grants, and the uses that followers report.

use super::Engine;
use crate::lane;
use crate::message::{GrantMessage, Use};
use crate::partition::Partition;
use ringdove_core::ids::{NodeId, PartitionId};
use ringdove_core::mutants::Mutant;

impl Engine {
    /// Counts the reads that another node has reported as uses of their keys.
    pub(super) fn count_uses(&mut self, uses: &[u8]) {
        let keys: Vec<(PartitionId, u64)> =
            Use::decode_all(uses).map(|used| (used.partition, u64::from(used.prefix) << 32)).collect();
        let mut uses = Use::decode_all(uses);
        for keys in keys.chunks(64) {
            lane::prefetch_where(|id| self.lanes.get_with_state(id), keys, false, Partition::is_primary);
            for used in uses.by_ref().take(keys.len()) {
                if let Some((partition, lane)) = self.enter(used.partition) {
                    partition.count_use(lane, used);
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

    /// Renews the grants if clients have lately asked followers for reads.
    pub(super) fn tick_replica_reads(&mut self) {
        if let Some(read_us) = self.lanes.lanes().filter_map(|lane| lane.state.replica_read_us).max() {
            self.node.reading.renew_grants(&mut self.node.cx, read_us, 0);
        }
    }

    pub(super) fn handle_grant_message(&mut self, from: NodeId, message: GrantMessage) {
        let now_us: u64 = self.node.cx.view.now.mono_us;
        match message {
            GrantMessage::Request { sent_us, table_version } => {
                if table_version == self.node.cx.peers.table_version
                    && let Some(committed_us) = self.committed_until_us()
                {
                    let has_lag: bool = !self.config().mutation.is(Mutant::GrantDespiteLag);
                    let lag_us: u64 = if has_lag { now_us.saturating_sub(committed_us) } else { 0 };
                    self.node.cx.peers.give_grant(from, now_us, sent_us, lag_us);
                }
            }
            GrantMessage::Grant { echo_us, table_version, lag_us } => {
                self.node.cx.peers.take_grant(from, echo_us, table_version, lag_us);
                self.update_lanes();
            }
            GrantMessage::Recall => {
                self.node.cx.peers.release_grant(from, now_us);
                self.update_lanes();
            }
            GrantMessage::Release { sent_us } => {
                self.node.cx.peers.grant_released(from, sent_us);
                self.tick_seals();
            }
        }
    }

    /// The time before which all writes of this node's primaries are committed. `None` if the node may give no grant, because
    /// a lane has another table than the node, could miss one, or has a primary that is sealed.
    fn committed_until_us(&mut self) -> Option<u64> {
        if self.installation.is_some() || self.lanes.has_busy() {
            return None;
        }
        self.lanes()
            .lanes_mut()
            .try_fold(u64::MAX, |until_us, lane| Some(lane.committed_until_us()?.min(until_us)))
    }
}
