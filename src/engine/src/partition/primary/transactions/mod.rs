//! Distributed transactions: two-phase commit between replicated partitions.
//!
//! The primary that receives a transaction is its *coordinator*. Each partition with keys of the transaction is a
//! *participant*, including the coordinator's own partition. The coordinator sends them [steps](step::Step), which are
//! forwarded, parked and answered like the operations of a client.
//!
//! 1. `PREPARE`: a participant runs its commands on trial, stores their effects, locks its keys and votes.
//! 2. The coordinator stores its decision, and answers the client.
//! 3. `COMMIT`: a participant applies the stored effects and releases its locks.
//!
//! **Invariant:** a node only acts on another partition's step once that step is an *acknowledged write* there. This
//! holds for a vote, the decision, the answer to `COMMIT`, and the answer that a transaction has aborted. No failover
//! loses an acknowledged write, so the protocol needs no clocks and no rules about epochs. Everything else, such as an
//! undecided transaction, exists only in the memory of a primary and ends with its term. A coordinator therefore only
//! counts votes that it has requested in its current term.
//!
//! A transaction that only reads stores nothing. Its participants keep its locks in memory, and `RELEASE` takes the place of
//! `COMMIT`: the client is answered once every participant has confirmed, under its leases, that it has kept the locks.
//!
//! **Invariant:** a transaction only waits for locks in a partition if it holds none in a higher partition. Operations
//! wait in the order of their arrival, so transactions neither deadlock nor starve other operations.
//!
//! - `step.rs`: the steps and their answers.
//! - `entries.rs`: the state that a partition stores in [`MapId::TRANSACTIONS`].
//! - `locks.rs`: the locks of the prepared transactions.
//! - `participant.rs`: `PREPARE`, `COMMIT` and `ABORT`, and asking for the outcome.
//! - `trials.rs`: running a participant's commands without changing anything.
//! - `rounds.rs`: the order in which one attempt asks the participants, and the evaluation of their votes.
//! - `attempts.rs`: the coordinator until it decides.
//! - `decisions.rs`: the coordinator from its decision on.

mod attempts;
mod decisions;
mod entries;
mod locks;
mod participant;
mod rounds;
mod step;
mod trials;

pub(super) use entries::{APPLIED_KEY, PROGRESS_KEY, RESUME_KEY, SINGLE_KEYS};
pub use entries::{PendingTransactions, is_transaction_entry};
pub use locks::LockFigures;
pub(super) use locks::Locks;
pub use step::TransactionId;
pub(super) use step::vote_to_start_again;
pub(crate) use step::{NEVER_RUNS, settling_step};

use super::obstacles::read_would_write;
use super::{Context, Executed, Primary};
use crate::context::{LaneState, Release, ReleaseCondition};
use crate::partition::Partition;
use crate::waiting::{ReplyTo, StepId, WaitReason};
use attempts::Attempt;
use decisions::Decision;
use ringdove_commands::command::distributed::LockSet;
use ringdove_commands::command::{CommandError, Flags};
use ringdove_commands::op::{Op, ReplyBytes};
use ringdove_core::ids::{Level, MapId, PartitionId};
use ringdove_core::key::KeyRef;
use ringdove_core::mutants::Mutant;
use ringdove_core::resp::{Proto, ReplyWriter};
use std::collections::BTreeMap;
use step::{Sender, Step};

/// How long a participant waits for locks while the transaction holds locks in other partitions.
const PATIENCE_US: u64 = 1_000_000;

/// The pause before a failed step is sent again, and before a participant asks for the outcome of a transaction.
const AGAIN_US: u64 = 100_000;

/// The transactions that a primary coordinates.
#[derive(Default)]
pub(super) struct Coordinator {
    attempts: BTreeMap<TransactionId, Attempt>,
    decisions: BTreeMap<TransactionId, Decision>,
    /// The transaction of each step that awaits its answer.
    calls: BTreeMap<StepId, (TransactionId, Awaited)>,
}

/// What the answer to a step means to the coordinator.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Awaited {
    /// The vote of this participant, whose fragment has this index. The flag is true if the transaction only reads.
    Vote(PartitionId, usize, bool),
    /// A participant has kept the locks of a transaction that only reads. Its fragment has this index.
    Release(usize),
    /// The partition that made an attempt fail can run operations again.
    Probe,
    /// The decision is acknowledged.
    Confirmation,
    /// This participant has committed.
    Commit(PartitionId),
}

