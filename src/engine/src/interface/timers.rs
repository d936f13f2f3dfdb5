//! The tick, which runs the timers, and the slow tick, which does periodic work a few times per second.
//!
//! Each part reports its [`Deadline`], and the earliest one sets the time between ticks.
//! An *idle* node ticks only when its heartbeats are due. Every input ends the idleness, except for the routine traffic
//! between idle nodes. A node with many links also ticks less often while only the cluster's membership keeps it busy.

use super::Engine;
use super::rivals::has_records;
use crate::context::Deadline;
use crate::lane::{Lane, Lanes, Survey};
use crate::node::{Node, detect_failures, exit_for_older_peer, update_link_health};
use ringdove_core::mutants::Mutant;
use ringdove_core::time::Now;

/// The usual time between two ticks.
const TICK_US: u64 = 20_000;
/// The minimum time between two slow ticks, unless heartbeats are more frequent.
pub(super) const SLOW_TICK_US: u64 = 100_000;
/// A node is not idle for this long after an input that was no routine.
const STIRRED_US: u64 = 1_000_000;
/// The offset between the cluster's time and the wall clock is journaled again once it has changed by this many
/// milliseconds.
const TIME_MS_MIN: u64 = 100;

/// The times of the engine's ticks.
#[derive(Default)]
pub(super) struct TickSchedule {
    last_tick_us: u64,
    last_slow_us: u64,
    /// Whether the node has no work that is due before its next heartbeats.
    pub(super) is_idle: bool,
    /// The time between the ticks of an idle node. It suits the shortest failure timeout among the members, because the node has to
    /// tell a pause of that length from its own idleness.
    idle_us: u64,
    /// The time between ticks while the node has many links, but no work for clients or partitions.
    quiet_us: Option<u64>,
    /// When the last tick expected the next one.
    planned_us: Option<u64>,
    /// When the last input arrived that was no routine.
    stirred_us: u64,
}

impl TickSchedule {
    /// Ends the idleness, because an input may have started timers.
    #[inline(always)]
    pub(super) fn stir(&mut self, now: Now) {
        (self.is_idle, self.stirred_us) = (false, now.mono_us);
    }

    /// Returns to the usual time between ticks, because a request has started timers.
    pub(super) fn hurry(&mut self, now: Now) {
        self.stir(now);
        self.quiet_us = None;
    }

    /// Sets the time between ticks from the earliest deadline of all parts.
    fn plan(&mut self, node: &Node, lanes: &Lanes, surveys: &[Survey]) {
        let is_stirred: bool = node.cx.view.now.mono_us < self.stirred_us + STIRRED_US;
        let own: Deadline = Deadline::NextTick.when(lanes.has_busy()).min(Deadline::Soon.when(is_stirred));
        let of_lanes = lanes.lanes().map(Lane::deadline).chain(surveys.iter().map(|survey| survey.deadline));
        let earliest: Deadline = of_lanes.chain(node.deadlines()).fold(own, Deadline::min);
        let is_quiet: bool =
            earliest > Deadline::NextTick && node.contact.is_crowd() && !node.voting.is_leader();
        let quiet_us: u64 = SLOW_TICK_US * node.contact.slowdown();
        self.is_idle = earliest == Deadline::NextHeartbeat;
        self.idle_us = node.cx.peers.shortest_timeout.min(node.cx.view.config.peers.timeout).heartbeat_us();
        self.quiet_us = is_quiet.then_some(quiet_us.min(self.idle_us));
    }
}

impl Engine {
    /// The time at which [`Engine::tick`] must be called next, at the latest. Other inputs can bring this
    /// time forward.
    #[inline]
    pub fn next_wake_us(&self) -> u64 {
        let TickSchedule { last_tick_us, is_idle, idle_us, quiet_us, .. } = self.schedule;
        last_tick_us + if is_idle { idle_us } else { quiet_us.unwrap_or(TICK_US) }
    }

