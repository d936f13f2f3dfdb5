//! Sends a primary's records, probes (`Records` messages without records), digests and snapshots to the other replicas.

use super::{Context, Primary};
use crate::context::LaneState;
use crate::message::Message;
use crate::partition::log::{Group, GroupLimits, take_groups};
use crate::partition::{Partition, Replica, Role};
use crate::peers::Mark;
use bytes::Bytes;
use ringdove_core::ids::{Level, NodeId, Sequence};

/// Number of records after which a group ends.
const GROUP_RECORDS_MAX: usize = 256;

impl Primary {
    /// The sequence of the last record that was sent, or that the replica already had when this node became primary.
    pub(in crate::partition) fn sent_last(&self, replica: &Replica) -> Sequence {
        Sequence(replica.last.0 - self.log.count() as u64)
    }

    /// Each record that is not sent yet, with its sequence.
    pub(in crate::partition) fn unsent_records(
        &self,
        replica: &Replica,
    ) -> impl Iterator<Item = (Sequence, &[u8])> {
        let sequences = (self.sent_last(replica).next().0..).map(Sequence);
        sequences.zip(self.log.iter().map(|(_, range)| &self.log.records()[range]))
    }

    /// Moves the unsent records to `replica.tail`, which keeps them until they are committed. Sends them to each
    /// attached follower that has been sent all earlier records.
    pub(super) fn send_log(&mut self, cx: &mut Context<'_>) {
        let Context { lane, replica, id, epoch, .. } = cx;
        let config = &lane.view.config;
        let limits = GroupLimits {
            count: GROUP_RECORDS_MAX,
            bytes: config.group_bytes_max,
            together_bytes: config.together_bytes_max,
            spans: lane.view.table.level >= Level::SPANNING_RECORDS,
        };
        let mut first = self.sent_last(replica).next();
        for group in take_groups(&mut self.log, first, limits) {
            let last = group.last();
            lane.outbox.encode_records(&group.message(*id, *epoch, replica.commit));
            for follower in self.followers.iter_mut().filter(|follower| follower.is_attached()) {
                if follower.sent.next() == first {
                    if follower.acked == follower.sent {
                        // Nothing was in flight: the resend timer starts now.
                        follower.progress_us = lane.view.now.mono_us;
                    }
                    follower.sent = last;
                    follower.commit_sent = replica.commit;
                    lane.outbox.send_records(follower.node, group.mark(*id, *epoch, follower.attempt));
                }
            }
            first = last.next();
            replica.tail.push(group);
        }
        debug_assert_eq!(first, replica.last.next());
    }

    /// Sends a follower the records that it lacks, if `replica.tail` still has them. Otherwise calls `probe`.
    pub(in crate::partition) fn resend(&mut self, cx: &mut Context<'_>, index: usize) {
        let sendable = self.sent_last(cx.replica);
        let follower = &mut self.followers[index];
        let next = follower.sent.next();
        if next > sendable || cx.replica.tail.from(next).is_none() {
            return self.probe(cx, index);
        }
        let Context { lane, replica, id, epoch, .. } = cx;
        let mut bytes = 0;
        for group in replica.tail.from(next).into_iter().flatten() {
            lane.outbox.encode_records(&group.message(*id, *epoch, replica.commit));
            lane.outbox.send_records(follower.node, group.mark(*id, *epoch, follower.attempt));
            follower.sent = group.last();
            lane.stats.resent += u64::from(group.count);
            bytes += group.records.len();
            if bytes > lane.view.config.group_bytes_max {
                break;
            }
        }
    }

    /// Sends a follower an empty `Records` message, which checks the follower's last sequence and carries the commit
    /// position.
    pub(in crate::partition) fn probe(&mut self, cx: &mut Context<'_>, index: usize) {
        let &mut Context { ref mut lane, ref replica, id: partition, epoch, .. } = cx;
        let (follower, fence) = (&self.followers[index], self.fence_round);
        let last = self.sent_last(replica);
        let empty = Group { first: last.next(), count: 0, goes_on: false, records: Bytes::new() };
        lane.outbox.encode_records(&empty.message(partition, epoch, replica.commit));
        // Before the learner has attached, its ack confirms only the epoch.
        let attempt = if follower.is_attached() { follower.attempt } else { 0 };
        let mark = Mark { partition, epoch, sequence: last, attempt, fence };
        lane.outbox.send_records(follower.node, mark);
    }
}

impl Partition {
    /// Anti-entropy: sends the digest to the in-sync followers that were sent all records.
    pub fn send_digest(&self, lane: &mut LaneState) {
        let (Role::Primary(primary), Some(replica)) = (&self.role, &self.replica) else { return };
        if primary.unsent() > 0 || primary.has_paused_script() {
            return;
        }
        // Send the digest after the records, so that followers compare it at the same sequence even in a busy
        // partition.
        let digest = replica.shard.digest();
        for follower in primary.followers.iter().filter(|it| it.is_in_sync() && it.sent == replica.last) {
            let message =
                Message::Digest { partition: self.id, epoch: self.epoch, sequence: replica.last, digest };
            lane.outbox.send_behind_records(follower.node, &message);
        }
    }

    /// Sends `node` the next part of its snapshot, or of its delta (the writes that it needs to recover the partition).
    pub fn pump_to(&mut self, lane: &mut LaneState, node: NodeId) {
        self.pump_delta(lane, node);
        let Some((primary, mut cx)) = self.as_primary(lane) else { return };
        if let Some(index) = primary.follower_index(node) {
            primary.pump(&mut cx, index);
        }
    }
}
