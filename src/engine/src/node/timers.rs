//! The node's periodic work: repeating requests, retrying parked operations, and updating its load.

use super::Node;
use crate::lane::Survey;
use crate::message::Message;
use crate::stats::Stats;
use ringdove_core::time::Now;

impl Node {
    /// Schedules a retry of the parked (queued) operations whose primary is reachable. The primary may have refused
    /// them only because it lacked the newest partition table.
    pub(crate) fn tick_parked(&mut self) {
        for id in self.ops.waiting.partitions() {
            let Some(assignment) = self.cx.view.table.assignment(id) else { continue };
            let primary = assignment.primary;
            if primary == self.cx.view.me || (self.cx.view.table.is_live(primary) && self.reaches(primary)) {
                self.cx.queues.mark_runnable(id);
            }
        }
    }

    /// Repeats this node's requests to join, to leave and to change settings, until the partition table shows their
    /// result.
    pub(crate) fn repeat_requests(&mut self, now: Now) {
        let is_listed = self.cx.view.is_member();
        let is_leaving = self.departure.is_requested();
        let wants_to_join = self.cx.view.table.incarnation.0 != 0 && !is_listed && !is_leaving;
        if wants_to_join && self.joining.take_repeat_due(now.mono_us) {
            let member = self.cx.process.member().clone();
            match self.voting.is_leader() {
                true => self.controller.join(now, member),
                false => self.cx.send_to_leader(&Message::Join { member: Box::new(member), relayed: false }),
            }
        }
        self.capacity_checks.tick(&mut self.cx);
        let departure = self.departure.report(&self.cx.view);
        self.requests.repeat(&mut self.cx, departure);
    }

    /// Tells the controller when each linked node last answered and which disks are late, and sends a heartbeat to the nodes that have not
    /// answered recently.
    pub(crate) fn probe_peers(&mut self, now: Now) {
        const LATELY_US: u64 = 100_000;
        self.controller.set_late_disks(self.directories.late_disks(self.cx.view.me));
        let peers = &mut self.cx.peers;
        for node in peers.linked_nodes() {
            let answered_us = peers.answered_us(node);
            self.controller.answered(node, answered_us);
            // In a crowd, the regular heartbeats have to suffice.
            if now.mono_us >= answered_us + LATELY_US && !self.contact.is_crowd() {
                peers.send_heartbeat_now(node);
            }
        }
    }

    /// Updates the load that this node reports: the totals of its partitions, the bytes of its entries, and its
    /// counters.
    pub(crate) fn update_load(&mut self, survey: &Survey, bytes: u64, stats: &Stats) {
        let status = self.controller.status();
        let moves = status.learners + status.migrations_wanted + status.handovers_wanted + status.surplus;
        let load = &mut self.cx.peers.load;
        load.keys = survey.keys;
        load.migrations = survey.migrations;
        load.copy_left_bytes = survey.copy_left_bytes;
        load.moves_wanted = moves.try_into().unwrap_or(u32::MAX);
        load.bytes = bytes;
        load.bytes_max = self.cx.view.config.bytes_max;
        load.operations = stats.operations;
        load.uptime_s = (self.cx.view.now.mono_us - self.cx.process.started_us()) / 1_000_000;
        load.snapshot_bytes = stats.snapshot_bytes_sent;
    }
}
