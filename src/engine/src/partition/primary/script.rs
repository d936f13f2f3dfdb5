//! Runs scripts at the primary, in time slices.
//!
//! A script runs inside a transaction of the keyspace, and its effects reach the log only when it ends. A script that
//! has not ended after one slice is *paused*. The rest of the engine then treats its operation as not executed: the
//! operation is parked, later operations queue behind it, and each turn retries it (`interface/scripts.rs`). Only that
//! retry can commit the script. A paused script can therefore be undone at any time, without notifying anyone.
//!
//! A script that calls a long command is undone, and starts again in a job. All its further slices then run in jobs too.
//!
//! **Invariant:** while a script is paused, the replica contains changes that no record describes, so nothing else may
//! read or change its entries. Operations, snapshots, digests, compaction, expiry and eviction wait for the script.
//! Changes of the epoch, the role or the replicas never wait: they call [`Partition::undo_script`] first. The shard
//! asserts the invariant in debug builds.

use super::{Context, Executed, Primary, ReplyTo};
use crate::lane::{Activity, LaneState};
use crate::partition::{Partition, Role};
use ringdove_commands::command::{Environment, Flags, ScriptRun, Slice, required_version};
use ringdove_commands::op::Op;
use ringdove_core::ids::Sequence;
use ringdove_core::mutants::Mutant;
use ringdove_core::outcome::Unavailable;
use ringdove_core::resp::ReplyWriter;
use ringdove_core::table::Table;
use ringdove_core::time::Now;
use ringdove_store::UndoLog;
use std::sync::Arc;

/// How long a script runs before it pauses.
const SLICE_US: u64 = 1_000;
/// After paused scripts have delayed a snapshot for this long, no script starts for a quarter of that time.
const SNAPSHOT_DELAY_US_MAX: u64 = 100_000;
/// The maximum number of expired entries that are deleted after a long script.
const SWEPT_MAX: usize = 256;
const KILLED: &str = "ERR Script killed by user with SCRIPT KILL... Its writes were undone";
const WAIT: Executed = Executed::NotNow(Unavailable::TryAgain);

/// An operation that runs scripts.
pub(super) struct Script {
    run: ScriptRun,
    /// The transaction of the keyspace, between two slices.
    undo_log: Option<Box<UndoLog>>,
    /// Identifies the operation.
    reply_to: ReplyTo,
    /// When the operation started. Its commands see this time throughout, so no key expires in the middle of a script.
    started: Now,
    /// The partition table at the start, in which the operation finds its scripts and functions.
    table: Arc<Table>,
    is_killed: bool,
    /// Whether the operation has started in a job, so that it may call long commands.
    is_long: bool,
    /// The duration of the longest slice that has run in a job. It does not count toward the time limit, because a
    /// command that has started always runs to its end.
    longest_slice_us: u64,
}

/// Keeps a series of long scripts from starving the partition's snapshots.
#[derive(Default)]
pub(super) struct SnapshotShare {
    /// How long paused scripts have delayed snapshots since the last break.
    delayed_us: u64,
    /// No script starts before this time.
    break_until_us: u64,
}

impl Partition {
    /// Executes an operation that runs scripts, or any operation while a script is paused.
    #[inline(never)]
    pub(super) fn execute_script(
        &mut self,
        lane: &mut LaneState,
        op: &Op<'_>,
        reply_to: ReplyTo,
        out: &mut Vec<u8>,
    ) -> Executed {
        let is_sealed = self.promised > self.epoch;
        let Some((primary, mut cx)) = self.as_primary(lane) else { return WAIT };
        let Some(paused) = &primary.script else {
            return if is_sealed { WAIT } else { primary.start_script(&mut cx, op, reply_to, out) };
        };
        // The turn of a long script starts a job. If no job can start yet, the script waits for its next turn.
        if paused.reply_to != reply_to || !(cx.lane.is_in_job || cx.lane.scripts.take_turn(cx.id)) {
            let reads = cx.lane.view.config.mutation.is(Mutant::ReadDuringScript)
                && op.spec.flags.has(Flags::PLAIN_READ)
                && primary.read_at_once(&mut cx, op, out);
            return if reads { Executed::Done } else { WAIT };
        }
        if paused.is_long && !cx.lane.is_in_job {
            return Executed::Long;
        }
        let started_us = paused.started.mono_us;
        let executed = primary.resume_script(&mut cx, op, out);
        if primary.script.is_none() {
            // Do the work that has waited, because the next script may pause the partition again.
            primary.resume_snapshots(&mut cx, started_us);
            self.sweep(lane, SWEPT_MAX);
            self.tick_blocked(lane);
        }
        executed
    }

