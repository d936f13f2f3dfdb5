//! The lifecycle of a primary: promotion, continuing in a later epoch, updating the ack set (the replicas that must
//! acknowledge each write) from the partition table, and stepping down.

use super::replies::retry_waiters;
use super::sharing::Shared;
use super::{Context, Follower, Primary, Stage};
use crate::context::LaneState;
use crate::partition::{Partition, Role};
use crate::waiting::WaitReason;
use ringdove_core::ids::{Level, NodeId, Sequence};
use ringdove_core::table::Assignment;

impl Partition {
    /// Makes this node the primary, with the data of its replica.
    pub(in crate::partition) fn promote(
        &mut self,
        lane: &mut LaneState,
        assignment: &Assignment,
        follows_handover: bool,
    ) {
        let Some(replica) = &mut self.replica else { return };
        replica.lead_from_here();
        replica.shard.begin_serving_reads(lane.view.now);
        let mut primary =
            Primary { began_with: (self.epoch, replica.last, replica.shard.digest()), ..Primary::default() };
        if let Role::Follower { primary: before, .. } = self.role
            && !assignment.isr.contains(&before)
        {
            replica.note_divergence(before, replica.last);
        }
        // Below level 5, the table forgets the eligible replicas of a stalled primary, so no recovery contradicts a commit.
        (primary.inherited, primary.taken_over) = (replica.last, replica.last);
        if follows_handover {
            primary.handed_over = replica.last;
        }
        if assignment.isr.len() == 1 {
            // Inherited records that this replica can't send to a learner have as many copies as they will get.
            replica.committed(replica.kept_after().min(assignment.committable_alone()));
        }
        // Records that are not known to be committed stay pending until the whole in-sync set has them.
        primary.mark_pending(replica);
        self.role = Role::Primary(Box::new(primary));
        self.restore_transactions(lane);
        self.update_ack_set(lane, assignment, true);
        lane.stats.promotions += 1;
        tracing::debug!(partition = %self.id, epoch = %self.epoch, "became primary");
    }

    /// Stays primary under a later epoch: held-back replies continue to wait, uncommitted records are sent again.
    pub(in crate::partition) fn renew(&mut self, lane: &mut LaneState, assignment: &Assignment) {
        let Some((primary, mut cx)) = self.as_primary(lane) else { return };
        tracing::debug!(partition = %cx.id, epoch = %cx.epoch, "still primary, in a new epoch");
        primary.handover = None;
        primary.end_cuts(cx.lane);
        primary.sealed_us = None;
        for follower in std::mem::take(&mut primary.followers) {
            follower.abandon_snapshot(cx.lane);
        }
        // Move the unsent records to `replica.tail`, from which they are sent to the followers in the new epoch.
        primary.send_log(&mut cx);
        cx.replica.tail.trim(cx.replica.commit);
        self.restore_transactions(lane);
        self.update_ack_set(lane, assignment, true);
    }

    /// Updates the followers to the replicas that the table lists.
    pub(in crate::partition) fn update_ack_set(
        &mut self,
        lane: &mut LaneState,
        assignment: &Assignment,
        is_new_epoch: bool,
    ) {
        let absent_since_us = self.absences.first_us();
        let mut earlier_leases = self.earlier_leases.clone();
        let Some((primary, mut cx)) = self.as_primary(lane) else { return };
        primary.replaceable = !assignment.eligible.is_empty();
        primary.has_gap &= primary.replaceable;
        primary.absent_since_us = absent_since_us;
        if cx.lane.view.table.level >= Level::RETAINED_COPIES {
            primary.inherited = assignment.committable_alone().max(primary.handed_over);
        }
        // Send the executed effects before the set of followers changes: all records of a group go to the same
        // replicas.
        if primary.log.count() > 0 && primary.has_subscribers() {
            primary.send_log(&mut cx);
        } else {
            primary.log.clear();
        }
        debug_assert!(cx.replica.tail.last().is_none_or(|last| last == cx.replica.last));
        // An earlier primary that is in sync stops serving reads by the time it acknowledges a write in this epoch.
        earlier_leases.retain(|old_lease| old_lease.may_read(cx.lane));
        for old_lease in &mut earlier_leases {
            old_lease.in_sync = assignment.isr.contains(&old_lease.node);
            cx.lane.outbox.send_heartbeat_now(old_lease.node);
        }
        primary.old_leases = earlier_leases;
        primary.drop_followers(&mut cx, assignment);
        let is_stalled: bool = assignment.ack_set().count() < cx.lane.view.replicas_min();
        primary.set_stalled(&mut cx, is_stalled);
        let me = cx.lane.view.me;
        for &node in assignment.isr.iter().filter(|node| **node != me) {
            primary.follow_in_sync(&mut cx, node);
        }
        for &node in assignment.learners.iter().filter(|node| **node != me) {
            primary.follow_learner(&mut cx, node, assignment, is_new_epoch);
        }
        self.advance_commit(lane);
        self.advance_handover(lane);
        self.check_links(lane);
        lane.outbox.wake(self.id);
    }

