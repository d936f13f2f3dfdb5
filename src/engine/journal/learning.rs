//! Rebuilds the records that a node had received as a learner, before its copy was complete.

use crate::engine::ids::{Epoch, NodeId, Sequence, TableVersion};
use crate::engine::lane::LaneState;
use crate::engine::message::Records;
use crate::engine::partition::learnt::Learnt;
use crate::engine::partition::snapshot::Staging;

/// The records of one partition that a learner has received, as far as the journal has been read.
#[derive(Default)]
pub(super) struct Learning {
    learnt: Option<Learnt>,
    /// Whether its copy has taken the place of an earlier one, and is being written.
    is_written: bool,
    /// The attachment of the learner, by the partition table.
    since: Option<TableVersion>,
}

impl Learning {
    /// The learner receives all records after this one.
    pub fn begin(&mut self, state: &mut LaneState, epoch: Epoch, after: Sequence) {
        self.end(state);
        self.is_written = false;
        self.learnt = Some(match after {
            Sequence::MAX => Learnt::Nothing,
            _ => Learnt::Records(Box::new(Staging::new(epoch, NodeId(0), 0, after))),
        });
    }

    /// Adds records. If they don't follow the others, those are of no use.
    pub fn take(&mut self, state: &mut LaneState, message: &Records<'_>) {
        let Some(Learnt::Records(staging)) = &mut self.learnt else { return };
        if staging.records(state, message).is_err() {
            return self.end(state);
        }
        while staging.copy.shard.free_cut(&mut state.memory.arena) {}
    }

    /// The copy that follows is the learner's.
    pub fn replace(&mut self) {
        self.is_written = self.learnt.is_some();
    }

    /// Whether there are records that earlier items have.
    pub fn has_records(&self) -> bool {
        self.learnt.is_some()
    }

    /// All of the copy has been read.
    pub fn complete(&mut self, state: &mut LaneState) {
        if std::mem::take(&mut self.is_written) {
            self.end(state);
            self.learnt = Some(Learnt::All);
        }
    }

    /// The records no longer count.
    pub fn end(&mut self, state: &mut LaneState) {
        if let Some(Learnt::Records(staging)) = self.learnt.take() {
            state.memory.condemn(staging.copy.shard);
        }
    }

    /// The partition table names this attachment of the learner, or none.
    pub fn attached(&mut self, state: &mut LaneState, since: Option<TableVersion>) {
        if self.since != since {
            self.end(state);
            self.since = since;
        }
    }

    /// The learner's records, and the attachment that it knew of.
    pub fn into_learnt(self) -> (Option<Learnt>, Option<TableVersion>) {
        (self.learnt, self.since)
    }
}