    /// Whether the node ticks rarely, although a request has started timers.
    #[inline]
    pub(super) fn has_unnoticed_requests(&self) -> bool {
        (self.schedule.is_idle || self.schedule.quiet_us.is_some())
            && (self.node.deadline_of_requests() == Deadline::NextTick
                || self.lanes.active_lanes().any(|lane| lane.deadline() == Deadline::NextTick))
    }

    /// Runs the timers that are due.
    pub fn tick(&mut self, now: Now) {
        self.schedule.last_tick_us = now.mono_us;
        // A tick that an input has brought forward says nothing about delays.
        if let Some(planned_us) = self.schedule.planned_us.filter(|&planned_us| planned_us <= now.mono_us) {
            self.node.contact.strain.record_tick(planned_us, now.mono_us);
            if let Some(pause_us) = (now.mono_us - planned_us).checked_sub(TICK_US)
                && !self.config().mutation.is(Mutant::CountOwnPause)
            {
                self.node.detector.excuse(&mut self.node.cx, now.mono_us, pause_us);
            }
        }
        let slow_us: u64 = SLOW_TICK_US.min(self.config().peers.timeout.heartbeat_us());
        let is_slow: bool = now.mono_us >= self.schedule.last_slow_us + slow_us;
        if is_slow {
            self.schedule.last_slow_us = now.mono_us;
        }
        self.run_timers(now, is_slow);
        self.schedule.planned_us = Some(self.next_wake_us());
    }

    /// Repeats the last tick if a lane has missed it, because the lane was busy from `since_us` until now.
    pub(super) fn make_up_tick(&mut self, now: Now, since_us: u64) {
        if self.schedule.last_tick_us > since_us {
            self.run_timers(now, self.schedule.last_slow_us > since_us);
        }
    }

    fn run_timers(&mut self, now: Now, is_slow: bool) {
        self.routine_input(now, |engine| {
            let node = &mut engine.node;
            // A change of the Raft leader alone does not mark the view as changed, so each tick updates the lanes.
            node.cx.view.mark_changed();
            node.cx.process.record_tick(now);
            node.membership.tick(now);
            if node.drain_membership() {
                engine.schedule.stir(now);
            }
            node.cx.peers.expire_batches(now.mono_us);
            engine.tick_seals();
            engine.journal().write_notes();
            super::late_disks::tick(engine);
            engine.lanes().lanes_mut().for_each(|lane| lane.tick());
            engine.tick_observers();
            engine.report_received_replies(is_slow);
            let node = &mut engine.node;
            node.tick_parked();
            node.ops.doubts.tick(&mut node.cx);
            node.ops.tick_abandoned(&mut node.cx);
            node.catalog.tick(&mut node.cx);
            node.surveys.tick(&mut node.cx, &mut node.clients);
            node.cuts.tick(&mut node.cx);
            node.clients.tick(&mut node.cx, &node.surveys);
            detect_failures(node);
            if node.voting.is_leader() {
                if node.controller.awaits_answers() {
                    node.probe_peers(now);
                }
                node.controller.tick(now);
            }
            if is_slow {
                engine.tick_slow(now);
            }
            super::spanning_writes::tick(engine);
            super::departures::tick(engine, is_slow);
            engine.update_lanes();
            engine.lanes.tick_expiry(&engine.node.cx.view);
            let has_moves: bool = engine.defragment();
            if engine.defragmentation.tick(&engine.lanes, &engine.node.cx.view.config, now.mono_us)
                || has_moves
            {
                engine.schedule.hurry(now);
            }
            let horizon_us: u64 = engine.next_wake_us() - TICK_US / 2;
            let node = &mut engine.node;
            node.cx.peers.schedule_heartbeats(now.mono_us, horizon_us, node.contact.news_slowdown());
            node.send_heartbeats();
            let Node { cx, contact, voting, pubsub, .. } = node;
            pubsub.sharing.tick(cx, contact.leasing(cx, voting));
        });
    }

