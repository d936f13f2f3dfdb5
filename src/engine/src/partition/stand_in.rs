//! Stand-ins: learners that receive a partition's writes while a member with a data directory is away.
//!
//! The snapshot for a stand-in is deferred, because the absent member may return with its replica. The absent replica
//! is called *eligible*. Combined with the records that the stand-in has received, it serves as the second replica
//! meanwhile.
//!
//! **Invariant.** A snapshot is deferred only while the learner has every record that it has acknowledged since the
//! partition table made it a learner. Three rules maintain this:
//!
//! 1. A new attempt to attach the learner continues from the records that the learner has, if they are a prefix of
//!    the primary's log and reach the sequence at which the attempt begins ([`Partition::can_continue_after`]).
//! 2. While there are eligible replicas, the primary commits nothing without a learner that it is attaching again.
//!    So the attempt never begins beyond the learner's last record (`Primary::may_commit`).
//! 3. A learner that has to drop records asks for its snapshot at once ([`Partition::needs_snapshot_now`]). Builds
//!    before level 4 drop their records silently, so below that level the primary defers only the first attempt.

use super::{Partition, Replica};
use crate::lane::LaneState;
use ringdove_core::ids::{NodeId, Sequence, TableVersion};
use ringdove_core::table::Assignment;

/// What a learner knows about the records that it has received since the partition table made it a learner.
#[derive(Debug, Default)]
pub(super) struct Attachment {
    /// The table version that made this node a learner.
    since: Option<TableVersion>,
    /// True if the learner's records belong to a prefix of the current primary's log. The records are in the staging
    /// replica if there is one, and otherwise in the complete replica.
    pub(super) is_prefix: bool,
    /// The last record that this learner has dropped while a replica was absent. The absent replica lacks the record,
    /// and the write may have been acknowledged to a client.
    dropped_until: Option<Sequence>,
}

/// When this node saw each absent (eligible) replica of a partition leave the in-sync set. Every node keeps track of
/// this, so the delay before a rebuild does not begin again with a new primary.
#[derive(Debug, Default)]
pub(super) struct Absences {
    /// The time is `None` for a replica that is not worth waiting for.
    since_us: Vec<(NodeId, Option<u64>)>,
}

impl Absences {
    /// Applies a new assignment. `has_restarted` is true if the partition is resuming from this node's data directory.
    ///
    /// After a restart, the primary has no log from which to send a learner the last records that the absent replicas
    /// may lack. The learner's records and an absent replica would not add up to a complete replica, so the learner's
    /// snapshot is not deferred.
    pub(super) fn update(&mut self, assignment: &Assignment, now_us: u64, has_restarted: bool) {
        let since_us = |node: NodeId| {
            let known = self.since_us.iter().find(|(known, _)| *known == node);
            known.map_or(Some(now_us), |&(_, since_us)| since_us).filter(|_| !has_restarted)
        };
        self.since_us =
            assignment.eligible.iter().map(|eligible| (eligible.node, since_us(eligible.node))).collect();
    }

    /// The time from which the delay before a rebuild is measured; `None` if there is no delay.
    pub(super) fn first_us(&self) -> Option<u64> {
        self.since_us.iter().map(|&(_, since_us)| since_us).min().flatten()
    }
}

impl Partition {
    /// The learner's replica, whether complete or not, if a new snapshot attempt could continue from its records.
    fn continuable(&self) -> Option<&Replica> {
        let complete = || self.replica.as_ref().filter(|replica| !replica.eligible && !replica.is_back);
        let staged = self.staging.as_ref().map(|staging| &staging.replica);
        staged.or_else(complete).filter(|_| self.attachment.is_prefix)
    }

    /// Whether this learner can keep its records when the primary sends those after `after`.
    pub(super) fn can_continue_after(&self, after: Sequence) -> bool {
        self.continuable().is_some_and(|replica| after <= replica.last)
    }

    /// Whether this learner has completed its replica, possibly in an earlier epoch, and the primary's log continues
    /// from that replica.
    pub(super) fn has_completed(&self) -> bool {
        self.staging.is_none() && self.continuable().is_some()
    }

