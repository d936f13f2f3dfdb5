//! The node's part in reads at followers (`partition/reads.rs`): their grants, the reads that they give up, and the uses that they report.

use super::Engine;
use crate::lane::{self, Committed};
use crate::message::{GrantMessage, Use};
use crate::partition::Partition;
use crate::peers::Lag;
use crate::waiting::{Parked, WaitReason};
use ringdove_core::ids::{NodeId, PartitionId};
use ringdove_core::mutants::Mutant;
use std::collections::BTreeSet;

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
                if table_version == self.node.cx.peers.table_version && !self.seals.awaits_readers {
                    let lags: Vec<Lag> = self.lags();
                    self.node.cx.peers.give_grant(from, now_us, sent_us, lags);
                }
            }
            GrantMessage::Grant { echo_us, table_version, lag_us } => {
                self.node.cx.peers.take_grant(from, echo_us, table_version, lag_us, Vec::new());
                self.update_lanes();
            }
            GrantMessage::Partial { echo_us, table_version, mut lags } => {
                lags.retain(|_| !self.config().mutation.is(Mutant::GrantCoversOmitted));
                self.node.cx.peers.take_grant(from, echo_us, table_version, 0, lags);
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

    /// The partitions that lag. A busy lane that lacks the node's table has an unlimited lag, because the lane would not remember
    /// the readers of that table.
    fn lags(&mut self) -> Vec<Lag> {
        // A write that has arrived must count, even if its lane has not run it yet.
        super::forwarded::take_back_all(self);
        let queued: BTreeSet<PartitionId> = self.node.ops.waiting.partitions().collect();
        let mut progress: Vec<Committed> =
            self.lanes().lanes_mut().flat_map(|lane| lane.committed(&queued)).collect();
        let view = &self.node.cx.view;
        for (id, absence) in self.lanes.absences() {
            match absence.table_version == view.table.version {
                true => progress.extend(&absence.committed),
                false => {
                    progress.extend(self.partitions_in(id).into_iter().map(|partition| (partition, None)))
                }
            }
        }
        let lag_us = |until_us: u64| match view.config.mutation.is(Mutant::GrantDespiteLag) {
            true => 0,
            false => view.now.mono_us.saturating_sub(until_us),
        };
        let lags = progress.into_iter().map(|(id, until_us)| (id, until_us.map_or(u64::MAX, lag_us)));
        lags.filter(|&(_, lag_us)| lag_us > 0).collect()
    }

    /// Forwards the reads that a follower holds for the sender of an operation, which must not overtake them. Returns why the
    /// operation has to wait behind those reads, if it has to.
    #[cold]
    pub(super) fn forward_held_reads(&mut self, partition: PartitionId, sink: u64) -> Option<WaitReason> {
        if self.config().mutation.is(Mutant::OvertakeHeldReads) {
            return None;
        }
        let (_, lane) = self.lanes.enter(partition)?;
        let reads: Vec<Parked> = lane.take_held_reads(partition, sink);
        reads.into_iter().for_each(|read| self.resume_waiting(read));
        self.reason_to_queue(partition, true)
    }
}
