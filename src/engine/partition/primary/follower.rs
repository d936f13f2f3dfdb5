//! A primary's view of another replica of its partition.

use crate::engine::ids::{NodeId, Sequence, TableVersion};
use crate::engine::lane::LaneState;
use crate::engine::partition::snapshot::Sending;

/// Another replica of the partition, as its primary sees it.
#[derive(Debug)]
pub struct Follower {
    /// The node.
    pub node: NodeId,
    /// How far it has come.
    pub stage: Stage,
    /// The table version that began its attachment as a learner, and names it.
    pub(in crate::engine::partition) since: TableVersion,
    /// The attempt to attach it as a learner that its copy comes from; 0 if it was in sync from the
    /// start. Its acks for an earlier attempt don't count: it has dropped those records (seed 1245).
    pub attempt: u64,
    /// It has everything up to here.
    pub acked: Sequence,
    /// It was sent everything up to here.
    pub sent: Sequence,
    /// When it last made progress or was sent to again.
    pub progress_us: u64,
    /// Since when it lags without progress; reported beyond the bound.
    pub lagging_since_us: Option<u64>,
    /// It refused records because it lacked this table. They are sent again once it has it, but only once per table.
    pub(super) lacks_table: Option<TableVersion>,
    /// The last table for which records were sent again.
    pub(super) sent_again_for: TableVersion,
    /// The last commit that was sent to it.
    pub commit_told: Sequence,
    /// The last round of fences in which it confirmed the epoch.
    pub(super) confirmed: u64,
}

/// How far another replica has come. A learner passes through all stages; its snapshot can begin again at any time
/// before it is complete.
#[derive(Debug)]
pub enum Stage {
    /// A learner that was asked to attach, and acknowledges nothing yet.
    Attaching(Box<Sending>),
    /// A learner that acknowledges records, while it receives a snapshot of the entries before them.
    Copying(Box<Sending>),
    /// A learner with a complete copy. The controller is told so until the partition table lists it as in sync.
    Complete(Box<Sending>),
    /// In sync, by the partition table.
    InSync,
}

impl Stage {
    /// A learner enters the next stage.
    pub(in crate::engine::partition) fn advance(&mut self) {
        *self = match std::mem::replace(self, Stage::InSync) {
            Stage::Attaching(sending) => Stage::Copying(sending),
            Stage::Copying(sending) | Stage::Complete(sending) => Stage::Complete(sending),
            Stage::InSync => Stage::InSync,
        };
    }
}

impl Follower {
    /// Since when it has lagged, as far as this node has run without a pause.
    pub(super) fn lagging_since(&mut self, now_us: u64, runs_since_us: u64) -> u64 {
        (*self.lagging_since_us.get_or_insert(now_us)).max(runs_since_us)
    }

    /// An in-sync replica with everything up to `acked`, which is sent what comes after `sent`.
    pub(super) fn in_sync(node: NodeId, acked: Sequence, sent: Sequence, now_us: u64) -> Follower {
        Follower {
            node,
            stage: Stage::InSync,
            since: TableVersion(0),
            attempt: 0,
            acked,
            sent,
            progress_us: now_us,
            lagging_since_us: None,
            lacks_table: None,
            sent_again_for: TableVersion(0),
            commit_told: Sequence(0),
            confirmed: 0,
        }
    }

    /// A learner that has nothing yet. Its attachment began with table version `since`.
    pub(super) fn learner(node: NodeId, since: TableVersion, sent: Sequence, now_us: u64) -> Follower {
        let stage = Stage::Attaching(Box::default());
        Follower { stage, since, ..Follower::in_sync(node, Sequence(0), sent, now_us) }
    }

    /// Whether the partition table lists it as in sync.
    #[inline]
    pub fn is_in_sync(&self) -> bool {
        matches!(self.stage, Stage::InSync)
    }

    /// Whether it is in the ack set: in sync, or a learner that has attached.
    #[inline]
    pub fn is_attached(&self) -> bool {
        !matches!(self.stage, Stage::Attaching(_))
    }

    /// Whether it has attached in this attempt, so that acks for the attempt's records count.
    pub(super) fn is_of(&self, attempt: u64) -> bool {
        self.is_attached() && self.attempt == attempt
    }

    /// Whether it stays in the ack set until the table says otherwise: it is in sync or was
    /// reported as complete. The controller may list a reported learner as in sync at any moment.
    pub fn is_bound(&self) -> bool {
        matches!(self.stage, Stage::Complete(_) | Stage::InSync)
    }

    /// The snapshot for it, if it is a learner.
    pub fn sending(&self) -> Option<&Sending> {
        match &self.stage {
            Stage::Attaching(sending) | Stage::Copying(sending) | Stage::Complete(sending) => Some(sending),
            Stage::InSync => None,
        }
    }

    /// The snapshot that it receives now.
    pub(in crate::engine::partition) fn copying(&mut self) -> Option<&mut Sending> {
        if let Stage::Copying(sending) = &mut self.stage { Some(sending) } else { None }
    }

    /// Whether records sent to it may be lost: it has made no progress for a while, though it answered later
    /// batches. A slow link keeps the order, so nothing that is still in flight is sent again.
    pub(super) fn may_have_lost(&self, lane: &LaneState) -> bool {
        lane.facts.now.mono_us >= self.progress_us + lane.facts.config.resend_us
            && lane.peers.answered_us(self.node) >= self.progress_us
    }

    /// Whether it has received the table that it lacked when it refused records. If not, sends it a heartbeat.
    pub(super) fn has_learned(&mut self, lane: &mut LaneState) -> bool {
        let Some(version) = self.lacks_table else { return false };
        let learned = lane.peers.has_table(self.node, version);
        if learned {
            self.sent_again_for = version;
            self.lacks_table = None;
        } else {
            lane.outbox.send_heartbeat_now(self.node);
        }
        learned
    }
}
