//! Lends lanes to [jobs](Job), and keeps the node working without them.
//!
//! **Invariant:** a busy lane only delays things. The node never answers in its place, and before the lane runs anything
//! again, it installs the node's current table and handles the inputs that have waited.
//!
//! | input for a busy lane | what happens |
//! |---|---|
//! | operation | is parked, or forwarded if another node is the primary |
//! | records | are refused; when the lane returns, it asks their primary to continue |
//! | partition table | the node uses and announces it at once; the lane installs the latest table when it returns |
//! | table of another incarnation | waits until no lane is busy |
//! | anything else | is queued as a `LaneInput` |
//!
//! Announcing a table early is safe, because other nodes only conclude from it that no read of an old epoch will
//! *start* here. The job's own operation took effect when the lane was lent.
//!
//! If a replica's lane is busy with other work for 4 s, its primary reports the replica as lagging, and the controller
//! replaces it. The primary waits without limit only while that lane applies a large result of the same partition. Once
//! an operation has started, the time that its reply waits for jobs does not count towards its timeout. The same holds
//! for an undecided transaction, and for the jobs in any of its partitions.
//!
//! Many short operations can occupy the engine as long as one long operation. Once forwarded and parked operations
//! have run for `INPUT_US_MAX` in one input, the rest are parked (`Engine::is_input_overlong`).

use super::Engine;
use crate::context::ScriptInProgress;
use crate::lane::{Absence, BusyLane, Job, LaneId, LaneInput, Work};
use crate::message::{self, AppendError, Message, Records};
use crate::node::Node;
use crate::partition::Partition;
use crate::partition::primary::{CutOrder, CutReport, Delay, Executed};
use crate::waiting::{Parked, ReplyTo, WaitReason};
use bytes::Bytes;
use ringdove_commands::command::Flags;
use ringdove_commands::op::{Op, OwnedOp};
use ringdove_core::ids::{NodeId, PartitionId};
use ringdove_core::mutants::Mutant;
use ringdove_core::small_map::SmallMap;
use ringdove_core::table::Table;
use ringdove_core::time::Now;
use std::collections::VecDeque;
use std::sync::Arc;

/// After a job that has delayed the records of other primaries, its lane starts no job for this long plus two round
/// trips, so that those records can arrive.
const RESEND_US: u64 = 2_000;
/// The longest round trip that this delay allows for. A measured round trip can include a pause of either process, and is
/// only corrected when this node sends further records to that peer.
const ROUND_TRIP_US_MAX: u64 = 100_000;
/// The engine runs the operations of other nodes and parked operations for at most this long per input. The inputs
/// that arrive while a tick is overdue share that time, so the wait of timers and links does not grow with the number of peers.
const INPUT_US_MAX: u64 = 50_000;

/// The engine's state for jobs.
#[derive(Default)]
pub(super) struct Jobs {
    /// The jobs that the driver has not taken yet.
    ready: VecDeque<Job>,
    /// A committed table of another incarnation, which waits until no lane is busy. No job starts meanwhile.
    pub(super) postponed: Option<Arc<Table>>,
    /// No job starts before this time.
    none_until_us: u64,
    /// For each lane, its total delay when other nodes were last told about it.
    announced_us: SmallMap<LaneId, u64>,
    /// The time of the current input, and the stopwatch when its [`INPUT_US_MAX`] began.
    input: (u64, u64),
}

pub(super) fn delayed(partitions: Vec<PartitionId>, by_us: u64) -> Message<'static> {
    Message::Delayed { partitions, by_ms: (by_us / 1_000).try_into().unwrap_or(u32::MAX) }
}

impl Engine {
    /// Returns the next job that the driver must run on another thread. Call this after every input.
    #[inline]
    pub fn take_job(&mut self) -> Option<Job> {
        self.jobs.ready.pop_front()
    }

    /// Returns true if `table` cannot be installed now, because it changes the incarnation while a lane is busy. No new
    /// job starts for a while then.
    pub(super) fn must_await_lanes(&mut self, table: &Table) -> bool {
        let must = self.lanes.has_busy() && table.incarnation != self.node.cx.view.table.incarnation;
        if must {
            self.jobs.none_until_us = self.node.cx.view.now.mono_us + 1_000_000;
        }
        must
    }

    /// Whether many short operations have together occupied the engine for too long during the current input.
    pub(super) fn is_input_overlong(&mut self) -> bool {
        let view = &self.node.cx.view;
        if view.config.short_steps_max == u64::MAX {
            return false;
        }
        let stopwatch_us = view.stopwatch.now_us();
        let previous_us: u64 = self.jobs.input.0;
        if previous_us != view.now.mono_us {
            self.jobs.input.0 = view.now.mono_us;
            if previous_us < self.next_wake_us() {
                self.jobs.input.1 = stopwatch_us;
                return false;
            }
        }
        stopwatch_us > self.jobs.input.1 + INPUT_US_MAX
    }