/// Appends the error for a transaction that has changed nothing.
fn refuse(op: &Op<'_>, error: &CommandError, out: &mut Vec<u8>) -> Executed {
    out.extend(error_reply(op.proto, error));
    Executed::Done
}

fn error_reply(proto: Proto, error: &CommandError) -> Vec<u8> {
    let mut reply: Vec<u8> = Vec::new();
    ReplyWriter::new(&mut reply, proto).error(&error.to_string());
    reply
}

impl Partition {
    /// Handles the answer to a step that this partition has sent. An earlier primary's steps are ignored.
    pub fn step_answered(&mut self, lane: &mut LaneState, call: StepId, reply: &ReplyBytes) {
        let Some((primary, mut cx)) = self.as_primary(lane) else { return };
        if primary.cut_step_answered(&mut cx, call, reply) {
            return;
        }
        match primary.coordinator.as_mut().and_then(|coordinator| coordinator.calls.remove(&call)) {
            Some((id, Awaited::Vote(to, index, is_read))) => {
                primary.count_vote(&mut cx, Sender { id, is_read, to }, index, reply)
            }
            Some((id, Awaited::Release(index))) => primary.release_answered(&mut cx, id, index, reply),
            Some((id, Awaited::Probe)) => primary.probe_answered(&mut cx, id, reply),
            Some((id, awaited)) => primary.decision_step_answered(&mut cx, id, awaited, reply),
            None => primary.outcome_answered(&mut cx, call, reply),
        }
    }

    /// Runs the timers of the transactions that this partition coordinates or has prepared.
    pub(super) fn tick_transactions(&mut self, lane: &mut LaneState) {
        let Some((primary, mut cx)) = self.as_primary(lane) else { return };
        primary.ask_for_outcomes(&mut cx);
        primary.tick_attempts(&mut cx);
        if !cx.is_sealed {
            primary.tick_decisions(&mut cx);
        }
        primary
            .coordinator
            .take_if(|it| it.attempts.is_empty() && it.decisions.is_empty() && it.calls.is_empty());
    }

    /// Begins a term: rebuilds the locks and the decisions from the replica. Undecided transactions start again.
    pub(super) fn restore_transactions(&mut self, lane: &mut LaneState) {
        let Some((primary, mut cx)) = self.as_primary(lane) else { return };
        primary.hand_over_attempts(cx.lane);
        (primary.locks, primary.begun) = (None, 0..0);
        for (id, entry) in entries::read_all(&mut cx) {
            match entry {
                entries::Entry::Prepared(locks) => primary.restore_locks(&mut cx, id, locks),
                entries::Entry::Decided(changes) => primary.restore_decision(&mut cx, id, changes),
            }
        }
    }
}

impl Primary {
    /// Executes a step of a distributed transaction.
    #[inline(never)]
    pub(super) fn execute_step(
        &mut self,
        cx: &mut Context<'_>,
        op: &Op<'_>,
        (reply_to, deadline_us): (ReplyTo, u64),
        out: &mut Vec<u8>,
    ) -> Executed {
        let step: Option<Step<'_>> = Step::parse(op.args);
        let obstacle: Option<WaitReason> = if cx.is_sealed {
            Some(WaitReason::Failover)
        } else if self.has_paused_script() {
            Some(WaitReason::Script)
        } else if cx.lane.view.table.level < Level::TRANSACTIONS {
            Some(WaitReason::Level)
        } else {
            match step {
                // Releasing locks is safe once the outcome is known, so it needs no more replicas than reads do.
                Some(Step::Commit { .. } | Step::Abort { .. }) => {
                    self.obstacle_to_housekeeping(cx).filter(|_| op.spec.is_write())
                }
                // Only some answers are writes.
                Some(Step::Outcome { .. }) => None,
                _ => self.obstacle_to(cx, op),
            }
        };
        if let Some(reason) = obstacle {
            return Executed::NotNow(reason);
        }
        if op.spec.may_be_long(op.args) && cx.steps_of(op, false) > cx.lane.short_steps_max() {
            return Executed::Long;
        }
        let executed: Executed = match step {
            None => refuse(op, &CommandError::Syntax, out),
            Some(Step::Run { form, words }) => {
                self.run_transaction(cx, op, (form, words), (reply_to, deadline_us), out)
            }
            Some(Step::Prepare(prepare)) => self.prepare(cx, op, &prepare, reply_to, out),
            Some(Step::Release { id, token }) => {
                self.release_read_locks(cx, op, (id, Some(token)), reply_to, out)
            }
            Some(Step::Abort { id } | Step::Commit { id, .. }) if !op.spec.is_write() => {
                self.release_read_locks(cx, op, (id, None), reply_to, out)
            }
            Some(Step::Commit { id, changes }) => {
                self.commit_or_abort(cx, op, (id, Some(changes)), reply_to, out)
            }
            Some(Step::Abort { id }) => self.commit_or_abort(cx, op, (id, None), reply_to, out),
            Some(Step::Outcome { id }) => self.report_outcome(cx, op, id, reply_to, out),
            Some(Step::Probe) => self.conclude_read(cx, (op, reply_to), &LockSet::default(), step::DONE, out),
            Some(Step::Settle) => self.answer_retry(cx, op, reply_to, out).unwrap_or_else(|| {
                let start: usize = out.len();
                out.extend_from_slice(NEVER_RUNS);
                self.conclude_write(cx, op, reply_to, 0, out, start)
            }),
        };
        if self.has_to_serve() {
            self.serve(cx);
        }
        executed
    }

