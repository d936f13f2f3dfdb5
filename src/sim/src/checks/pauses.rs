//! The failure of another node is only a pause: a client gets no error, as long as its own node keeps serving and every
//! partition is served again within the timeout of operations.
//!
//! The conditions are judged by the true state of the cluster. They must have held for longer than any operation can have
//! waited. The check does not cover a network that loses or reorders frames, which QUIC hides from a real node.

use super::Finding;
use crate::cluster::{Cluster, OpKind};
use ringdove_commands::op::ReplyBytes;
use ringdove_core::ids::{Epoch, Incarnation, Level, NodeId, PartitionId};
use ringdove_core::small_map::SmallMap;
use ringdove_core::table::{Assignment, Table};
use ringdove_engine::partition::Role;
use ringdove_engine::waiting::WaitReason;
use std::ops::Range;

/// How much longer than its timeout an operation can wait for its error.
const LATE_US: u64 = 3_000_000;
/// The time that the nodes need to resume their operations once a partition is served again, apart from the network's delays.
const RESUMING_US: u64 = 1_000_000;
/// The messages in a row that a resumed transaction on several slots needs.
const RESUMING_HOPS: u64 = 16;
/// With slower commits, the clients change the catalog more often than the Raft log can commit.
const COMMIT_US_MAX: u64 = 1_000_000;

/// When the conditions of the guarantee were last broken.
#[derive(Default)]
pub struct Pauses {
    /// For all clients.
    disturbed_us: u64,
    /// For the clients of each node.
    stopped_us: SmallMap<NodeId, u64>,
    /// From when until when some partition was last not served. An interruption that is too short to resume the operations
    /// does not end an outage.
    outage_us: Option<Range<u64>>,
    /// The latest incarnation, and when it began.
    incarnation: Incarnation,
    incarnation_us: u64,
    /// When the Raft log was last unavailable or too slow.
    slow_log_us: u64,
    unordered_frames: u64,
    /// When a frame was last lost or reordered.
    lost_us: u64,
    /// The number of times that a partition was served again while the conditions held.
    pub covered: u64,
}

impl Pauses {
    /// Examines the cluster. Call this ten times a second.
    pub fn observe(&mut self, cluster: &Cluster) {
        let (now_us, timeout_us) = (cluster.now().mono_us, cluster.config().op_timeout_us);
        let resuming_us: u64 = RESUMING_US + RESUMING_HOPS * cluster.network.config.delay_us_max;
        let Some(table) = cluster.agreed() else { return self.disturbed_us = now_us };
        if is_contended(cluster)
            || table.partition_ids().zip(&table.partitions).any(|(id, held)| !is_served(cluster, id, held))
        {
            self.outage_us.get_or_insert(now_us..now_us).end = now_us;
        } else if let Some(outage) = self.outage_us.take_if(|outage| now_us > outage.end + resuming_us) {
            let is_long: bool = outage.end > outage.start + RESUMING_US;
            self.covered += u64::from(is_long && self.has_held(cluster, self.disturbed_us));
        }
        let log = &cluster.log_config;
        if log.slow_us_max + log.sync_us > COMMIT_US_MAX || now_us < log.unavailable_until_us {
            self.slow_log_us = now_us;
        }
        let has_lost_frame: bool = self.unordered_frames != cluster.network.unordered_frames;
        if has_lost_frame {
            (self.lost_us, self.unordered_frames) = (now_us, cluster.network.unordered_frames);
        }
        let is_new_incarnation: bool = self.incarnation != table.incarnation;
        if is_new_incarnation {
            (self.incarnation_us, self.incarnation) = (now_us, table.incarnation);
        }
        if has_lost_frame
            || self
                .outage_us
                .as_ref()
                .is_some_and(|outage| outage.end + resuming_us >= outage.start + timeout_us)
            || !cluster.network.is_sound()
            || table.catalog.is_read_only()
        {
            self.disturbed_us = now_us;
        }
        for node in cluster.live() {
            // An operation whose frame was lost can outlast its timeout, because long jobs at its primary extend that timeout.
            let awaits_lost_frame: bool = self.lost_us + cluster.config().op_timeout_us < now_us
                && cluster.engine(node).unanswered_us().is_some_and(|us| now_us <= self.lost_us + us);
            let is_superseded: bool = is_new_incarnation && table.carried_by != Some(node);
            if awaits_lost_frame || is_superseded || !is_serving(cluster, node, table) {
                self.stopped_us.insert(node, now_us);
            }
        }
    }

    /// Checks an error that `node` has given to a client.
    pub fn check(&mut self, cluster: &Cluster, node: NodeId, error: &ReplyBytes, kind: OpKind) -> Finding {
        let text = String::from_utf8_lossy(error);
        self.observe(cluster);
        let Some(&stopped_us) = self.stopped_us.get(&node).filter(|_| cluster.lives(node)) else {
            return Ok(());
        };
        // A takeover gives out no fencing token of the former incarnation.
        let since_us: u64 = stopped_us.max(if kind.takes_lock { self.incarnation_us } else { 0 });
        let since_us: u64 = since_us.max(if kind.needs_log { self.slow_log_us } else { 0 });
        // A command that waits at several keys cancels the remaining waits itself, and hides their errors.
        let is_cancelled: bool = kind.is_cancellable && text.contains(WaitReason::Cancelled.cause());
        match self.has_held(cluster, since_us.max(self.disturbed_us) + kind.wait_us) && !is_cancelled {
            true => Err(format!("{node} answers {}", text.trim_end())),
            false => Ok(()),
        }
    }

    fn has_held(&self, cluster: &Cluster, since_us: u64) -> bool {
        cluster.now().mono_us > since_us + cluster.config().op_timeout_us + LATE_US
    }
}

/// Whether a node runs as a member of the cluster, and a majority of the members runs too if the cluster needs one.
fn is_serving(cluster: &Cluster, node: NodeId, agreed: &Table) -> bool {
    let own: &Table = cluster.engine(node).table();
    let has_majority = |table: &Table| {
        !table.requires_majority()
            || 2 * table.members.keys().filter(|&&member| cluster.runs(member)).count() > table.members.len()
    };
    cluster.runs(node)
        && (own.incarnation == agreed.incarnation || agreed.carried_by == Some(node))
        && own.level >= Level::FORWARD_TAGS
        && [own, agreed].into_iter().all(|table| table.is_live(node) && has_majority(table))
}

/// Whether a partition is held up by the locks of transactions, on links so long that each transaction takes over a second.
/// Operations then queue for seconds even without a failure.
fn is_contended(cluster: &Cluster) -> bool {
    let waits_for_locks = |node: NodeId| {
        cluster
            .engine(node)
            .waiting_by_reason()
            .iter()
            .any(|&(reason, count)| reason == WaitReason::Lock && count > 0)
    };
    RESUMING_HOPS * cluster.network.config.delay_us_max > RESUMING_US
        && cluster.live().into_iter().any(waits_for_locks)
}

/// Whether the primary of a partition can execute a write, and has the replicas to commit it.
fn is_served(cluster: &Cluster, id: PartitionId, held: &Assignment) -> bool {
    let is_ready = |node: NodeId| cluster.runs(node) && !cluster.engine(node).partitions().is_busy(id);
    held.epoch > Epoch(0)
        && held.ack_set().all(is_ready)
        && cluster.engine(held.primary).partitions().get_with_state(id).is_some_and(|(partition, lane)| {
            partition.obstacle(lane).is_none()
                && matches!(&partition.role, Role::Primary(primary) if primary.ack_set_len() == held.ack_set().count())
        })
}
