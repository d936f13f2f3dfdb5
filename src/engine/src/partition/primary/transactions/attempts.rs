//! The coordinator until its decision: it collects the votes of the participants, in one or more *attempts*.
//!
//! The first attempt asks all participants at once. Only the highest of them may wait for locks, and the others fail
//! instead. After such a conflict, the next attempt asks one participant after the other in ascending order, and each may
//! wait. An attempt that fails for any other reason releases its locks, and the next one begins once the partition that
//! failed has answered a probe. An unavailable partition therefore does not keep keys of other partitions locked.

use super::entries::Participants;
use super::step::{self, TransactionId, Vote};
use super::{Awaited, refuse};
use crate::context::{LaneState, Refusal};
use crate::partition::primary::blocked::deliver;
use crate::partition::primary::{Context, Executed, Primary};
use crate::waiting::{Parked, ReplyTo, WaitReason};
use ringdove_commands::command::CommandError;
use ringdove_commands::command::distributed::{Form, Layout, Plan, Request, too_large};
use ringdove_commands::op::{Op, OwnedOp, ReplyBytes};
use ringdove_core::database::DatabaseMaps;
use ringdove_core::dedup::RequestTag;
use ringdove_core::ids::{MapId, PartitionId};
use ringdove_core::limits::OPERATION_BYTES_MAX;
use ringdove_core::mutants::Mutant;
use ringdove_core::outcome::{OpOutcome, Unavailable};
use ringdove_core::resp::{Proto, ReplyWriter};

/// How long a participant waits for locks while the transaction holds locks in other partitions.
const PATIENCE_US: u64 = 1_000_000;

/// An undecided transaction.
pub(super) struct Attempt {
    /// The client's operation, which starts again at the next primary if this term ends.
    client: Parked,
    exactly_once: Option<RequestTag>,
    form: Form,
    proto: Proto,
    places: DatabaseMaps,
    plan: Plan,
    /// Whether the participants are asked one after the other.
    is_sequential: bool,
    /// The number of participants that have been asked, which are the lowest ones.
    asked: usize,
    /// The yes of each participant that has voted.
    votes: Vec<Option<Ballot>>,
    unanswered: usize,
    vote_bytes: usize,
    /// The values that the participants have lent so far, as records.
    borrowed: Vec<u8>,
}

/// A participant's yes.
struct Ballot {
    has_changes: bool,
    out_of_memory: Option<String>,
    /// For each partition whose lent keys change: whether that needs memory, and the encoded changes.
    foreign: Vec<(PartitionId, bool, Vec<u8>)>,
    /// The replies of the client's commands.
    replies: Vec<u8>,
}

impl Attempt {
    /// Releases the locks of the attempt, and forgets its votes.
    fn abort(&mut self, lane: &mut LaneState, id: TransactionId, spared: Option<usize>) {
        for (index, fragment) in self.plan.fragments[..self.asked].iter().enumerate() {
            if Some(index) != spared {
                step::send_abort(lane, fragment.partition, id);
            }
        }
        self.votes.fill_with(|| None);
        (self.asked, self.unanswered, self.vote_bytes, self.borrowed) = (0, 0, 0, Vec::new());
    }

    /// The number of participants that have been asked after the next round.
    fn next_round_end(&self) -> usize {
        let count: usize = self.plan.fragments.len();
        let awaits_values: bool =
            self.asked + 1 < count && self.plan.fragments.iter().any(|fragment| fragment.lent > 0);
        if self.is_sequential { self.asked + 1 } else { count - usize::from(awaits_values) }
    }

    /// Stores a yes. `rest` holds the bytes that follow the vote.
    fn note_yes(&mut self, index: usize, vote: Vote, mut rest: &[u8]) -> Result<(), CommandError> {
        let Vote::Yes { has_changes, out_of_memory, foreign } = vote else {
            return Err(CommandError::UnexpectedReply);
        };
        self.vote_bytes += rest.len();
        if self.vote_bytes > OPERATION_BYTES_MAX {
            return Err(too_large());
        }
        let foreign =
            foreign.into_iter().map(|(to, adds, len)| Some((to, adds, rest.split_off(..len)?.to_vec())));
        let foreign = foreign.collect::<Option<Vec<_>>>().ok_or(CommandError::UnexpectedReply)?;
        Layout::take_lent(&mut rest, self.plan.fragments[index].lent, &mut self.borrowed)?;
        self.votes[index] = Some(Ballot { has_changes, out_of_memory, foreign, replies: rest.to_vec() });
        self.unanswered -= 1;
        Ok(())
    }