    /// Ends this node's term as primary. The outcome of uncommitted writes is unknown, and waiting reads are retried at
    /// the next primary.
    pub(crate) fn step_down(&mut self, lane: &mut LaneState) {
        self.undo_script(lane);
        let role = std::mem::replace(&mut self.role, Role::Unassigned);
        let Role::Primary(mut primary) = role else {
            self.role = role;
            return;
        };
        if let Some(replica) = &mut self.replica {
            replica.led_until_here();
        }
        primary.hand_over_operations(lane);
        primary.end_cuts(lane);
        retry_waiters(lane, (self.id, &mut primary.waiters), WaitReason::Rerouting, false);
        for follower in &primary.followers {
            follower.abandon_snapshot(lane);
        }
        // Effects that were executed but never sent exist only here, so this replica has diverged.
        if primary.log.count() > 0 && primary.has_subscribers() {
            tracing::debug!(partition = %self.id, "no longer primary; some effects were never sent");
        }
        lane.outbox.wake(self.id);
    }
}

impl Primary {
    /// Routes the blocked operations and the undecided transactions again, and gathers all held-back replies in one queue.
    pub(super) fn hand_over_operations(&mut self, lane: &mut LaneState) {
        self.hand_over_blocked(lane);
        self.hand_over_attempts(lane);
        self.end_stall(lane);
    }

    /// Drops the replicas that the table no longer lists.
    fn drop_followers(&mut self, cx: &mut Context<'_>, assignment: &Assignment) {
        let Context { lane, replica, .. } = cx;
        for follower in self.followers.iter().filter(|follower| follower.is_in_sync()) {
            if !assignment.holds(follower.node) {
                replica.note_divergence(follower.node, follower.acked);
            }
        }
        // A learner that was removed and added again meanwhile has lost the records that it received before its
        // removal.
        let stays = |follower: &Follower| {
            assignment.isr.contains(&follower.node)
                || (!follower.is_in_sync() && assignment.attachment(follower.node) == Some(follower.since))
        };
        self.followers
            .iter()
            .filter(|follower| !stays(follower))
            .for_each(|follower| follower.abandon_snapshot(lane));
        self.followers.retain(|follower| stays(follower));
        replica.divergence.retain(|node, _| !assignment.isr.contains(node));
    }

    /// Adds or updates the follower for `node`, which the table lists as in sync.
    fn follow_in_sync(&mut self, cx: &mut Context<'_>, node: NodeId) {
        let Some(index) = self.follower_index(node) else {
            let (commit, last, now_us) = (cx.replica.commit, cx.replica.last, cx.lane.view.now.mono_us);
            self.followers.push(Follower::in_sync(node, commit, last, now_us));
            return self.probe(cx, self.followers.len() - 1);
        };
        let follower = &mut self.followers[index];
        follower.abandon_snapshot(cx.lane);
        if !follower.is_attached() {
            // This primary never reported the node as complete, so the node's last record is unknown.
            follower.attempt = cx.lane.next_attempt();
            follower.acked = Sequence(0);
            follower.sent = Sequence(0);
        }
        follower.stage = Stage::InSync;
    }

    /// Adds `node`, which the table lists as a learner, to the followers and asks it to receive records. Does nothing
    /// if it is already a follower.
    fn follow_learner(
        &mut self,
        cx: &mut Context<'_>,
        node: NodeId,
        assignment: &Assignment,
        is_new_epoch: bool,
    ) {
        if self.follower_index(node).is_some() {
            return;
        }
        let shared = Shared::uncommitted(cx.replica);
        if cx.is_sealed && shared.is_some() {
            // The learner would need extra records with the elements of renamed or copied collections. A primary that
            // has promised a later epoch cannot log any, so the primary of that epoch adds the learner.
            return;
        }
        let since = assignment.attachment(node).unwrap_or_default();
        self.followers.push(Follower::learner(node, since, cx.replica.last, cx.lane.view.now.mono_us));
        if let Some(shared) = shared {
            self.log_shared_elements(cx, &shared);
        }
        // A learner that an earlier table added may have been attached in an earlier epoch.
        let is_repeated = is_new_epoch && since < cx.lane.view.table.version;
        self.begin_attempt(cx, self.followers.len() - 1, is_repeated);
    }
}
