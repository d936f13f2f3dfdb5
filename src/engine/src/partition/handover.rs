//! Handover, a planned change of primary: the primary waits until its writes are committed, and an in-sync replica then
//! takes over.
//!
//! The old primary continues to serve reads until it receives the new partition table. This is safe because the new
//! primary's first write needs the old primary's ack in the new epoch, and the old primary gives that ack only once it
//! knows that its own epoch is over.

use super::primary::Follower;
use super::{Partition, Role};
use crate::context::LaneState;
use crate::controller::Report;
use crate::message::Message;
use ringdove_core::ids::{Epoch, Level, NodeId, Sequence};
use ringdove_core::mutants::Mutant;
use ringdove_core::table::Fork;

/// A handover in progress.
#[derive(Clone, Copy, Debug)]
pub struct Handover {
    to: NodeId,
    started_us: u64,
    last_report: Option<LastReport>,
    cancelled: bool,
}

/// When the last report was sent to the controller, and the Raft leader at that time.
#[derive(Clone, Copy, Debug)]
struct LastReport {
    at_us: u64,
    leader: Option<NodeId>,
}

impl Handover {
    /// Whether a report to the controller is due, either the first or a repeated one.
    fn is_due(&self, lane: &LaneState) -> bool {
        self.last_report.is_none_or(|last_report| {
            lane.view.now.mono_us >= last_report.at_us + REPEAT_US || last_report.leader != lane.peers.leader
        })
    }

    fn note_reported(&mut self, lane: &LaneState) {
        self.last_report = Some(LastReport { at_us: lane.view.now.mono_us, leader: lane.peers.leader });
    }
}

/// Interval at which the report to the controller is repeated.
const REPEAT_US: u64 = 100_000;

impl Partition {
    /// Starts a handover that the controller ordered: stops accepting writes, waits for pending writes to commit, and
    /// then reports to the controller.
    pub fn begin_handover(&mut self, lane: &mut LaneState, epoch: Epoch, to: NodeId) {
        if epoch != self.epoch || self.is_sealed() {
            return;
        }
        let eligible: bool = self.is_followed_by(to);
        let Role::Primary(primary) = &mut self.role else { return };
        if primary.handover.is_some() || !eligible || !lane.peers.linked(to) {
            return;
        }
        // The controller repeats its order.
        if primary.would_strand_observers(to, lane.view.now.mono_us) {
            return;
        }
        // Reads would be parked behind the writes until the disk has synced the uncommitted records.
        if lane.view.is_disk_late() && self.replica.as_ref().is_some_and(|it| it.commit < it.last) {
            return;
        }
        // If nothing has been written, the target has acknowledged nothing, and may not know yet that it is a replica.
        let is_empty = self.replica.as_ref().is_some_and(|replica| replica.last == Sequence(0));
        if is_empty && !lane.peers.knows_epochs(to) {
            lane.outbox.send_heartbeat_now(to);
            return;
        }
        let handover =
            Handover { to, started_us: lane.view.now.mono_us, last_report: None, cancelled: false };
        primary.handover = Some(Box::new(handover));
        tracing::debug!(partition = %self.id, %epoch, %to, "handover started");
        lane.mark_for_tick(self.id);
        self.undo_script(lane);
        self.advance_handover(lane);
    }

    /// Reports to the controller once all writes are committed.
    pub(super) fn advance_handover(&mut self, lane: &mut LaneState) {
        let (partition, epoch) = (self.id, self.epoch);
        let (Role::Primary(primary), Some(replica)) = (&mut self.role, &mut self.replica) else { return };
        let is_committed: bool = primary.followers.unsent() == 0 && replica.commit == replica.last;
        let own_fork: Option<Fork> = primary.fork();
        let Some(handover) = &mut primary.handover else { return };
        let has_all = |it: &Follower| it.node == handover.to && it.is_in_sync() && it.acked == replica.last;
        let drained: bool = is_committed && primary.followers.iter().any(has_all);
        if handover.cancelled || !drained || !handover.is_due(lane) {
            return;
        }
        handover.note_reported(lane);
        // The next primary must be able to tell a deposed primary whether that node's last pops have run.
        replica.committed_fork = own_fork.or(replica.committed_fork);
        if let Some(fork) = replica.committed_fork.filter(|_| lane.view.table.level >= Level::RETURNED_POPS) {
            lane.outbox.send(handover.to, &Message::Forked { partition, fork });
        }
        tracing::debug!(%partition, %epoch, "drained; another replica may take over");
        let report = Report::HandoverReady { partition, epoch, to: handover.to };
        lane.outbox.report(report);
        if lane.view.config.mutation.is(Mutant::DropSourceEarly) {
            self.step_down(lane);
            self.discard_replica(lane);
        }
    }

    /// Stops serving in the current epoch, because this primary has promised the next epoch.
    pub(super) fn stop_serving(&mut self, lane: &mut LaneState) {
        let Role::Primary(primary) = &mut self.role else { return };
        primary.hand_over_blocked(lane);
        primary.sealed_us = Some(lane.view.now.mono_us);
        lane.mark_for_tick(self.id);
    }

    /// Whether this node is the primary and an earlier primary may still be serving reads of the partition.
    pub(super) fn may_be_read_elsewhere(&mut self, lane: &LaneState) -> bool {
        let Role::Primary(primary) = &mut self.role else { return false };
        primary.followers.has_old_leases(lane)
    }

    /// Asks the controller for a new epoch if the promised epoch does not arrive. That happens when the Raft leader
    /// that requested the promise is gone, or has dropped its plan.
    pub(super) fn tick_seal(&mut self, lane: &mut LaneState) {
        const PATIENCE_US: u64 = 2_000_000;
        let (partition, epoch, now_us) = (self.id, self.epoch, lane.view.now.mono_us);
        let Role::Primary(primary) = &mut self.role else { return };
        if primary.sealed_us.is_some_and(|sealed_us| now_us >= sealed_us + PATIENCE_US) {
            // Wait `REPEAT_US` for the answer before asking again.
            primary.sealed_us = Some(now_us - PATIENCE_US + REPEAT_US);
            lane.outbox.report(Report::HandoverCancel { partition, epoch });
        }
    }

    /// Withdraws a handover that takes too long or has lost its target. The controller answers by starting a new epoch, and
    /// writes resume only in that epoch. A late `HandoverReady` of the old epoch then has no effect.
    pub(super) fn tick_handover(&mut self, lane: &mut LaneState) {
        let (partition, epoch) = (self.id, self.epoch);
        let now_us = lane.view.now.mono_us;
        self.advance_handover(lane);
        let Role::Primary(primary) = &mut self.role else { return };
        let Some(handover) = &mut primary.handover else { return };
        let has_target: bool = primary.followers.iter().any(|it: &Follower| it.node == handover.to);
        if has_target && now_us < handover.started_us + lane.view.config.handover_us_max {
            return;
        }
        if handover.last_report.is_none() {
            // The controller has not been told that the handover is ready, so it can be abandoned locally.
            primary.handover = None;
            lane.outbox.wake(partition);
            return;
        }
        if !handover.cancelled || handover.is_due(lane) {
            handover.cancelled = true;
            handover.note_reported(lane);
            lane.outbox.report(Report::HandoverCancel { partition, epoch });
        }
    }
}