    // ---- Lending ----

    /// Starts a job for an operation that is long work.
    #[cold]
    pub(super) fn start_operation(&mut self, op: &Op<'_>, reply_to: ReplyTo, deadline_us: u64) -> Executed {
        let now_us = self.node.cx.view.now.mono_us;
        if !self.may_start_job(op.partition) {
            return Executed::NotNow(WaitReason::Job);
        }
        if op.spec.flags.has(Flags::DENYOOM) || op.spec.flags.has(Flags::SCRIPT | Flags::WRITE) {
            self.free_memory_for_write(op.partition, op.bytes());
        }
        let owned = OwnedOp::new(op, &self.node.cx.view.table.places);
        let parked = Parked::new(reply_to, owned, deadline_us, WaitReason::Job, now_us);
        let work = Work::Operation { parked, executed: Executed::NotNow(WaitReason::Job), reply: Vec::new() };
        let job = BusyLane { partition: op.partition, command: Some(op.spec.name), since_us: now_us };
        let script = op.spec.flags.has(Flags::SCRIPT).then(|| ScriptInProgress::new(op, reply_to, now_us));
        self.lend(job, script, work);
        Executed::Waiting(0)
    }

    /// Starts a job for the next slice of a paused script. If no job can start yet, the script waits for its next turn.
    pub(super) fn start_slice(&mut self, partition: PartitionId) {
        if !self.may_start_job(partition) {
            return self.lanes.lane_of(partition).state.scripts.request_turn(partition);
        }
        let script = self.lanes.get(partition.index()).and_then(Partition::script_in_progress).cloned();
        if script.as_ref().is_some_and(|script| script.spec.is_write()) {
            self.free_memory_for_write(partition, 0);
        }
        let command = script.as_ref().map(|script| script.spec.name);
        let job = BusyLane { partition, command, since_us: self.node.cx.view.now.mono_us };
        self.lend(job, script, Work::Script(partition));
    }

    fn may_start_job(&mut self, partition: PartitionId) -> bool {
        let (rest, now_us) = (&self.lanes.lane_of(partition).state.rest, self.node.cx.view.now.mono_us);
        rest.allows_job(now_us) && now_us >= self.jobs.none_until_us && self.jobs.postponed.is_none()
    }

    /// Applies records from a primary, unless their lane is busy or they are long work.
    #[inline]
    pub(super) fn take_records(
        &mut self,
        from: NodeId,
        frame: &Bytes,
        records: &Records<'_>,
    ) -> Result<(), AppendError> {
        let steps_max: u64 = self.node.cx.view.config.short_steps_max;
        let Some((partition, lane)) = self.enter(records.partition) else {
            return self.refuse_records(from, records);
        };
        if !partition.is_long_work(lane, from, records, steps_max) {
            return partition.records(lane, from, frame, records);
        }
        let job =
            BusyLane { partition: records.partition, command: None, since_us: self.node.cx.view.now.mono_us };
        let (head, bytes) = (Records { records: &[], ..*records }, frame.slice_ref(records.records));
        self.lend(job, None, Work::Records { from, head, bytes });
        self.refuse_records(from, records)
    }

    #[cold]
    fn refuse_records(&mut self, from: NodeId, records: &Records<'_>) -> Result<(), AppendError> {
        let Some(absence) = self.lanes.absence_of(records.partition) else {
            self.node.cx.stats.refused.partition += 1;
            return Err(AppendError::Unknown);
        };
        if self.node.cx.view.config.mutation.is(Mutant::AcknowledgeForBusyLane) {
            return Ok(());
        }
        absence.refused.insert((from, records.partition));
        let is_applying = absence.job.command.is_none() && absence.job.partition == records.partition;
        Err(AppendError::Busy { is_applying })
    }

    fn lend(&mut self, job: BusyLane, script: Option<ScriptInProgress>, work: Work) {
        let id = self.lanes.lane_id(job.partition).expect("the job's partition exists");
        let requester: ReplyTo = match &work {
            Work::Operation { parked, .. } => parked.reply_to,
            _ => script.as_ref().map_or(ReplyTo::Nobody, |script| script.reply_to),
        };
        super::forwarded::take_back_for(self, job.partition);
        // Earlier writes and replies of the lane must not wait for the job.
        self.lanes.lane_of(job.partition).flush();
        super::only_copies::request(self);
        let lane = self.lanes.lane_of(job.partition);
        lane.state.give_up_held_reads();
        self.node.collect(&mut lane.state.outbox);
        // No later operation may be forwarded ahead of those reads.
        let Node { cx, ops, .. } = &mut self.node;
        ops.waiting.park_recalled(|partition| cx.queues.mark_runnable(partition));
        let absence =
            Absence::new(lane, job, script, &ops.waiting.partitions().chain([job.partition]).collect());
        let lane = self.lanes.lend(id, absence).expect("the lane is not busy");
        self.node.cx.stats.jobs += 1;
        self.jobs.ready.push_back(Job { id, lane, work, requester });
    }

