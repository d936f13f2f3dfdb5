//! A partition's own share in a transaction: it prepares its commands, and then commits or aborts them.

use super::entries::{self, Kind};
use super::locks::{Held, Locks};
use super::step::{self, Prepare, TransactionId, Vote};
use super::{AGAIN_US, LOCKED, refuse};
use crate::context::Activity;
use crate::partition::RecordWork;
use crate::partition::primary::{Context, Executed, Primary};
use crate::waiting::{CallId, ReplyTo, WaitReason};
use ringdove_commands::command::distributed::{Form, LockSet, Request, Trial, TrialError, TrialLimits};
use ringdove_commands::command::{CommandError, Environment};
use ringdove_commands::op::{Op, ReplyBytes};
use ringdove_core::mutants::Mutant;
use ringdove_core::notifications::Notice;
use ringdove_core::resp::ReplyWriter;
use ringdove_store::{Keyspace, record};

/// A trial that takes longer than this starts again in a job.
const SHORT_TRIAL_US: u64 = 2_000;
/// The lowest value of [`trial_us_max`].
const TRIAL_US_MIN: u64 = 1_000_000;

/// No further command of a trial starts after this time, and a script is stopped. The operations that wait for the
/// transaction's locks need the rest of the timeout.
fn trial_us_max(cx: &Context<'_>) -> u64 {
    (cx.lane.view.config.op_timeout_us / 2).max(TRIAL_US_MIN)
}

fn too_slow(cx: &Context<'_>) -> CommandError {
    CommandError::Text(format!(
        "ERR An operation on keys of several slots may run for at most {} ms, so nothing was written. Do less work at a \
         time, give the keys a common hash tag, or raise --op-timeout",
        trial_us_max(cx) / 1_000
    ))
}

/// Why a partition has no trial of its commands.
enum NoTrial {
    /// The operation has not run, with this result.
    NotRun(Executed),
    /// A key has been locked for too long to wait for it.
    Stuck,
    /// A watched key has changed.
    Changed,
    /// The transaction fails.
    Refused(CommandError),
}

fn apply(keys: &mut Keyspace<'_>, mut records: &[u8]) {
    while let Ok(effect) = record::decode(&mut records) {
        keys.apply_stored(effect);
    }
}

impl Primary {
    /// Runs commands on trial, unless they have to wait. Also returns the error for writes if memory is full.
    fn try_commands(
        &mut self,
        cx: &mut Context<'_>,
        op: &Op<'_>,
        (request, locks): (&Request<'_>, &LockSet<'_>),
        borrowed: &[u8],
        reply_to: ReplyTo,
    ) -> Result<(Trial, Option<String>), NoTrial> {
        if let Some(held) = self.locks.as_ref().filter(|held| held.all.conflict_with(locks)) {
            cx.lane.stats.lock_waits += 1;
            return Err(if held.stuck.conflict_with(locks) {
                NoTrial::Stuck
            } else {
                NoTrial::NotRun(LOCKED)
            });
        }
        if cx.lane.view.lacks_catalog(request.version) {
            if let ReplyTo::Node(node, _) = reply_to {
                cx.lane.outbox.pull_table(node);
            }
            return Err(NoTrial::NotRun(Executed::NotNow(WaitReason::Catalog)));
        }
        if RecordWork::new(None, &cx.lane.memory.arena, cx.lane.short_steps_max()).is_long(borrowed) {
            return Err(NoTrial::NotRun(Executed::Long));
        }
        let fits = |&(map, _): &(_, &[u8])| {
            !cx.lane.view.is_tight || self.fits_other_limits(cx.lane, &Op { map, ..*op })
        };
        let limited: Op<'_> =
            Op { map: locks.keys.iter().find(|key| !fits(key)).map_or(op.map, |key| key.0), ..*op };
        let has_capacity: bool = self.has_capacity(cx.lane, &limited);
        if !has_capacity && !cx.lane.has_freed_memory {
            return Err(NoTrial::NotRun(Executed::Full));
        }
        let out_of_memory: Option<String> = (!has_capacity).then(|| self.capacity_error(cx.lane, &limited));
        let limits = TrialLimits {
            out_of_memory: out_of_memory.clone(),
            is_monitored: cx.lane.view.reported.commands,
        };
        match self.run_trial(cx, op, request, borrowed, limits) {
            Ok(mut trial) => {
                self.operations += 1;
                cx.lane.stats.operations += 1;
                trial
                    .monitored
                    .drain(..)
                    .for_each(|line| cx.lane.outbox.report_activity(Activity::Command(line)));
                Ok((trial, out_of_memory))
            }
            Err(TrialError::Long) if !cx.lane.is_in_job => Err(NoTrial::NotRun(Executed::Long)),
            Err(TrialError::Long) => Err(NoTrial::Refused(too_slow(cx))),
            Err(TrialError::Changed) => Err(NoTrial::Changed),
            Err(TrialError::Refused(error)) => {
                if let CommandError::CrossSlotInScript(failed) = &error {
                    cx.lane.note_cross_slot((**failed).clone());
                }
                Err(NoTrial::Refused(error))
            }
        }
    }