    /// Evaluates the votes once all are yes. Returns the client's reply, and the participants unless nothing changes.
    fn tally(&mut self) -> Result<(Vec<u8>, Option<Participants>), CommandError> {
        let partitions: Vec<PartitionId> =
            self.plan.fragments.iter().map(|fragment| fragment.partition).collect();
        let mut participants: Participants =
            partitions.iter().map(|&partition| (partition, Vec::new())).collect();
        let foreign: Vec<_> =
            self.votes.iter_mut().flatten().flat_map(|ballot| ballot.foreign.drain(..)).collect();
        let has_changes: bool =
            !foreign.is_empty() || self.votes.iter().flatten().any(|ballot| ballot.has_changes);
        for (to, adds_data, changes) in foreign {
            let index: usize = partitions.binary_search(&to).map_err(|_| CommandError::UnexpectedReply)?;
            if let Some(error) =
                self.votes[index].as_mut().and_then(|it| it.out_of_memory.take_if(|_| adds_data))
            {
                return Err(CommandError::Text(error));
            }
            participants.insert(to, changes);
        }
        let mut replies: Vec<&[u8]> = self.votes.iter().flatten().map(|ballot| &ballot.replies[..]).collect();
        Ok((
            self.plan.layout.combine(self.form, self.proto, &mut replies)?,
            has_changes.then_some(participants),
        ))
    }

    /// An operation that stands for the client's when the reply is released or remembered.
    fn as_op(&self, partition: PartitionId) -> Op<'static> {
        Op { exactly_once: self.exactly_once, ..Op::new(step::SPEC, partition, MapId(0), self.proto, &[]) }
    }

    fn time_left_us(&self, lane: &LaneState) -> u64 {
        self.client.deadline_us.saturating_sub(lane.view.now.mono_us)
    }
}

