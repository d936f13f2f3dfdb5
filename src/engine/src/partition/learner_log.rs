//! The records that this node received as a learner before it restarted (in an *earlier process*), restored from the
//! journal.
//!
//! If the primary and all in-sync replicas are lost, these records can be combined with an eligible (formerly in-sync)
//! replica to form a complete replica. See `controller/recovery.rs`.

use super::snapshot::Staging;
use super::{Partition, Role};
use crate::controller::Taken;
use crate::lane::LaneState;
use ringdove_core::ids::{Sequence, TableVersion};
use ringdove_core::table::Assignment;

/// The state of a learner at the time its process ended.
pub enum LearnerState {
    /// The primary had not asked the learner to receive records yet.
    Nothing,
    /// The records that the learner had received since it attached.
    Records(Box<Staging>),
    /// The learner's replica was complete, but the partition table did not list it as in sync yet.
    All,
}

impl LearnerState {
    /// Whether this state holds no record. The records of a complete replica are in that replica.
    pub(crate) fn is_blank(&self) -> bool {
        match self {
            LearnerState::Records(staging) => staging.replica.is_blank(),
            LearnerState::Nothing | LearnerState::All => true,
        }
    }
}

/// For each earlier process of this node that `assignment` lists as a learner, the table version that added it.
fn attachments(lane: &LaneState, assignment: &Assignment) -> impl Iterator<Item = TableVersion> {
    lane.view.processes.iter().filter_map(|&process| assignment.attachment(process))
}

/// Whether this node reports the records that its `earlier` process received as a learner, instead of its `own`.
///
/// A node reports only one range of records, and that range must not end before any acknowledged write. If both ranges
/// end at the same sequence, the longer one wins, because it can bring older replicas up to date.
pub(super) fn counts_instead(earlier: Taken, own: Taken) -> bool {
    match (earlier, own) {
        (Taken::Lost, _) | (_, Taken::Nothing) => true,
        (Taken::Nothing, _) | (_, Taken::Lost) => false,
        (Taken::Records { after, last }, Taken::Records { after: own_after, last: own_last }) => {
            last > own_last || (last == own_last && after <= own_after)
        }
    }
}

/// The records that a learner reported to the controller: those of the earlier process if
/// `is_from_earlier_process`, otherwise its own.
pub(super) fn reported<'a>(
    staging: &'a Option<Box<Staging>>,
    learner_state: &'a Option<LearnerState>,
    is_from_earlier_process: bool,
) -> Option<&'a Staging> {
    match learner_state {
        Some(LearnerState::Records(earlier)) if is_from_earlier_process => Some(earlier),
        _ => staging.as_deref(),
    }
}

impl Partition {
    /// Describes the records that an earlier process of this node received as a learner; `None` if the table lists no
    /// earlier process as a learner.
    pub(super) fn taken_earlier(&self, lane: &LaneState) -> Option<Taken> {
        let assignment = lane.view.table.assignment(self.id)?;
        let mut attachments = attachments(lane, assignment).peekable();
        attachments.peek()?;
        let last = self.replica.as_ref().map_or(Sequence(0), |replica| replica.last);
        // A process accepts no records from a primary before it knows that it is a learner.
        let knew = attachments.any(|since| Some(since) == self.learner_state_since);
        Some(match &self.learner_state {
            _ if !knew => Taken::Nothing,
            Some(LearnerState::Records(staging)) => {
                Taken::Records { after: staging.after(), last: staging.replica.last }
            }
            Some(LearnerState::Nothing) => Taken::Nothing,
            Some(LearnerState::All) => Taken::Records { after: last, last },
            None => Taken::Lost,
        })
    }

    /// The records that this learner has received. If it is not building a replica now, returns the records that it
    /// received before the node restarted.
    pub(crate) fn received(&self) -> Option<&Staging> {
        reported(&self.staging, &self.learner_state, self.staging.is_none())
    }

    /// Whether old journal segments contain data that compaction does not rewrite: records that this learner has
    /// received, or an old replica whose entries a learner has reused.
    pub(crate) fn needs_segments(&self) -> bool {
        self.received().is_some_and(|staging| staging.is_journaled)
            || self.replica.as_ref().is_some_and(|replica| replica.is_consumed)
    }

    /// Stops keeping the learner's records in the journal, because the journal has grown too long. The records would no
    /// longer survive a restart, so the learner asks for its snapshot.
    pub(crate) fn release_segments(&mut self, lane: &mut LaneState) {
        let learner_state = match &mut self.learner_state {
            Some(LearnerState::Records(staging)) => Some(staging),
            _ => None,
        };
        let mut had_any = false;
        for staging in self.staging.iter_mut().chain(learner_state) {
            had_any |= std::mem::take(&mut staging.is_journaled);
        }
        if had_any {
            lane.journal_unlearned(self.id);
            if let Some(staging) = &self.staging {
                self.offer_base(lane, staging.primary(), staging.attempt());
            }
        }
    }

    /// Whether this node is listed as a learner, but no primary has asked it to receive records yet.
    pub(crate) fn is_unattached(&self) -> bool {
        let learns = matches!(self.role, Role::Follower { in_sync: false, .. });
        matches!(self.learner_state, Some(LearnerState::Nothing)) || (learns && !self.took)
    }

    /// Drops what an earlier process received, once the partition table no longer lists that process as a learner.
    pub(super) fn prune_learner_state(&mut self, lane: &mut LaneState, assignment: &Assignment) {
        if self.learner_state.is_some() && attachments(lane, assignment).next().is_none() {
            self.drop_learner_state(lane);
        }
    }

    pub(super) fn drop_learner_state(&mut self, lane: &mut LaneState) {
        let Some(learner_state) = self.learner_state.take() else { return };
        if let LearnerState::Records(staging) = learner_state {
            lane.free_lazily(staging.replica.shard);
        }
        lane.journal_unlearned(self.id);
    }
}