    fn coordinator(&mut self) -> &mut Coordinator {
        self.coordinator.get_or_insert_default()
    }

    /// The reason why an operation has to wait for the locks of a distributed transaction, if it has to.
    pub(super) fn lock_in_the_way(&self, cx: &mut Context<'_>, op: &Op<'_>) -> Option<WaitReason> {
        let locks: &Locks = self
            .locks
            .as_deref()
            .filter(|_| op.spec.is_write() || !cx.lane.view.config.mutation.is(Mutant::ReadLockedKeys))?;
        // A script reads the keys that it does not name at a time of its own, and may delete them as expired.
        let is_read: bool = !op.spec.is_write()
            && !op.spec.flags.has(Flags::SCRIPT)
            && !self.has_paused_script()
            && !read_would_write(cx.lane, cx.replica, op);
        let reason: WaitReason = locks.hold_up(op, is_read)?;
        cx.lane.stats.lock_waits += 1;
        Some(self.blame_replicas(cx, reason))
    }

    /// A lock that is stuck in a partition without enough replicas is like any other write that cannot be acknowledged.
    fn blame_replicas(&self, cx: &Context<'_>, reason: WaitReason) -> WaitReason {
        if reason == WaitReason::StuckLock && self.is_short(cx.lane) {
            WaitReason::NoReplicas
        } else {
            reason
        }
    }

    /// Whether a write may run now, apart from locks.
    fn may_write(&self, cx: &Context<'_>) -> bool {
        let op = Op::new(step::SPEC, cx.id, MapId(0), Proto::Resp3, &[]);
        !self.has_paused_script() && self.obstacle_to(cx, &op).is_none()
    }

    /// Ends a step whose reply depends on these keys. The reply waits like that to a read.
    fn conclude_read(
        &mut self,
        cx: &mut Context<'_>,
        (op, reply_to): (&Op<'_>, ReplyTo),
        keys: &LockSet<'_>,
        reply: &[u8],
        out: &mut Vec<u8>,
    ) -> Executed {
        let hashes = (!keys.is_whole).then(|| keys.keys.iter().map(|&(map, key)| KeyRef::new(map, key).hash));
        let release =
            Release { sequence: self.pending_of(hashes, cx.replica), condition: ReleaseCondition::Leases };
        let start: usize = out.len();
        out.extend_from_slice(reply);
        self.answer(cx, reply_to, release, Some(op), out, start)
    }

    /// Ends a step that has logged `logged` records. If it has logged any, `reply` is only released once they are
    /// acknowledged. Otherwise `reply` waits like the reply to a read of all keys.
    fn conclude_step(
        &mut self,
        cx: &mut Context<'_>,
        op: &Op<'_>,
        reply_to: ReplyTo,
        logged: usize,
        reply: &[u8],
        out: &mut Vec<u8>,
    ) -> Executed {
        let start: usize = out.len();
        out.extend_from_slice(reply);
        self.conclude(cx, op, reply_to, logged, out, start)
    }
}