impl Primary {
    /// `RUN`: begins to coordinate a client's transaction.
    pub(super) fn run_transaction(
        &mut self,
        cx: &mut Context<'_>,
        op: &Op<'_>,
        (form, words): (Form, &[&[u8]]),
        (reply_to, deadline_us): (ReplyTo, u64),
        out: &mut Vec<u8>,
    ) -> Executed {
        if let Some(executed) = self.answer_retry(cx, op, reply_to, out) {
            return executed;
        }
        let table = cx.lane.view.table.clone();
        let request: Request<'_> = match Request::parse(words, &table) {
            Ok(request) if form == Form::One && request.command_count() != 1 => {
                return refuse(op, &CommandError::Syntax, out);
            }
            Ok(request) => request,
            Err(error) => return refuse(op, &error, out),
        };
        if request.only_partition(cx.id) == Some(cx.id) {
            return self.run_alone(cx, op, (form, &request), reply_to, out);
        }
        let client =
            Parked { reply_to, op: OwnedOp::new(op, &table.places), deadline_us, reason: WaitReason::Lock };
        if let Some(running) = self.attempt_of(op.exactly_once) {
            // The client has given up on its earlier request, whose attempt now answers the retry.
            let earlier: Parked = std::mem::replace(&mut running.client, client);
            cx.lane.refuse(earlier.reply_to, cx.id, Refusal::InDoubt);
            return Executed::Waiting(0);
        }
        let plan: Plan = match Plan::of(&request, &table.places) {
            Ok(plan) => plan,
            Err(error) => return refuse(op, &error, out),
        };
        let attempt = Attempt {
            client,
            exactly_once: op.exactly_once,
            form,
            proto: op.proto,
            places: table.places,
            votes: plan.fragments.iter().map(|_| None).collect(),
            plan,
            is_sequential: false,
            asked: 0,
            unanswered: 0,
            vote_bytes: 0,
            borrowed: Vec::new(),
        };
        cx.lane.mark_for_tick(cx.id);
        let id = TransactionId::new(cx);
        self.ask_participants(cx, id, attempt);
        Executed::Waiting(0)
    }

    /// The undecided attempt of an exactly-once request.
    fn attempt_of(&mut self, tag: Option<RequestTag>) -> Option<&mut Attempt> {
        let number = |tag: RequestTag| (tag.client, tag.request);
        let wanted = tag.map(number)?;
        self.coordinator
            .as_mut()?
            .attempts
            .values_mut()
            .find(|attempt| attempt.exactly_once.map(number) == Some(wanted))
    }

    /// Sends the next round of `PREPARE`, and keeps the attempt until the votes arrive.
    fn ask_participants(&mut self, cx: &mut Context<'_>, id: TransactionId, mut attempt: Attempt) {
        let (end, count) = (attempt.next_round_end(), attempt.plan.fragments.len());
        for index in attempt.asked..end {
            let fragment = &attempt.plan.fragments[index];
            let may_wait: bool = index + 1 == end || cx.lane.view.config.mutation.is(Mutant::LockInAnyOrder);
            let patience_us: u64 = match may_wait {
                // The transaction holds no locks yet.
                true if index == 0 => attempt.time_left_us(cx.lane),
                true => attempt.time_left_us(cx.lane).min(PATIENCE_US),
                false => 0,
            };
            let borrowed: &[u8] = if index + 1 == count { &attempt.borrowed } else { &[] };
            let to = (fragment.partition, &fragment.request);
            let call =
                step::send_prepare(cx, to, (id, attempt.places), (borrowed, attempt.proto), patience_us);
            self.coordinator().calls.insert(call, (id, Awaited::Vote(fragment.partition, index)));
        }
        (attempt.unanswered, attempt.asked) = (end - attempt.asked, end);
        self.coordinator().attempts.insert(id, attempt);
    }

    /// Handles the answer of the participant with this index to `PREPARE`.
    pub(super) fn count_vote(
        &mut self,
        cx: &mut Context<'_>,
        id: TransactionId,
        (from, index): (PartitionId, usize),
        reply: &ReplyBytes,
        is_sealed: bool,
    ) {
        let Some(mut attempt) = self.coordinator().attempts.remove(&id) else {
            // The attempt has aborted. Its ABORT may have overtaken this PREPARE while the PREPARE was parked.
            if matches!(Vote::parse(reply), Some((Vote::Yes { .. }, _))) {
                step::send_abort(cx.lane, from, id);
            }
            return;
        };
        if reply.outcome() != OpOutcome::Answered {
            return self.retry(cx, (id, attempt), index, reply);
        }
        let (mut out, mut participants) = (Vec::new(), None);
        let counted: Result<(), CommandError> = match Vote::parse(reply) {
            None => {
                out.extend_from_slice(reply);
                Ok(())
            }
            Some((Vote::Changed, _)) => {
                ReplyWriter::new(&mut out, attempt.proto).null_array();
                Ok(())
            }
            Some((Vote::Stuck, _)) => return give_up(cx, id, attempt),
            Some((Vote::Swapped, _)) => return hand_over(cx.lane, id, attempt),
            Some((yes, rest)) => match attempt.note_yes(index, yes, rest) {
                Ok(()) if attempt.unanswered > 0 => {
                    return drop(self.coordinator().attempts.insert(id, attempt));
                }
                Ok(()) if attempt.asked < attempt.votes.len() => {
                    return self.ask_participants(cx, id, attempt);
                }
                Ok(()) => attempt.tally().map(|tally| (out, participants) = tally),
                Err(error) => Err(error),
            },
        };
        if let Err(error) = counted {
            ReplyWriter::new(&mut out, attempt.proto).error(&error.to_string());
        }
        if is_sealed || !self.may_write(cx) {
            return hand_over(cx.lane, id, attempt);
        }
        let (op, reply_to) = (attempt.as_op(cx.id), attempt.client.reply_to);
        let is_complete: bool = attempt.votes.iter().all(Option::is_some) && !out.starts_with(b"-");
        cx.lane.stats.transactions += u64::from(is_complete || participants.is_some());
        cx.lane.stats.transactions_aborted += u64::from(!is_complete && participants.is_none());
        let executed: Executed = match participants {
            Some(participants) => self.decide(cx, &op, (id, participants), reply_to, &mut out),
            // Nothing changes. The reply waits for this primary's leases, which prove that no successor has released the
            // locks earlier.
            None => {
                attempt.abort(cx.lane, id, None);
                self.conclude(cx, &op, reply_to, 0, &mut out, 0)
            }
        };
        if executed == Executed::Done {
            deliver(cx.lane, reply_to, out.into());
        }
    }

    /// Aborts an attempt because the participant with this index has not voted, and prepares the next attempt.
    fn retry(
        &mut self,
        cx: &mut Context<'_>,
        (id, mut attempt): (TransactionId, Attempt),
        index: usize,
        reply: &ReplyBytes,
    ) {
        let outcome: OpOutcome = reply.outcome();
        cx.lane.stats.transaction_conflicts += 1;
        let has_not_run: bool = matches!(outcome, OpOutcome::NotRun(_));
        attempt.abort(cx.lane, id, has_not_run.then_some(index));
        let was_parallel: bool = !std::mem::replace(&mut attempt.is_sequential, true);
        let id = TransactionId::new(cx);
        if was_parallel && outcome == OpOutcome::NotRun(Unavailable::TryAgain) {
            return self.ask_participants(cx, id, attempt);
        }
        if let OpOutcome::NotRun(kind) = outcome {
            attempt.client.reason = WaitReason::decode(kind, reply);
        }
        let call =
            step::send_probe(cx, attempt.plan.fragments[index].partition, attempt.time_left_us(cx.lane));
        self.coordinator().calls.insert(call, (id, Awaited::Probe));
        self.coordinator().attempts.insert(id, attempt);
    }

    /// Begins the next attempt, unless the partition that made the last one fail is still unavailable.
    pub(super) fn probe_answered(&mut self, cx: &mut Context<'_>, id: TransactionId, reply: &ReplyBytes) {
        let Some(mut attempt) = self.coordinator().attempts.remove(&id) else { return };
        if let OpOutcome::NotRun(kind) = reply.outcome() {
            attempt.client.reason = WaitReason::decode(kind, reply);
        }
        match matches!(reply.outcome(), OpOutcome::NotRun(_)) || attempt.time_left_us(cx.lane) == 0 {
            true => give_up(cx, id, attempt),
            false => self.ask_participants(cx, id, attempt),
        }
    }

    /// Aborts the transactions whose clients have waited too long.
    pub(super) fn expire_attempts(&mut self, cx: &mut Context<'_>) {
        let (Some(coordinator), now_us) = (&mut self.coordinator, cx.lane.view.now.mono_us) else { return };
        for (id, attempt) in
            coordinator.attempts.extract_if(.., |_, attempt| now_us >= attempt.client.deadline_us)
        {
            give_up(cx, id, attempt);
        }
    }

    /// Ends this primary's work as a coordinator. The undecided transactions start again at the next primary, which also
    /// finds the decisions in its replica.
    pub(in crate::partition) fn hand_over_attempts(&mut self, lane: &mut LaneState) {
        for (id, attempt) in self.coordinator.take().into_iter().flat_map(|coordinator| coordinator.attempts)
        {
            hand_over(lane, id, attempt);
        }
    }
}

/// Aborts an attempt, and routes the client's operation again.
fn hand_over(lane: &mut LaneState, id: TransactionId, mut attempt: Attempt) {
    attempt.abort(lane, id, None);
    lane.outbox.to_retry(attempt.client);
}

/// Aborts an attempt, and tells the client that its transaction has not run.
fn give_up(cx: &mut Context<'_>, id: TransactionId, mut attempt: Attempt) {
    attempt.abort(cx.lane, id, None);
    cx.lane.stats.transactions_aborted += 1;
    let Parked { reply_to, op, reason, .. } = attempt.client;
    cx.lane.refuse(reply_to, cx.id, Refusal::of(op.encoded().may_have_run(), reason));
}