    /// Resets `attachment` if the new assignment removes this learner or adds it anew. Call it before the assignment
    /// takes effect.
    pub(super) fn follow_attachment(&mut self, lane: &LaneState, assignment: &Assignment) {
        let since = assignment.attachment(lane.view.me);
        if since != self.attachment.since {
            // A learner can be removed and added again, and attach before either table has arrived. Within one epoch,
            // the learner's staged records remain a prefix of the primary's log.
            let continues: bool = since.is_some() && assignment.epoch == self.epoch && self.staging.is_some();
            self.attachment =
                Attachment { since, is_prefix: continues && self.attachment.is_prefix, dropped_until: None };
        }
        if assignment.eligible.is_empty() {
            self.attachment.dropped_until = None;
        }
        if self.delta_receiver.is_some() && self.staging.is_none() {
            // Another learner's writes were merged into the complete replica during recovery, so the replica no longer
            // corresponds to a prefix of any log.
            self.give_up_records(lane, Sequence::MAX);
        }
    }

    /// Decides whether the records of this learner stay valid in the epoch of `assignment`. Call it before the
    /// epoch changes.
    pub(super) fn carry_records_over(&mut self, lane: &mut LaneState, assignment: &Assignment) {
        let shared_until = self.log_shared_until(lane, assignment);
        let last = self.continuable().map(|replica| replica.last);
        if last.zip(shared_until).is_none_or(|(last, shared_until)| last > shared_until) {
            self.give_up_records(lane, shared_until.unwrap_or(Sequence::MAX));
            self.drop_staging(lane);
        }
    }

    /// The sequence up to which the current primary's log is known to equal the log of the primary in `assignment`.
    fn log_shared_until(&self, lane: &LaneState, assignment: &Assignment) -> Option<Sequence> {
        if assignment.primary == self.primary && assignment.epoch == self.epoch.next() {
            return Some(Sequence::MAX);
        }
        if lane.may_have_missed_rebuilds {
            // The current primary's replica may have been rebuilt, so the table may describe a different replica.
            return None;
        }
        if assignment.isr.contains(&self.primary) {
            return Some(Sequence::MAX);
        }
        let listed = assignment.eligible.iter().filter(|eligible| eligible.node == self.primary);
        listed.map(|eligible| eligible.shared_until).min()
    }

    /// Prevents later attempts from continuing from this learner's records. Records beyond `shared_until` were never
    /// acknowledged.
    pub(super) fn give_up_records(&mut self, lane: &LaneState, shared_until: Sequence) {
        let last = self.continuable().map(|replica| replica.last.min(shared_until));
        let has_records = self.staging.as_ref().is_none_or(|staging| staging.replica.last > staging.after());
        if has_records && self.stands_in(lane) {
            self.attachment.dropped_until = self.attachment.dropped_until.max(last);
        }
        self.attachment.is_prefix = false;
    }

    /// Whether `last` precedes a possibly acknowledged write that this learner has dropped. If so, the learner must not
    /// report its records, because the controller treats the learners' last record as an upper bound on the
    /// acknowledged writes.
    pub(super) fn is_behind_dropped(&self, last: Sequence) -> bool {
        self.attachment.dropped_until.is_some_and(|dropped| last < dropped)
    }

    /// Whether this learner lacks records that it has acknowledged, or would lack them after a restart.
    pub(super) fn needs_snapshot_now(&self) -> bool {
        self.attachment.dropped_until.is_some()
            || self.staging.as_ref().is_some_and(|staging| !staging.is_journaled)
    }

    /// Whether the table lists formerly in-sync replicas of the partition, which lack the records that its learners
    /// have received.
    fn stands_in(&self, lane: &LaneState) -> bool {
        lane.view.table.assignment(self.id).is_some_and(|assignment| !assignment.eligible.is_empty())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringdove_core::table::EligibleReplica;

    fn without(nodes: &[u64]) -> Assignment {
        let eligible =
            nodes.iter().map(|&node| EligibleReplica { node: NodeId(node), shared_until: Sequence::MAX });
        Assignment { eligible: eligible.collect(), ..Assignment::default() }
    }

    #[test]
    fn the_delay_begins_with_the_earliest_absence() {
        let mut absences = Absences::default();
        for (now_us, nodes, first_us) in [
            (1, &[7][..], Some(1)),
            (2, &[7, 8], Some(1)),
            (3, &[8], Some(2)),
            (4, &[], None),
            (5, &[8], Some(5)),
        ] {
            absences.update(&without(nodes), now_us, false);
            assert_eq!(absences.first_us(), first_us, "at {now_us}");
        }
    }

    #[test]
    fn nothing_is_deferred_after_a_restart() {
        let mut absences = Absences::default();
        absences.update(&without(&[7]), 1, false);
        absences.update(&without(&[7]), 2, true);
        absences.update(&without(&[7, 8]), 3, false);
        assert_eq!(absences.first_us(), None);
    }
}