    fn run_trial(
        &mut self,
        cx: &mut Context<'_>,
        op: &Op<'_>,
        request: &Request<'_>,
        borrowed: &[u8],
        limits: TrialLimits,
    ) -> Result<Trial, TrialError> {
        let (table, stopwatch) = (cx.lane.view.table.clone(), cx.lane.view.stopwatch.clone());
        let job_overrun_us = cx.lane.is_in_job.then_some(0);
        let mut interpreter =
            request.has_scripts().then(|| cx.lane.scripts.take_interpreter(&cx.lane.view, job_overrun_us));
        let (began_us, arena_bytes_max) = (stopwatch.now_us(), cx.lane.arena_bytes_max());
        let mut env = Environment {
            interpreter: interpreter.as_deref_mut(),
            table: &table,
            census: cx.lane.view.census(),
            mode: cx.lane.view.config.mode,
            stopwatch: &*stopwatch,
            pause_at_us: began_us + if cx.lane.is_in_job { trial_us_max(cx) } else { SHORT_TRIAL_US },
            steps_max: cx.lane.short_steps_max(),
        };
        let (logged, (result, (lookups, hits))) = self.with_keyspace(cx, |keys| {
            (keys.arena_bytes_max, keys.counts_uses) = (arena_bytes_max, !op.no_touch);
            (request.run_trial(&mut env, limits, (borrowed, op.proto), keys), keys.lookups_and_hits())
        });
        // A read in a map with an idle timeout logs the access.
        self.account_as_housekeeping(cx, logged);
        if let Some(interpreter) = interpreter {
            cx.lane.scripts.return_interpreter(interpreter, stopwatch.now_us().saturating_sub(began_us));
        }
        cx.lane.stats.hits += hits;
        cx.lane.stats.misses += lookups - hits;
        result
    }

    /// Runs a transaction whose keys are all in this partition. It needs no locks and no messages.
    pub(super) fn run_alone(
        &mut self,
        cx: &mut Context<'_>,
        op: &Op<'_>,
        (form, request): (Form, &Request<'_>),
        reply_to: ReplyTo,
        out: &mut Vec<u8>,
    ) -> Executed {
        let start: usize = out.len();
        let mut reply = ReplyWriter::new(out, op.proto);
        let mut trial = Trial::default();
        match self.try_commands(cx, op, (request, &request.lock_set(cx.id)), &[], reply_to) {
            Err(NoTrial::NotRun(executed)) => return executed,
            Err(NoTrial::Stuck) => return Executed::NotNow(WaitReason::StuckLock),
            Err(NoTrial::Changed) => reply.null_array(),
            Err(NoTrial::Refused(error)) => reply.error(&error.to_string()),
            Ok((ran, _)) if form == Form::One => trial = ran,
            Ok((ran, _)) => {
                reply.array(request.command_count());
                trial = ran;
            }
        }
        out.extend_from_slice(&trial.replies);
        let (logged, ()) = self.with_keyspace(cx, |keys| apply(keys, &trial.own.records));
        let executed: Executed = match trial.own.is_empty() {
            true => self.conclude(cx, op, reply_to, logged, out, start),
            false => self.conclude_write(cx, op, reply_to, logged, out, start),
        };
        publish(cx, trial.own.notices);
        executed
    }

    /// `PREPARE`: locks the keys, stores the changes and votes.
    pub(super) fn prepare(
        &mut self,
        cx: &mut Context<'_>,
        op: &Op<'_>,
        &Prepare { id, places, borrowed, words }: &Prepare<'_>,
        reply_to: ReplyTo,
        out: &mut Vec<u8>,
    ) -> Executed {
        if places != cx.lane.view.table.places {
            return self.conclude_step(cx, op, reply_to, 0, &Vote::Swapped.to_bytes(), out);
        }
        let request: Request<'_> = match Request::parse(words, &cx.lane.view.table) {
            Ok(request) => request,
            Err(error) => return refuse(op, &error, out),
        };
        let locks: LockSet<'_> = request.lock_set(cx.id);
        let (trial, out_of_memory) = match self.try_commands(cx, op, (&request, &locks), borrowed, reply_to) {
            Ok(tried) => tried,
            Err(NoTrial::NotRun(executed)) => return executed,
            Err(NoTrial::Stuck) => {
                out.extend_from_slice(&Vote::Stuck.to_bytes());
                return Executed::Done;
            }
            Err(NoTrial::Changed) => {
                return self.conclude_step(cx, op, reply_to, 0, &Vote::Changed.to_bytes(), out);
            }
            Err(NoTrial::Refused(error)) => {
                // The error may depend on what the commands have read, so it waits like the reply to a read.
                let start: usize = out.len();
                refuse(op, &error, out);
                return self.conclude(cx, op, reply_to, 0, out, start);
            }
        };
        let entry: Vec<u8> = entries::encode_prepared(&locks, &trial.own);
        let (logged, ()) = self.with_keyspace(cx, |keys| entries::put(keys, Kind::Prepared, id, &entry));
        self.locks.get_or_insert_default().insert(id, Held::new(&locks, cx.lane.view.now.mono_us));
        cx.lane.mark_for_tick(cx.id);
        let vote: Vec<u8> = Vote::yes(!trial.own.is_empty(), out_of_memory, &trial.foreign, &trial.replies);
        if cx.lane.view.config.mutation.is(Mutant::VoteUncommitted) {
            self.account(cx, logged);
            out.extend_from_slice(&vote);
            return Executed::Done;
        }
        self.conclude_step(cx, op, reply_to, logged, &vote, out)
    }