    /// The operation whose script is paused, and the time at which that script started.
    pub fn paused_script(&self) -> Option<(ReplyTo, Now)> {
        let Role::Primary(primary) = &self.role else { return None };
        primary.script.as_ref().map(|script| (script.reply_to, script.started))
    }

    /// Makes the next turn of the paused script end it with an error.
    pub(crate) fn mark_script_killed(&mut self) {
        if let Role::Primary(primary) = &mut self.role
            && let Some(script) = &mut primary.script
        {
            script.is_killed = true;
        }
    }

    /// Undoes the paused script, if there is one. Its operation stays parked, and starts again when it is retried.
    pub(crate) fn undo_script(&mut self, lane: &mut LaneState) {
        if let Some((primary, mut cx)) = self.as_primary(lane)
            && let Some(script) = primary.script.take()
        {
            primary.roll_back(&mut cx, script.undo_log);
        }
    }
}

impl Primary {
    /// Whether a script is paused, so that nothing else may use the replica's entries.
    #[inline(always)]
    pub(in crate::partition) fn has_paused_script(&self) -> bool {
        self.script.is_some()
    }

    fn start_script(
        &mut self,
        cx: &mut Context<'_>,
        op: &Op<'_>,
        reply_to: ReplyTo,
        out: &mut Vec<u8>,
    ) -> Executed {
        if let Some(reason) = self.obstacle_to(cx, op) {
            return Executed::NotNow(reason);
        }
        let view = &cx.lane.view;
        // Other reads run without a majority, and only their replies wait. A function may have been replaced meanwhile.
        if !view.sees_majority() {
            return Executed::NotNow(Unavailable::NoPrimary);
        }
        if view.lacks_catalog(required_version(op.args)) && !view.config.mutation.is(Mutant::ScriptOnOldTable)
        {
            if let ReplyTo::Node(node, _) = reply_to {
                cx.lane.outbox.pull_table(node);
            }
            return WAIT;
        }
        if view.now.mono_us < self.snapshot_share.break_until_us {
            return WAIT;
        }
        if !cx.lane.scripts.may_start() && !cx.lane.is_in_job {
            cx.lane.scripts.request_turn(cx.id);
            return WAIT;
        }
        let mut out_of_memory = None;
        if op.spec.is_write() {
            if let Some(executed) = self.answer_retry(cx, op, reply_to, out) {
                return executed;
            }
            if !self.has_capacity(cx.lane, op) {
                if !cx.lane.has_freed_memory {
                    return Executed::Full;
                }
                out_of_memory = Some(self.capacity_error(cx.lane, op));
            }
        }
        self.operations += 1;
        cx.lane.stats.operations += 1;
        let (run, started, table) =
            (ScriptRun::new(out_of_memory), cx.lane.view.now, cx.lane.view.table.clone());
        let is_long = cx.lane.is_in_job;
        let script = Script {
            run,
            undo_log: None,
            reply_to,
            started,
            table,
            is_killed: false,
            is_long,
            longest_slice_us: 0,
        };
        self.run_slice(cx, op, script, out)
    }

