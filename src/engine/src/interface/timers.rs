//! The slow tick: periodic work that runs a few times per second.

use super::Engine;
use crate::lane::Survey;
use ringdove_core::time::Now;

impl Engine {
    pub(super) fn tick_slow(&mut self, now: Now) {
        let node = &mut self.node;
        node.view.update_majority(&node.peers);
        node.quorum.log_majority_change(&node.view, &node.peers);
        node.tick_quorum(now);
        node.tick_recovery(now);
        node.tick_joining(now);
        if !self.lanes.has_busy()
            && let Some(reason) = node.tick_provisional(now)
        {
            self.forget_cluster(reason);
        }
        self.tick_rivals();
        if self.node.voting.is_leader() {
            self.node.report_foreign_members(now);
        }
        self.survey_partitions();
        self.measure_databases();
        self.update_outages();
        self.update_full_peers();
        self.journal().tick_full_disks();
        self.tick_eviction();
        self.lanes().divide_memory();
        self.lanes().lanes_mut().for_each(|lane| lane.tick_digests());
        self.announce_delays();
        self.node.tick_forwarded(now);
        self.node.queues.mark_all_runnable(self.node.waiting.partitions());
        let is_provisional = self.node.joining.is_provisional(&self.node.view);
        self.node.clock.tick(&mut self.node.view, &mut self.node.peers, is_provisional);
        self.tick_membership(now);
        if !self.view().is_installing() && !self.view().has_long_job() {
            // This may start a new incarnation of the cluster from the node's current table, so no lane (group of
            // partitions) may have a later table.
            self.node.tick_succession(now);
        }
        self.node.tick_level(now);
        if self.node.view.config.keeps_journal {
            self.journal().tick(now);
        }
        let table = self.node.view.table.clone();
        self.node.peers.retain(now.mono_us, |node| table.members.contains_key(&node));
        let is_returning = self.node.recovery.is_returning();
        self.node.directories.tick(&self.node.view, &mut self.node.peers, now, is_returning);
    }

    /// Repeats this node's requests (to join, to leave, to report and to change voters) until the partition table shows
    /// their result.
    pub(super) fn tick_membership(&mut self, now: Now) {
        let Engine { node, lanes, .. } = self;
        node.repeat_requests(now);
        node.tick_departure(lanes, now);
        node.tick_voters(now);
    }

    /// Collects the totals of all partitions, in one pass.
    fn survey_partitions(&mut self) {
        let used = self.lanes.bytes_used();
        debug_assert!(self.lanes.bytes_held() >= used);
        let mut surveys: Vec<Survey> = self.lanes.absences().map(|(_, absence)| absence.survey).collect();
        let mut all = Survey { wants_tick: self.lanes.has_busy(), ..Survey::default() };
        for lane in self.lanes().lanes_mut() {
            surveys.push(lane.survey());
            all.wants_tick |= !lane.is_idle();
        }
        for Survey { keys, migrations, copy_left_bytes, wants_tick, .. } in &surveys {
            all.keys += keys;
            all.migrations += migrations;
            all.copy_left_bytes += copy_left_bytes;
            all.wants_tick |= wants_tick;
        }
        let sending_lanes = surveys.iter().filter(|survey| survey.is_sending).count();
        self.lanes.lanes_mut().for_each(|lane| lane.state.snapshots.sending_lanes = sending_lanes);
        self.schedule.set_idle(!all.wants_tick && self.node.is_alone_and_idle());
        let stats = self.view().stats();
        self.node.update_load(&all, used, &stats);
    }
}
