//! A *stalled* primary has fewer followers than `min_copies` requires, and no learner on the way.
//!
//! **Invariant.** Nothing is committed on fewer than `min_copies` copies ([`Primary::commit_limit`]). The commit position
//! of a stalled primary therefore stands still, and its eligible replicas keep every committed record.
//!
//! Reads continue meanwhile. A read that an uncommitted write of a client affects waits for replicas, as a write does.
//! *Housekeeping* affects
//! no read: it consists of the records of expiry and of access times, the stored replies of exactly-once writes, and
//! the locks of distributed transactions. The effects of a `COMMIT` count as housekeeping too, because any other replica
//! that becomes the primary applies them as well.

use super::replies::retry_waiters;
use super::{Context, Primary, WHOLE_PARTITION};
use crate::context::{LaneState, Queue};
use crate::partition::Replica;
use crate::waiting::WaitReason;
use ringdove_commands::command::Flags;
use ringdove_commands::op::Op;
use ringdove_core::ids::{MapId, Sequence};
use ringdove_store::record::{self, Effect};

/// The state of a stalled primary.
#[derive(Debug, Default)]
pub(super) struct Stall {
    /// The last record that a client's write has logged.
    pub(super) written: Sequence,
    /// The last record of a distributed transaction among those up to `searched`.
    transacted: Sequence,
    searched: Sequence,
    /// The replies to local clients that wait for the end of the stall.
    pub(super) waiters: Queue,
}

impl Primary {
    /// Begins or ends the stall. All executed records must be in the replica's tail.
    pub(super) fn set_stalled(&mut self, cx: &mut Context<'_>, is_stalled: bool) {
        if is_stalled == self.stall.is_some() {
            return;
        }
        if !is_stalled {
            return self.end_stall(cx.lane);
        }
        self.stall = Some(Box::default());
        self.pending.clear();
        let written: Sequence = self.mark_pending(cx.replica);
        self.stall.iter_mut().for_each(|stall| stall.written = written);
        self.unannounced.announce_housekeeping(cx.lane, cx.replica);
        // Reads run again, because they may have waited only for housekeeping.
        retry_waiters(cx.lane, (cx.id, &mut self.waiters), WaitReason::NoReplicas, true);
    }

    /// Ends the stall, if there is one. The replies that have waited for that return to the front of the queue.
    pub(super) fn end_stall(&mut self, lane: &mut LaneState) {
        let Some(mut stall) = self.stall.take() else { return };
        while let Some(waiter) = lane.waiters.pop_front(&mut self.waiters) {
            lane.waiters.push_back(&mut stall.waiters, waiter);
        }
        self.waiters = stall.waiters;
    }

    /// Whether a read has to wait for the end of the stall, because a write that cannot be committed affects it.
    #[cold]
    pub(super) fn awaits_replicas(&self, cx: &Context<'_>, op: &Op<'_>) -> bool {
        !op.spec.flags.has(Flags::DISTRIBUTED)
            && self.pending_sequence(op, cx.replica) > cx.replica.commit.max(self.stalled_limit(cx.lane))
    }

    /// Marks the keys of the uncommitted records as pending, except for the housekeeping of a stalled primary. Returns the
    /// sequence that must be committed before a read of all keys is answered.
    pub(super) fn mark_pending(&mut self, replica: &Replica) -> Sequence {
        let mut written: Sequence = replica.commit;
        for group in replica.tail.groups() {
            let last: Sequence = group.last();
            for (sequence, effect) in group.effects() {
                let key = effect.key_ref();
                let is_internal: bool = matches!(effect, Effect::Remember(_))
                    || key.as_ref().is_some_and(|key| key.map == MapId::TRANSACTIONS);
                if self.stall.is_none() || !(is_internal || replica.housekeeping.contains(sequence)) {
                    written = written.max(last);
                    self.pending.insert(key.map_or(WHOLE_PARTITION, |key| key.hash), written, replica.commit);
                }
            }
        }
        // A replica built from a snapshot has only the records after the snapshot, so an earlier write to any key may
        // still be pending.
        if replica.kept_after() > replica.commit {
            written = replica.last;
            self.pending.insert(WHOLE_PARTITION, written, replica.commit);
        }
        written
    }

    /// The end of the log for an observer. A stalled primary offers its commit position, unless that may lack acknowledged writes, or the observer `reads_entries` and
    /// these differ from the committed ones by more than expiry and access times.
    pub(super) fn observable_end(&mut self, replica: &Replica, reads_entries: bool) -> Sequence {
        let Some(stall) = self.stall.as_mut().filter(|_| replica.commit >= self.taken_over) else {
            return replica.last;
        };
        if reads_entries && stall.searched < replica.last {
            let searched: Sequence = std::mem::replace(&mut stall.searched, replica.last);
            let groups = replica.tail.groups().filter(|group| group.last() > searched);
            let transactions = groups
                .filter(|group| record::effects(group.records).any(|it| it.map() == MapId::TRANSACTIONS));
            stall.transacted = transactions.fold(stall.transacted, |_, group| group.last());
        }
        if reads_entries && stall.written.max(stall.transacted) > replica.commit {
            replica.last
        } else {
            replica.commit
        }
    }

    /// The last record that a stalled primary may commit. An inherited record has a further copy on the former primary.
    pub(super) fn stalled_limit(&self, lane: &LaneState) -> Sequence {
        if self.ack_set_len() + 1 >= lane.view.replicas_min() { self.inherited } else { Sequence(0) }
    }
}