    fn resume_script(&mut self, cx: &mut Context<'_>, op: &Op<'_>, out: &mut Vec<u8>) -> Executed {
        let Some(script) = self.script.take() else { return WAIT };
        // The operations that wait behind the script need the rest of the timeout.
        let limit_us = cx.lane.view.config.op_timeout_us / 8 * 7;
        let mut reply = ReplyWriter::new(out, op.proto);
        let executed = if script.is_killed {
            tracing::warn!(partition = %cx.id, "killed a script at a client's request; its writes were undone");
            reply.error(KILLED);
            Executed::Done
        } else if cx.lane.view.now.mono_us >= script.started.mono_us + script.longest_slice_us + limit_us {
            let limit_ms = limit_us / 1_000;
            tracing::warn!(
                partition = %cx.id, limit_ms,
                "a script ran for too long, and its writes were undone; shorten the script, or raise --op-timeout"
            );
            reply.error(&format!(
                "ERR The script ran for more than {limit_ms} ms, so its writes were undone. Do less work in each script, \
                 or raise --op-timeout"
            ));
            Executed::Done
        } else if let Some(reason) = self.obstacle_to(cx, op) {
            Executed::NotNow(reason)
        } else {
            return self.run_slice(cx, op, *script, out);
        };
        self.roll_back(cx, script.undo_log);
        executed
    }

    /// Runs one time slice, and then pauses, commits or undoes the operation.
    fn run_slice(
        &mut self,
        cx: &mut Context<'_>,
        op: &Op<'_>,
        mut script: Script,
        out: &mut Vec<u8>,
    ) -> Executed {
        let (start, stopwatch) = (out.len(), cx.lane.view.stopwatch.clone());
        let mut interpreter = cx.lane.scripts.take_interpreter(&cx.lane.view);
        let began_us = stopwatch.now_us();
        let mut env = Environment {
            interpreter: Some(&mut interpreter),
            table: &script.table,
            census: cx.lane.view.census(),
            mode: cx.lane.view.config.mode,
            stopwatch: &*stopwatch,
            pause_at_us: began_us + SLICE_US,
            steps_max: cx.lane.short_steps_max(),
        };
        script.run.monitor(cx.lane.view.reported.commands);
        let now = std::mem::replace(&mut cx.lane.view.now, script.started);
        let arena_bytes_max = cx.lane.arena_bytes_max();
        let (_, (slice, written_bytes, (lookups, hits))) = self.with_keyspace(cx, |keys| {
            keys.arena_bytes_max = arena_bytes_max;
            match script.undo_log.take() {
                Some(undo_log) => keys.resume_transaction(undo_log),
                None => keys.begin_transaction(),
            }
            keys.counts_uses = !op.no_touch;
            let slice = script.run.advance(&mut env, op, keys, out);
            let written_bytes = (keys.logged() > 0).then(|| keys.logged_bytes());
            script.undo_log = keys.pause_transaction();
            (slice, written_bytes, keys.lookups_and_hits())
        });
        cx.lane.view.now = now;
        script
            .run
            .monitor(false)
            .into_iter()
            .for_each(|line| cx.lane.outbox.report_activity(Activity::Command(line)));
        let slice_us = stopwatch.now_us().saturating_sub(began_us);
        cx.lane.scripts.return_interpreter(interpreter, slice_us);
        if cx.lane.is_in_job {
            script.longest_slice_us = script.longest_slice_us.max(slice_us);
        }
        cx.lane.stats.hits += hits;
        cx.lane.stats.misses += lookups - hits;
        match slice {
            Slice::Paused => {
                self.script = Some(Box::new(script));
                cx.lane.scripts.request_turn(cx.id);
                WAIT
            }
            Slice::Aborted => {
                self.roll_back(cx, script.undo_log);
                // The error may depend on what the script has read, so it waits like the reply to a read.
                self.conclude(cx, op, script.reply_to, 0, out, start)
            }
            Slice::Long => {
                self.roll_back(cx, script.undo_log);
                // The operation is counted when it starts again.
                self.operations = self.operations.saturating_sub(1);
                cx.lane.stats.operations = cx.lane.stats.operations.saturating_sub(1);
                Executed::Long
            }
            Slice::Done => self.commit_script(cx, op, script, written_bytes, out, start),
        }
    }