    fn tick_slow(&mut self, now: Now) {
        self.tick_replica_reads();
        let node = &mut self.node;
        node.cx.view.update_majority(&node.cx.peers);
        node.quorum.log_majority_change(&node.cx);
        node.tick_quorum(now);
        update_link_health(node);
        node.update_paces();
        exit_for_older_peer(node, now, || has_records(&self.lanes));
        node.tick_recovery(now);
        node.tick_joining();
        if !self.lanes.has_busy()
            && let Some(reason) =
                node.joining.tick_provisional(&mut node.cx, &node.contact, &node.voting, &mut node.controller)
        {
            self.forget_cluster(reason);
        }
        self.tick_rivals();
        self.tick_first_copy();
        if self.node.voting.is_leader() {
            self.node.report_foreign_members(now);
        }
        self.survey_partitions();
        self.measure_databases();
        self.report_sizes();
        self.update_outages();
        self.update_full_peers();
        self.journal().tick_full_disks();
        self.tick_eviction();
        self.lanes().divide_memory();
        self.lanes().lanes_mut().for_each(|lane| lane.tick_digests());
        self.announce_delays();
        self.node.ops.tick_forwarded(&mut self.node.cx);
        self.node.cx.queues.mark_all_runnable(self.node.ops.waiting.partitions());
        let is_provisional = self.node.joining.is_provisional(&self.node.cx.view);
        self.node.clock.tick(&mut self.node.cx, is_provisional);
        self.tick_membership(now);
        if !self.view().has_long_job() {
            // This may start a new incarnation of the cluster, whose table has to wait for all lanes.
            self.node.tick_succession(now, &self.lanes);
        }
        self.node.tick_level(now);
        if self.node.cx.view.config.keeps_journal {
            self.journal().write_time(now, TIME_MS_MIN);
        }
        let Node { cx, directories, recovery, .. } = &mut self.node;
        cx.peers.retain(now.mono_us, |node| cx.view.table.members.contains_key(&node));
        directories.tick(cx, recovery.is_returning());
    }

    /// Repeats this node's requests (to join, to leave, to report and to change voters) until the partition table shows
    /// their result.
    pub(super) fn tick_membership(&mut self, now: Now) {
        let Engine { node, lanes, .. } = self;
        node.repeat_requests(now);
        node.departure.track_successors(&node.cx, &node.voting, &mut node.controller);
        node.departure.tick(&mut node.cx, &node.membership, &node.controller, &node.voting, lanes);
        node.tick_voters(now);
    }

    /// Collects the totals of all partitions, in one pass.
    fn survey_partitions(&mut self) {
        debug_assert!(self.lanes.bytes_held() >= self.lanes.bytes_used());
        let mut surveys: Vec<Survey> = self.lanes.absences().map(|(_, absence)| absence.survey).collect();
        surveys.extend(self.lanes().lanes_mut().map(Lane::survey));
        let mut all = Survey::default();
        for Survey { keys, migrations, copy_left_bytes, .. } in &surveys {
            all.keys += keys;
            all.migrations += migrations;
            all.copy_left_bytes += copy_left_bytes;
        }
        let sending_lanes = surveys.iter().filter(|survey| survey.is_sending).count();
        self.lanes.lanes_mut().for_each(|lane| lane.state.snapshots.sending_lanes = sending_lanes);
        self.schedule.plan(&self.node, &self.lanes, &surveys);
        let stats = self.view().stats();
        let (bytes, ceiling) = self.update_ceiling();
        self.node.cx.peers.set_ceiling(ceiling);
        self.node.update_load(&all, bytes, &stats);
        let evictable_bytes = || self.lanes.sum(|lane| lane.evictable_bytes(|_| true));
        self.node.shortages.update(
            &mut self.node.cx,
            stats.writes_without_memory,
            self.intake.is_receiving(),
            evictable_bytes,
        );
    }
}