    /// `COMMIT` with the encoded changes to lent keys, or `ABORT` without them. Both release the locks. A repeated step
    /// finds no entry, and changes no key.
    pub(super) fn settle(
        &mut self,
        cx: &mut Context<'_>,
        op: &Op<'_>,
        (id, lent): (TransactionId, Option<&[u8]>),
        reply_to: ReplyTo,
        out: &mut Vec<u8>,
    ) -> Executed {
        let prepared = entries::get(cx, Kind::Prepared, id).and_then(entries::decode_prepared);
        let committed: Option<[&[u8]; 2]> = prepared.zip(lent).map(|((_, own), lent)| [own, lent]);
        let (mut records, mut notices): (Vec<u8>, Vec<Notice>) = Default::default();
        for (more_notices, more_records) in committed.into_iter().flatten().map(entries::decode_changes) {
            if RecordWork::new(Some(cx.replica), &cx.lane.memory.arena, cx.lane.short_steps_max())
                .is_long(more_records)
            {
                return Executed::Long;
            }
            records.extend_from_slice(more_records);
            notices.extend(more_notices);
        }
        let (logged, ()) = self.with_keyspace(cx, |keys| {
            apply(keys, &records);
            entries::delete(keys, Kind::Prepared, id);
        });
        let executed: Executed = self.conclude_step(cx, op, reply_to, logged, step::DONE, out);
        publish(cx, notices);
        if let Some(held) = self.locks.as_mut().and_then(|locks| locks.remove(id)) {
            self.locks.take_if(|locks| locks.held.is_empty());
            if let Some(blocked) = &mut self.blocked
                && !(lent.is_none() && cx.lane.view.config.mutation.is(Mutant::AbortWakesNoPop))
            {
                held.hashes().for_each(|key| blocked.note_written(key));
            }
            cx.lane.outbox.wake(cx.id);
        }
        executed
    }

    /// Takes the locks of a transaction that an earlier primary has prepared.
    pub(super) fn restore_locks(&mut self, cx: &mut Context<'_>, id: TransactionId, held: Held) {
        if !cx.lane.view.config.mutation.is(Mutant::ForgetLocks) {
            self.locks.get_or_insert_default().insert(id, held);
            cx.lane.mark_for_tick(cx.id);
        }
    }

    /// Asks the coordinators whether the transactions that have held locks for a while have aborted, and finds the
    /// locks that are stuck.
    pub(super) fn ask_for_outcomes(&mut self, cx: &mut Context<'_>) {
        let now_us: u64 = cx.lane.view.now.mono_us;
        let Some(Locks { held: all, stuck, .. }) = self.locks.as_deref_mut() else { return };
        for (&id, held) in all {
            if held.asking.is_none() && now_us >= held.ask_at_us {
                held.asking = Some(step::send_outcome(cx, id));
            }
            if !held.is_stuck && now_us >= held.since_us + cx.lane.view.config.op_timeout_us {
                held.is_stuck = true;
                stuck.add(held);
                cx.lane.outbox.wake(cx.id);
                tracing::warn!(
                    partition = %cx.id,
                    coordinator = %id.home,
                    "a transaction has kept keys locked for longer than --op-timeout; commands on those keys are refused \
                     until all partitions of the transaction are available, so check `ringdove status`"
                );
            }
        }
    }

    /// Handles the answer to `OUTCOME`.
    pub(super) fn outcome_answered(&mut self, cx: &mut Context<'_>, call: CallId, reply: &ReplyBytes) {
        let mut all = self.locks.iter_mut().flat_map(|locks| &mut locks.held);
        let Some((&id, held)) = all.find(|(_, held)| held.asking == Some(call)) else { return };
        (held.asking, held.ask_at_us) = (None, cx.lane.view.now.mono_us + AGAIN_US);
        if **reply == *step::ABORTED {
            tracing::debug!(partition = %cx.id, coordinator = %id.home, "the coordinator does not know a transaction; aborting it");
            step::send_abort(cx.lane, cx.id, id);
        }
    }
}

/// Queues notices until the records that have been logged so far are committed.
fn publish(cx: &mut Context<'_>, notices: Vec<Notice>) {
    if !notices.is_empty() {
        cx.lane.notifications.get_or_insert_default().add_notices(cx.id, cx.replica.last, notices);
    }
}
