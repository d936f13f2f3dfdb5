//! Decides when a primary reports its writes to the clients that track keys.
//!
//! **Invariant:** a write is reported once no replica can answer a read with the earlier value, to whoever subscribes by then,
//! and before the write's reply. That is at the commit, with two exceptions that do not wait for it:
//!
//! - The housekeeping of a stalled primary, which reads see at once (`stall.rs`).
//! - The `COMMIT` of a distributed transaction. The client may have its reply already, and no replica has answered a read
//!   of the keys since it received the prepared transaction.

use super::{Context, Primary};
use crate::context::{Activity, LaneState};
use crate::partition::Replica;
use crate::partition::log::Group;
use crate::waiting::ReplyTo;
use ringdove_core::ids::{PartitionId, Sequence};
use ringdove_core::mutants::Mutant;
use ringdove_store::record::{self, RecordLog};
use std::collections::VecDeque;
use std::ops::Range;

/// The uncommitted operations that have run while writes were reported, in order. Each has the numbers of its records, and
/// the reports that are still due.
#[derive(Debug, Default)]
pub(super) struct Unannounced(VecDeque<(Range<u64>, Vec<Activity>)>);

impl Unannounced {
    /// Reports the uncommitted operations that are housekeeping.
    pub(super) fn announce_housekeeping(&mut self, lane: &mut LaneState, replica: &Replica) {
        for (records, activities) in &mut self.0 {
            if replica.housekeeping.contains(Sequence(records.start)) {
                lane.outbox.report_activities(activities);
            }
        }
    }

    /// Reports the operation that has just logged records, without waiting for its commit.
    pub(super) fn announce_last(&mut self, cx: &mut Context<'_>) {
        if let Some((_, activities)) = self.0.back_mut().filter(|(it, _)| it.end == cx.replica.last.next().0)
        {
            cx.lane.outbox.report_activities(activities);
        }
    }
}

impl Primary {
    /// Keeps the reports of the last `logged` records until they are due. `by` has requested those records.
    #[cold]
    pub(super) fn note_writes(
        &mut self,
        lane: &mut LaneState,
        (id, replica): (PartitionId, &Replica),
        logged: usize,
        by: ReplyTo,
    ) {
        let log: &RecordLog = if self.has_subscribers() { &self.log } else { &lane.lone_log };
        let mut activities: Vec<Activity> =
            Activity::of_records(id, log.records_since(log.count() - logged), logged, by);
        // A stalled primary logs only housekeeping.
        if self.stall.is_some() || lane.view.config.mutation.is(Mutant::AnnounceBeforeCommit) {
            lane.outbox.report_activities(&mut activities);
        }
        let end: u64 = replica.last.next().0;
        self.unannounced.0.push_back((end - logged as u64..end, activities));
    }

    /// Reports the records up to `commit`, which are about to be committed.
    #[cold]
    pub(super) fn announce(
        &mut self,
        lane: &mut LaneState,
        (id, replica): (PartitionId, &Replica),
        commit: Sequence,
    ) {
        // After a handover, the previous primary has reported its own writes.
        let (mut next, end): (u64, u64) = (replica.commit.max(self.handed_over).next().0, commit.next().0);
        while let Some((records, mut activities)) = self.unannounced.0.pop_front_if(|(it, _)| it.end <= end) {
            // Other operations were committed while nobody subscribed.
            if records.end > next {
                self.announce_from_log(lane, (id, replica), next..records.start);
                lane.outbox.report_activities(&mut activities);
                next = records.end;
            }
        }
        self.announce_from_log(lane, (id, replica), next..end);
    }

    /// Reports records that an earlier primary has logged, or that were logged while nobody subscribed.
    fn announce_from_log(
        &self,
        lane: &mut LaneState,
        (id, replica): (PartitionId, &Replica),
        wanted: Range<u64>,
    ) {
        if wanted.is_empty() || lane.view.config.mutation.is(Mutant::AnnounceOnlyNoted) {
            return;
        }
        let sent = replica.tail.groups().flat_map(Group::effects);
        let unsent = self
            .unsent_records(replica)
            .flat_map(|(sequence, bytes)| record::effects(bytes).map(move |effect| (sequence, effect)));
        let (mut activities, mut found): (Vec<Activity>, u64) = (Vec::new(), 0);
        for (_, effect) in sent
            .chain(unsent)
            .skip_while(|(sequence, _)| sequence.0 < wanted.start)
            .take_while(|(sequence, _)| sequence.0 < wanted.end)
        {
            Activity::add_effect(id, &effect, ReplyTo::Nobody, &mut activities);
            found += 1;
        }
        // A primary without followers keeps no records, and a snapshot replaces those before it.
        if found < wanted.end - wanted.start {
            activities = vec![Activity::Cleared];
        }
        lane.outbox.report_activities(&mut activities);
    }
}