    /// Logs the effects of a finished operation, whose reply is `out[start..]`. Some conditions can only be checked now
    /// that the effects are known. If one of them fails, the operation is undone instead.
    fn commit_script(
        &mut self,
        cx: &mut Context<'_>,
        op: &Op<'_>,
        mut script: Script,
        written_bytes: Option<usize>,
        out: &mut Vec<u8>,
        start: usize,
    ) -> Executed {
        let publications = script.run.take_publications();
        let is_read: bool = !op.spec.is_write() && publications.is_empty();
        let obstacle = match written_bytes {
            // Even a script that only reads may have deleted expired entries.
            Some(_) if self.is_short(cx.lane) && !(is_read && self.may_keep_house(cx)) => {
                Some(Unavailable::NoReplicas)
            }
            Some(_) if self.handover.is_some() => Some(Unavailable::TryAgain),
            // No commit will prove that this node was still the primary when the script decided to publish.
            None if !publications.is_empty() && !self.leased(cx.lane) => Some(Unavailable::NoPrimary),
            _ => None,
        };
        let grown_bytes = written_bytes.filter(|_| cx.lane.view.is_tight && script.run.has_grown());
        let out_of_disk = grown_bytes.and_then(|bytes| self.out_of_disk(cx.lane, bytes));
        if obstacle.is_some() || out_of_disk.is_some() {
            self.roll_back(cx, script.undo_log);
            out.truncate(start);
            let Some(error) = out_of_disk else { return obstacle.map_or(WAIT, Executed::NotNow) };
            ReplyWriter::new(out, op.proto).error(error);
            return Executed::Done;
        }
        let (logged, ()) = self.with_keyspace(cx, |keys| {
            script.undo_log.into_iter().for_each(|undo_log| keys.resume_transaction(undo_log));
            keys.commit();
        });
        let executed = if publications.is_empty() {
            self.conclude(cx, op, script.reply_to, logged, out, start)
        } else {
            let executed = self.conclude_write(cx, op, script.reply_to, logged, out, start);
            let is_early = cx.lane.view.config.mutation.is(Mutant::PublishBeforeCommit);
            let after = if is_early { Sequence(0) } else { cx.replica.last };
            cx.lane.notifications.get_or_insert_default().add_publications(cx.id, after, publications);
            executed
        };
        if self.has_to_serve() {
            self.serve(cx);
        }
        executed
    }

    fn roll_back(&mut self, cx: &mut Context<'_>, undo_log: Option<Box<UndoLog>>) {
        let Some(undo_log) = undo_log else { return };
        let mutation = cx.lane.view.config.mutation;
        self.with_keyspace(cx, |keys| {
            keys.resume_transaction(undo_log);
            keys.roll_back_with(mutation);
        });
    }

    /// Continues the snapshots that have waited for a script since `since_us`.
    fn resume_snapshots(&mut self, cx: &mut Context<'_>, since_us: u64) {
        (0..self.followers.len()).for_each(|index| self.pump(cx, index));
        if self.followers.iter_mut().any(|follower| follower.copying().is_some()) {
            let (share, now_us) = (&mut self.snapshot_share, cx.lane.view.now.mono_us);
            share.delayed_us += now_us.saturating_sub(since_us);
            if share.delayed_us >= SNAPSHOT_DELAY_US_MAX {
                // The break must not let the waiting operations time out.
                let break_us = (share.delayed_us / 4).min(cx.lane.view.config.op_timeout_us / 16);
                *share = SnapshotShare { delayed_us: 0, break_until_us: now_us + break_us };
            }
        }
    }
}
