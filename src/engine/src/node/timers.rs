//! The node's periodic work: repeating requests, expiring forwarded operations, and updating its load.

use super::Node;
use crate::context::Refusal;
use crate::lane::Survey;
use crate::message::{self, Message};
use crate::stats::Stats;
use crate::waiting::{ReplyTo, WaitReason};
use ringdove_core::ids::NodeId;
use ringdove_core::time::Now;
use smallvec::SmallVec;

impl Node {
    /// Schedules a retry of the parked (queued) operations whose primary is reachable. The primary may have refused
    /// them only because it lacked the newest partition table.
    pub(crate) fn tick_parked(&mut self) {
        for id in self.waiting.partitions() {
            let Some(assignment) = self.view.table.assignment(id) else { continue };
            let primary = assignment.primary;
            if primary == self.view.me || (self.view.table.is_live(primary) && self.reaches(primary)) {
                self.queues.mark_runnable(id);
            }
        }
    }

    /// Repeats this node's requests to join, to leave and to change settings, until the partition table shows their
    /// result.
    pub(crate) fn repeat_requests(&mut self, now: Now) {
        let is_listed = self.view.table.members.contains_key(&self.view.me);
        let is_leaving = self.departure.is_requested();
        let wants_to_join = self.view.table.incarnation.0 != 0 && !is_listed && !is_leaving;
        if wants_to_join && self.joining.take_repeat_due(now.mono_us) {
            let member = self.process.member().clone();
            match self.voting.is_leader() {
                true => self.controller.join(now, member),
                false => self.send_to_leader(&Message::Join { member: Box::new(member), relayed: false }),
            }
        }
        self.requests.repeat(&self.view, &mut self.queues, is_leaving && is_listed);
    }

    /// Tells the controller when each linked node last answered, and sends a heartbeat to the nodes that have not
    /// answered recently.
    pub(crate) fn probe_peers(&mut self, now: Now) {
        const LATELY_US: u64 = 100_000;
        let peers = &mut self.peers;
        let linked = peers.iter().filter(|(_, peer)| peer.linked).map(|(node, _)| node);
        for node in linked.collect::<SmallVec<[NodeId; 16]>>() {
            let answered_us = peers.answered_us(node);
            self.controller.answered(node, answered_us);
            // In a crowd, the regular heartbeats have to suffice.
            if now.mono_us >= answered_us + LATELY_US && !self.contact.is_crowd() {
                peers.send_heartbeat_now(node);
            }
        }
    }

    /// The load that this node reports.
    pub fn load(&self) -> &message::Load {
        &self.peers.load
    }

    /// Gives up forwarded operations whose answer is overdue.
    pub(crate) fn tick_forwarded(&mut self, now: Now) {
        self.router.forget_departures(self.waiting.iter().map(|parked| parked.reply_to));
        for forwarded in self.router.expired(now.mono_us) {
            if let ReplyTo::Local(_) = forwarded.reply_to {
                self.stats.expired_patience += 1;
                let refusal = Refusal::NotRun(WaitReason::NoPrimary);
                match forwarded.op.encoded().writes() {
                    true => self.leave_in_doubt(
                        &forwarded,
                        now.mono_us - forwarded.deadline_us - forwarded.extension_us,
                    ),
                    false => self.refuse(forwarded.reply_to, forwarded.partition(), refusal),
                }
            }
        }
    }

    /// Updates the load that this node reports: the totals of its partitions, the bytes of its entries, and its
    /// counters.
    pub(crate) fn update_load(&mut self, survey: &Survey, bytes: u64, stats: &Stats) {
        let status = self.controller.status();
        let moves = status.learners + status.migrations_wanted + status.handovers_wanted + status.surplus;
        let load = &mut self.peers.load;
        load.keys = survey.keys;
        load.migrations = survey.migrations;
        load.copy_left_bytes = survey.copy_left_bytes;
        load.moves_wanted = moves.try_into().unwrap_or(u32::MAX);
        load.bytes = bytes;
        load.bytes_max = self.view.config.bytes_max;
        load.operations = stats.operations;
        load.uptime_s = (self.view.now.mono_us - self.process.started_us()) / 1_000_000;
        load.snapshot_bytes = stats.snapshot_bytes_sent;
    }
}