    // ---- Inputs for lanes that may be busy ----

    /// Passes an input to all lanes.
    pub(super) fn tell_lanes(&mut self, input: &LaneInput) {
        (0..self.lanes.count()).for_each(|id| self.tell_lane(LaneId(id as u8), input.clone()));
    }

    /// Passes an input to a lane, now or when the lane returns from its job.
    pub(super) fn tell_lane(&mut self, id: LaneId, input: LaneInput) {
        let Some(lane) = self.lane(id) else {
            let absence = self.lanes.absences_mut().find(|(busy, _)| *busy == id);
            return absence.into_iter().for_each(|(_, absence)| absence.queue(input.clone()));
        };
        match input {
            LaneInput::Message(from, bytes) => {
                if let Ok(message) = message::next(&mut &bytes[..]) {
                    self.message(from, message);
                }
            }
            LaneInput::Order(from, order) => self.order(from, order),
            LaneInput::Acked(from, mark) => lane.acked(from, mark),
            LaneInput::Refused(from, mark, refusal) => {
                if let Some((partition, state)) = lane.enter(mark.partition) {
                    partition.refused(state, from, mark, refusal);
                }
            }
            LaneInput::LinkUp(peer) => lane.each(|partition, state| partition.relinked(state, peer)),
            LaneInput::LinkDown => lane.each(|partition, state| partition.check_links(state)),
            LaneInput::Unblock(gone) => lane.each(|partition, state| partition.unblock(state, &gone)),
            LaneInput::StepAnswered(call, reply) => {
                if let Some((partition, state)) = lane.enter(call.partition()) {
                    partition.step_answered(state, call, &reply);
                }
            }
            LaneInput::Cut(cut, order) => {
                let mut report = CutReport::default();
                lane.each(|partition, state| partition.take_part_in_cut(state, cut, order, &mut report));
                if let CutOrder::Collect(_) = order {
                    self.node.cuts.take_report(&mut self.node.cx, cut, report);
                }
            }
            LaneInput::Delayed(delay) => {
                let mut reports: Vec<(NodeId, Message<'static>)> = Vec::new();
                lane.each(|partition, state| {
                    for (&origin, &by_us) in partition.delay_transactions(state, &delay).iter() {
                        reports.push((origin, delayed(vec![partition.id], by_us)));
                    }
                });
                reports.iter().for_each(|(origin, report)| self.node.cx.peers.send_control(*origin, report));
            }
            LaneInput::KillScripts => drop(self.kill_scripts_of(id)),
        }
    }

    /// Queues a message about a partition and returns true, if the partition's lane is busy.
    pub(super) fn queue_if_busy(
        &mut self,
        from: NodeId,
        partition: PartitionId,
        message: &Message<'_>,
    ) -> bool {
        let Some(absence) = self.lanes.absence_of(partition) else { return false };
        let mut bytes = Vec::new();
        message::append(message, &mut bytes);
        absence.queue(LaneInput::Message(from, bytes));
        true
    }

    /// Tells the other members and this node's transactions to keep waiting for delayed lanes.
    pub(super) fn announce_delays(&mut self) {
        let (now_us, cx) = (self.node.cx.view.now.mono_us, &self.node.cx);
        let delay_us_min = cx.view.config.op_timeout_us / 8;
        let busy = self
            .lanes
            .absences()
            .map(|(id, absence)| (id, absence.delayed_us + now_us.saturating_sub(absence.job.since_us)));
        let available =
            self.lanes.available().filter_map(|id| Some((id, self.lanes.lane(id)?.state.delayed_us)));
        let mut delays: Vec<(LaneId, u64)> = Vec::new();
        for (id, delayed_us) in busy.chain(available) {
            let announced_us = self.jobs.announced_us.entry(id).or_default();
            if delayed_us < *announced_us + delay_us_min {
                continue;
            }
            delays.push((id, delayed_us - std::mem::replace(announced_us, delayed_us)));
        }
        for (id, by_us) in delays {
            let partitions: Vec<PartitionId> = self.partitions_in(id);
            self.node.cx.tell_members(&delayed(partitions.clone(), by_us));
            self.delay_transactions(self.node.cx.view.me, partitions, by_us);
        }
    }

    pub(super) fn partitions_in(&self, id: LaneId) -> Vec<PartitionId> {
        self.node
            .cx
            .view
            .table
            .partition_ids()
            .filter(|&partition| self.lanes.lane_id(partition) == Some(id))
            .collect()
    }

    /// Gives undecided transactions the time for which jobs have just held up the replicas that `node` has of these partitions.
    pub(super) fn delay_transactions(&mut self, node: NodeId, mut partitions: Vec<PartitionId>, by_us: u64) {
        let view = &self.node.cx.view;
        partitions.retain(|&id| view.table.assignment(id).is_some_and(|held| held.holds(node)));
        let during_us = view.now.mono_us.saturating_sub(by_us)..view.now.mono_us;
        self.tell_lanes(&LaneInput::Delayed(Arc::new(Delay { partitions, during_us })));
    }

    // ---- Returning ----

    /// Takes a lane back after [`Job::run`]. The driver must then call [`Engine::continue_rests`].
    pub fn finish_job(&mut self, now: Now, job: Job) {
        self.node.cx.view.set_now(now);
        let Job { id, mut lane, work, requester } = job;
        let duration_us = now.mono_us.saturating_sub(lane.state.view.now.mono_us);
        lane.state.delayed_us += duration_us;
        lane.state.scripts.kill_switch.set(false);
        let Some(absence) = self.lanes.take_back(id, lane) else { return };
        self.report_execution(requester, duration_us);
        if let Some((partition, state)) = self.lanes.enter(absence.job.partition) {
            state.rest.earned_us += duration_us;
            state.rest.is_resting |= partition.paused_script().is_none();
        }
        self.catch_up(id);
        // No other job may start until the short operations that have waited are done.
        self.postpone_jobs(id, u64::MAX);
        if let Work::Operation { mut parked, executed, reply } = work {
            match executed {
                Executed::NotNow(_) | Executed::Full | Executed::Long => {
                    // A script keeps its deadline, so that it gains no time if it has to start again.
                    if !absence.runs_script() {
                        parked.deadline_us += duration_us;
                    }
                    self.node.ops.waiting.park_first(parked);
                }
                executed => self.conclude(parked.op.encoded(), parked.reply_to, executed, &reply),
            }
        }
        if duration_us >= Delay::us_min(&self.node.cx.view.config) {
            self.delay_transactions(self.node.cx.view.me, self.partitions_in(id), duration_us);
        }
        absence.inputs.into_iter().for_each(|input| self.tell_lane(id, input));
        super::only_copies::commit(self);
        self.tick_seals();
        let mut resend_us = 0;
        for &(primary, partition) in &absence.refused {
            let peers = &mut self.node.cx.peers;
            peers.send_control(primary, &Message::Resume { partition });
            let round_trip_us: u64 = peers.get(primary).map_or(0, |peer| peer.rtt_us);
            resend_us = resend_us.max(RESEND_US + 2 * round_trip_us.min(ROUND_TRIP_US_MAX));
        }
        self.lane(id).into_iter().for_each(|lane| lane.tick());
        // Reads that a deposed primary has given back are older than the parked operations.
        self.collect();
        self.settle();
        self.run_parked_of(id);
        tracing::trace!(lane = id.0, duration_us, resend_us, "job finished");
        if let Some(table) = self.jobs.postponed.take_if(|_| !self.lanes.has_busy()) {
            self.table_committed(now, table);
        }
        self.make_up_tick(now, absence.job.since_us);
        self.postpone_jobs(id, now.mono_us + resend_us);
        self.run_parked_of(id);
    }

    /// Gives a lane that has returned everything that the node has learned meanwhile.
    fn catch_up(&mut self, id: LaneId) {
        self.update_lanes();
        self.lanes.divide_memory();
        let table = self.node.cx.view.table.clone();
        let is_behind =
            self.lanes.lane(id).is_some_and(|lane| lane.state.view.table.version != table.version);
        if is_behind && !self.node.cx.view.config.mutation.is(Mutant::ReturnWithOldTable) {
            // The replay must apply this table to the job's records too, which follow its first copy in the journal.
            self.journal().write_table(&table, table.version);
            self.lanes.lane_mut(id).into_iter().for_each(|lane| lane.install(&table));
        }
        self.journal_state.apply_sync(&mut self.lanes);
    }

    pub(super) fn postpone_jobs(&mut self, id: LaneId, until_us: u64) {
        self.lanes.lane_mut(id).into_iter().for_each(|lane| lane.state.rest.jobs_from_us = until_us);
    }
}
