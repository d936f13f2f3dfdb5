//! The coordinator from its decision on: it makes sure that the decision is acknowledged, tells every participant to
//! commit, and then forgets the transaction.
//!
//! Only a decision to commit is stored. A transaction that the coordinator does not know has aborted (*presumed abort*).

use super::entries::{self, Kind, Participants};
use super::step::{self, Sender, TransactionId};
use super::{AGAIN_US, Awaited};
use crate::context::{Release, ReleaseCondition};
use crate::partition::primary::replies::deliver;
use crate::partition::primary::{Context, Executed, Primary};
use crate::waiting::ReplyTo;
use ringdove_commands::op::{Op, ReplyBytes};
use ringdove_core::mutants::Mutant;

/// A transaction whose decision this partition stores.
pub(super) struct Decision {
    /// The participants that have not committed yet.
    participants: Participants,
    /// Whether this primary has written the decision, and that write was acknowledged.
    is_confirmed: bool,
    /// The number of steps that await their answers.
    unanswered: usize,
    /// No step is sent again before this time.
    again_us: u64,
}

impl Primary {
    /// Stores the decision to commit. The client's reply, which is in `out`, is released when that is acknowledged.
    pub(super) fn decide(
        &mut self,
        cx: &mut Context<'_>,
        op: &Op<'_>,
        (id, participants): (TransactionId, Participants),
        reply_to: ReplyTo,
        out: &mut Vec<u8>,
    ) -> Executed {
        let entry: Vec<u8> = entries::encode_decided(&participants);
        let (logged, ()) = self.with_keyspace(cx, |keys| entries::put(keys, Kind::Decided, id, &entry));
        let executed: Executed = self.conclude_write(cx, op, reply_to, logged, out, 0);
        self.restore_decision(cx, id, participants);
        self.await_confirmation(cx, id);
        executed
    }

    /// Takes over a stored decision, which may never have been acknowledged.
    pub(super) fn restore_decision(
        &mut self,
        cx: &mut Context<'_>,
        id: TransactionId,
        participants: Participants,
    ) {
        self.coordinator()
            .decisions
            .insert(id, Decision { participants, is_confirmed: false, unanswered: 0, again_us: 0 });
        cx.lane.mark_for_tick(cx.id);
    }

    /// Arranges for an answer when the records that have been logged so far are acknowledged.
    fn await_confirmation(&mut self, cx: &mut Context<'_>, id: TransactionId) {
        let (call, mut out) = (cx.new_step_id(), step::DONE.to_vec());
        self.coordinator().calls.insert(call, (id, Awaited::Confirmation));
        self.coordinator().decisions.entry(id).and_modify(|decision| decision.unanswered = 1);
        let release = Release { sequence: cx.replica.last, condition: ReleaseCondition::Commit };
        if cx.lane.view.config.mutation.is(Mutant::CommitUnconfirmed)
            || self.answer(cx, call.reply_to(), release, None, &mut out, 0) == Executed::Done
        {
            deliver(cx.lane, call.reply_to(), out.into());
        }
    }

    /// Handles the confirmation of a decision, or a participant's answer to `COMMIT`.
    pub(super) fn decision_step_answered(
        &mut self,
        cx: &mut Context<'_>,
        id: TransactionId,
        awaited: Awaited,
        reply: &ReplyBytes,
    ) {
        let Some(decision) = self.coordinator().decisions.get_mut(&id) else { return };
        decision.unanswered -= 1;
        match awaited {
            _ if **reply != *step::DONE => decision.again_us = cx.lane.view.now.mono_us + AGAIN_US,
            Awaited::Commit(_) if cx.lane.view.config.mutation.is(Mutant::ForgetDecisionEarly) => {
                decision.participants.clear()
            }
            Awaited::Commit(partition) => drop(decision.participants.remove(&partition)),
            _ => {
                decision.is_confirmed = true;
                self.send_commits(cx, id);
            }
        }
    }

    fn send_commits(&mut self, cx: &mut Context<'_>, id: TransactionId) {
        let super::Coordinator { decisions, calls, .. } = self.coordinator();
        let Some(decision) = decisions.get_mut(&id) else { return };
        for (&to, changes) in &decision.participants {
            calls.insert(Sender { id, is_read: false, to }.commit(cx, changes), (id, Awaited::Commit(to)));
        }
        decision.unanswered = decision.participants.len();
    }

    /// Repeats the steps that have failed, and deletes the decisions that all participants have applied.
    pub(super) fn tick_decisions(&mut self, cx: &mut Context<'_>) {
        let (Some(coordinator), now_us) = (&self.coordinator, cx.lane.view.now.mono_us) else { return };
        let due = coordinator.decisions.iter().filter(|(_, it)| it.unanswered == 0 && now_us >= it.again_us);
        let due: Vec<(TransactionId, bool, bool)> =
            due.map(|(&id, it)| (id, it.is_confirmed, it.participants.is_empty())).collect();
        for (id, is_confirmed, is_applied) in due {
            if is_confirmed && !is_applied {
                self.send_commits(cx, id);
            } else if !self.may_write(cx) {
                continue;
            } else if is_confirmed {
                self.coordinator().decisions.remove(&id);
                let (logged, ()) = self.with_keyspace(cx, |keys| entries::delete(keys, Kind::Decided, id));
                self.account(cx, logged);
            } else {
                let entry: Vec<u8> = entries::encode_decided(&self.coordinator().decisions[&id].participants);
                let (logged, ()) =
                    self.with_keyspace(cx, |keys| entries::put(keys, Kind::Decided, id, &entry));
                self.account(cx, logged);
                self.await_confirmation(cx, id);
            }
        }
    }

    /// `OUTCOME`: tells a participant whether a transaction has aborted.
    ///
    /// That answer is a promise about the future, so it is given as a write. A deposed primary cannot get the write
    /// acknowledged, and the write deletes a decision that only a former primary has. No write is needed if
    /// no other primary can have a decision: the transaction only reads, or this primary has begun it.
    pub(super) fn report_outcome(
        &mut self,
        cx: &mut Context<'_>,
        op: &Op<'_>,
        id: TransactionId,
        reply_to: ReplyTo,
        out: &mut Vec<u8>,
    ) -> Executed {
        let mutation = cx.lane.view.config.mutation;
        let is_known: bool = self.coordinator.as_ref().is_some_and(|coordinator| {
            coordinator.decisions.contains_key(&id)
                || (coordinator.attempts.contains_key(&id) && !mutation.is(Mutant::AbortUndecided))
        });
        if is_known || !op.spec.is_write() || self.has_begun(cx, id) || mutation.is(Mutant::AbortWithoutWrite)
        {
            out.extend_from_slice(if is_known { step::PENDING } else { step::ABORTED });
            return Executed::Done;
        }
        if let Some(reason) = self.obstacle_to(cx, op) {
            return Executed::NotNow(reason);
        }
        let (logged, ()) = self.with_keyspace(cx, |keys| entries::delete(keys, Kind::Decided, id));
        self.conclude_step(cx, op, reply_to, logged, step::ABORTED, out)
    }
}
