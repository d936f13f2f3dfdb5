//! What an earlier process of this node had received as a learner, from the journal.
//!
//! With an eligible replica it makes a complete copy, if the primary and all in-sync replicas are lost; see
//! `controller/salvage.rs`.

use super::snapshot::Staging;
use super::{Partition, Role};
use crate::engine::controller::Taken;
use crate::engine::ids::{Sequence, TableVersion};
use crate::engine::lane::LaneState;
use crate::engine::table::Assignment;

/// What a learner had when its process ended.
pub enum Learnt {
    /// Nothing: the primary had not attached it yet.
    Nothing,
    /// The records since it attached.
    Records(Box<Staging>),
    /// Everything: its copy was complete, but the partition table didn't say so yet.
    All,
}

/// The attachments of this node's earlier processes that a table lists as learners.
fn attachments(lane: &LaneState, assignment: &Assignment) -> impl Iterator<Item = TableVersion> {
    lane.facts.processes.iter().filter_map(|&process| assignment.attachment(process))
}

/// Whether a node that is a learner itself reports what its `earlier` process has taken, instead of its `own`. A node gives one
/// answer, which must not end before any acknowledged write; of two that end together, the longer one completes more.
pub(super) fn counts_instead(earlier: Taken, own: Taken) -> bool {
    match (earlier, own) {
        (Taken::Lost, _) | (_, Taken::Nothing) => true,
        (Taken::Nothing, _) | (_, Taken::Lost) => false,
        (Taken::Records { after, last }, Taken::Records { after: own_after, last: own_last }) => {
            last > own_last || (last == own_last && after <= own_after)
        }
    }
}

/// The records that a learner has reported: those of an earlier process, or its own.
pub(super) fn reported<'a>(
    staging: &'a Option<Box<Staging>>,
    learnt: &'a Option<Learnt>,
    is_learnt: bool,
) -> Option<&'a Staging> {
    match learnt {
        Some(Learnt::Records(earlier)) if is_learnt => Some(earlier),
        _ => staging.as_deref(),
    }
}

impl Partition {
    /// What this node has of the records that a learner was sent, if an earlier process of it is listed as one.
    pub(super) fn taken_earlier(&self, lane: &LaneState) -> Option<Taken> {
        let assignment = lane.facts.table.assignment(self.id)?;
        let mut attachments = attachments(lane, assignment).peekable();
        attachments.peek()?;
        let last = self.copy.as_ref().map_or(Sequence(0), |copy| copy.last);
        // It takes nothing from a primary before it knows that it is a learner.
        let knew = attachments.any(|since| Some(since) == self.learnt_since);
        Some(match &self.learnt {
            _ if !knew => Taken::Nothing,
            Some(Learnt::Records(staging)) => {
                Taken::Records { after: staging.after(), last: staging.copy.last }
            }
            Some(Learnt::Nothing) => Taken::Nothing,
            Some(Learnt::All) => Taken::Records { after: last, last },
            None => Taken::Lost,
        })
    }

    /// The records that this learner has received, or an earlier process of it.
    pub(in crate::engine) fn received(&self) -> Option<&Staging> {
        reported(&self.staging, &self.learnt, self.staging.is_none())
    }

    /// Whether the journal has something that is written only once: records that this learner has received, or an old copy
    /// that others take entries from.
    pub(in crate::engine) fn needs_segments(&self) -> bool {
        self.received().is_some_and(|staging| staging.is_journaled)
            || self.copy.as_ref().is_some_and(|copy| copy.is_used_up)
    }

    /// Gives up these records in the journal: it has become too long. They would not survive a restart, so the learner asks
    /// for its snapshot.
    pub(in crate::engine) fn let_segments_go(&mut self, lane: &mut LaneState) {
        let learnt = match &mut self.learnt {
            Some(Learnt::Records(staging)) => Some(staging),
            _ => None,
        };
        let mut had_any = false;
        for staging in self.staging.iter_mut().chain(learnt) {
            had_any |= std::mem::take(&mut staging.is_journaled);
        }
        if had_any {
            lane.journal_unlearned(self.id);
            if let Some(staging) = &self.staging {
                self.offer_base(lane, staging.primary(), staging.attempt());
            }
        }
    }

    /// Whether this node is listed as a learner, and has never been attached.
    pub(in crate::engine) fn is_unattached(&self) -> bool {
        let learns = matches!(self.role, Role::Follower { in_sync: false, .. });
        matches!(self.learnt, Some(Learnt::Nothing)) || (learns && !self.took)
    }

    /// Forgets what an earlier process has received, once the partition table doesn't list that as a learner.
    pub(super) fn forget_learnt(&mut self, lane: &mut LaneState, assignment: &Assignment) {
        if self.learnt.is_some() && attachments(lane, assignment).next().is_none() {
            self.drop_learnt(lane);
        }
    }

    pub(super) fn drop_learnt(&mut self, lane: &mut LaneState) {
        let Some(learnt) = self.learnt.take() else { return };
        if let Learnt::Records(staging) = learnt {
            lane.condemn(staging.copy.shard);
        }
        lane.journal_unlearned(self.id);
    }
}
