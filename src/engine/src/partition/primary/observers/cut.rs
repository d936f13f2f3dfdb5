//! Takes a cut: a position in the log of each partition.
//!
//! The coordinator sends three rounds of steps to all partitions. The first round finds out whether all of them answer, and how
//! quickly. The second freezes each partition at the end of its log, so that it commits no later record. The third ends the
//! freezes, and asks whether they have lasted.
//!
//! **Invariant:** a cut is only returned if there was a moment at which all partitions were frozen. Every write that was
//! acknowledged before that moment is in the cut, and every write in the cut was sent before that moment. The cut is therefore
//! closed under cause and effect. The steps of a transaction are writes too.

use super::super::replies::deliver;
use super::super::transactions::SINGLE_KEYS;
use super::super::{Context, Executed, Primary};
use super::{Asked, Observers, standby, write_reply};
use crate::context::LaneState;
use crate::waiting::{Parked, ReplyTo, StepId, WaitReason};
use ringdove_commands::command;
use ringdove_commands::op::{Op, OwnedOp};
use ringdove_core::ids::{MapId, PartitionId, Sequence};
use ringdove_core::key::KeyRef;
use ringdove_core::mutants::Mutant;
use ringdove_core::observer::{self, Cut, CutMode, CutRequest, Definitions, Freeze, Mark, Request, Totals};
use ringdove_core::resp::Proto;
use ringdove_core::role::ClusterRole;
use std::collections::BTreeMap;

/// The most cuts that a primary coordinates at a time.
const ATTEMPTS_MAX: usize = 8;
/// A freeze may last this long, plus three times the duration of the first round.
const FREEZE_US_MIN: u64 = 20_000;
/// No freeze lasts longer. No partition is frozen if the first round takes longer.
const FREEZE_US_MAX: u64 = 1_000_000;

/// The freeze of a partition.
#[derive(Clone, Copy, Debug)]
struct Frozen {
    id: u64,
    /// The last record that may be committed.
    at: Sequence,
    until_us: u64,
}

/// Holds the freeze while commits wait for a cut.
#[derive(Default)]
pub(in crate::partition::primary) struct Freezer(Option<Box<Frozen>>);

impl Freezer {
    pub fn is_frozen(&self) -> bool {
        self.0.is_some()
    }

    /// Lets no record after `at` be committed. Fails during the freeze of another cut, because the two cuts would wait for
    /// each other.
    fn freeze(&mut self, cx: &mut Context<'_>, Freeze { id, us }: Freeze, at: Sequence) -> bool {
        let now_us: u64 = cx.lane.view.now.mono_us;
        let is_free: bool = self.0.as_ref().is_none_or(|other| other.id == id || now_us >= other.until_us);
        if is_free {
            self.0 = Some(Box::new(Frozen { id, at, until_us: now_us + us.min(FREEZE_US_MAX) }));
            cx.lane.mark_for_tick(cx.id);
        }
        is_free
    }

    /// Lowers `limit` to the last record that the freeze allows to be committed. Ends a freeze whose time is over.
    #[inline(always)]
    pub fn limit(&mut self, lane: &LaneState, limit: Sequence) -> Sequence {
        self.0.take_if(|frozen| lane.view.now.mono_us >= frozen.until_us);
        let frozen = self.0.as_ref().filter(|_| !lane.view.config.mutation.is(Mutant::CommitWhileFrozen));
        frozen.map_or(limit, |frozen| limit.min(frozen.at))
    }

    /// Ends a freeze, and returns whether it has lasted. A freeze that is still stored has limited every commit so far, even
    /// if its time is over.
    pub(super) fn thaw(&mut self, id: u64, at: Sequence) -> bool {
        self.0.take_if(|frozen| frozen.id == id).is_some_and(|frozen| frozen.at == at)
    }
}

enum Round {
    Look,
    Freeze,
    /// Holds the result, which is valid if all freezes have lasted.
    Thaw(Box<Cut>),
}

/// A cut that this primary coordinates.
pub(super) struct Attempt {
    id: u64,
    request: CutRequest,
    reply_to: ReplyTo,
    round: Round,
    /// When the first round or the freezes began.
    began_us: u64,
    /// The steps of the round that await their answers.
    calls: BTreeMap<StepId, PartitionId>,
    marks: BTreeMap<PartitionId, Mark>,
}

/// Sends a step, which passes the operations that wait for locks.
fn send(lane: &mut LaneState, call: StepId, to: PartitionId, request: &Request, deadline_us: u64) {
    let [name, partition, payload] = &request.to_args(to);
    let args: &[&[u8]] = &[name, partition, payload];
    let Ok(spec) = command::resolve(args) else { return };
    let op =
        OwnedOp::new(&Op::new(spec, to, MapId::TRANSACTIONS, Proto::Resp3, args), &lane.view.table.places);
    lane.outbox.send_step(Parked { reply_to: call.reply_to(), op, deadline_us, reason: WaitReason::Order });
}

impl Attempt {
    /// Begins a round, in which each partition receives the step that `step` returns for its last mark.
    fn send_round(
        &mut self,
        cx: &mut Context<'_>,
        deadline_us: u64,
        step: impl Fn(Option<&Mark>) -> Request,
    ) {
        for to in (0..cx.lane.view.table.settings.partitions).map(PartitionId) {
            let call: StepId = cx.new_step_id();
            self.calls.insert(call, to);
            send(cx.lane, call, to, &step(self.marks.get(&to)), deadline_us);
        }
    }

    /// Answers the observer. A failed attempt ends its freezes.
    fn end(self, lane: &mut LaneState, cut: Option<&Cut>) {
        if matches!(self.round, Round::Freeze) {
            let (thaw, deadline_us) =
                (Request::Thaw { id: self.id, at: Sequence::MAX }, lane.view.now.mono_us + FREEZE_US_MAX);
            self.marks.keys().for_each(|&to| send(lane, StepId::IGNORED, to, &thaw, deadline_us));
        }
        let mut out: Vec<u8> = Vec::new();
        write_reply(&cut, &mut out);
        deliver(lane, self.reply_to, out.into());
    }

    /// Combines the marks with this node's table; `None` if a partition has a table that this node lacks.
    fn cut(&self, lane: &LaneState) -> Option<Cut> {
        let (table, marks) = (&lane.view.table, || self.marks.values());
        let (incarnation, catalog) = (table.incarnation, &table.catalog);
        let is_consistent: bool = self.request.mode == CutMode::Freeze;
        if marks().any(|mark| {
            mark.position.incarnation != incarnation || (is_consistent && mark.table > table.version)
        }) {
            return None;
        }
        let definitions = || Definitions {
            libraries: catalog.libraries().map(|library| library.code[..].into()).collect(),
            users: catalog.users().cloned().collect(),
            encodings: catalog.encodings(),
        };
        let lacks_definitions =
            self.request.definitions_of.is_some_and(|known| known != (incarnation, catalog.version()));
        Some(Cut {
            incarnation,
            positions: marks().map(|mark| (mark.position.lossless_since, mark.position.sequence)).collect(),
            totals: marks().map(|mark| mark.totals).reduce(Totals::and)?,
            time_ms: lane.view.now.wall_ms,
            frozen_us: if is_consistent { lane.view.now.mono_us - self.began_us } else { 0 },
            role: ClusterRole::of(catalog),
            tokens: lane.view.token_incarnation,
            versions: (table.version, catalog.version()),
            schema: (self.request.schema_of != (incarnation, table.version)).then(|| table.schema()),
            definitions: lacks_definitions.then(definitions),
        })
    }

    /// Continues after a round in which all steps have succeeded. Returns the attempt unless it has ended.
    fn advance(mut self, cx: &mut Context<'_>, round_us: &mut u64) -> Option<Attempt> {
        let (id, now_us) = (self.id, cx.lane.view.now.mono_us);
        let cut: Option<Cut> = match &self.round {
            Round::Look if self.request.mode != CutMode::Freeze => self.cut(cx.lane),
            Round::Look if now_us - self.began_us > FREEZE_US_MAX => None,
            Round::Look => {
                // One long command in one partition must not freeze all the others for as long.
                *round_us = (now_us - self.began_us).min(FREEZE_US_MIN.max(4 * *round_us));
                let us: u64 = (FREEZE_US_MIN + 3 * *round_us).min(FREEZE_US_MAX);
                (self.round, self.began_us) = (Round::Freeze, now_us);
                self.send_round(cx, now_us + us, |_| Request::Mark {
                    keeps_log: true,
                    freeze: Some(Freeze { id, us }),
                });
                return Some(self);
            }
            Round::Freeze => match self.cut(cx.lane) {
                None => None,
                Some(cut) => {
                    self.round = Round::Thaw(Box::new(cut));
                    let at = |mark: Option<&Mark>| mark.map_or(Sequence::MAX, |mark| mark.position.sequence);
                    self.send_round(cx, now_us + FREEZE_US_MAX, |mark| Request::Thaw { id, at: at(mark) });
                    return Some(self);
                }
            },
            Round::Thaw(cut) => Some(Cut::clone(cut)),
        };
        self.end(cx.lane, cut.as_ref());
        None
    }
}

impl Observers {
    pub(super) fn begin_cut(
        &mut self,
        cx: &mut Context<'_>,
        asked: Asked<'_>,
        request: CutRequest,
    ) -> Executed {
        if self.cuts.len() >= ATTEMPTS_MAX {
            write_reply(&None::<Cut>, asked.out);
            return Executed::Done;
        }
        let (id, reply_to, began_us) = (cx.lane.random(), asked.reply_to, cx.lane.view.now.mono_us);
        let (calls, marks) = Default::default();
        let mut attempt = Attempt { id, request, reply_to, round: Round::Look, began_us, calls, marks };
        attempt.send_round(cx, asked.deadline_us, |_| Request::Mark {
            keeps_log: request.mode != CutMode::Look,
            freeze: None,
        });
        self.cuts.push(attempt);
        Executed::Waiting(0)
    }

    /// Handles the answer to a step. Returns false if the step belongs to no cut.
    pub fn step_answered(&mut self, cx: &mut Context<'_>, call: StepId, reply: &[u8]) -> bool {
        let Observers { cuts, round_us, .. } = self;
        let found = cuts
            .iter_mut()
            .enumerate()
            .find_map(|(index, attempt)| Some((index, attempt.calls.remove(&call)?)));
        let Some((index, from)) = found else { return false };
        let (mut attempt, payload) = (cuts.swap_remove(index), observer::payload(reply));
        let has_succeeded: bool = match attempt.round {
            Round::Thaw(_) => payload.and_then(observer::decode) == Some(true),
            _ => {
                let mark: Option<Mark> = payload.and_then(observer::decode).flatten();
                mark.map(|mark| attempt.marks.insert(from, mark)).is_some()
            }
        };
        match (has_succeeded, attempt.calls.is_empty()) {
            (false, _) => attempt.end(cx.lane, None),
            (true, false) => cuts.push(attempt),
            (true, true) => cuts.extend(attempt.advance(cx, round_us)),
        }
        true
    }

    /// Fails the cuts, because this primary's epoch is over.
    pub fn end_cuts(&mut self, lane: &mut LaneState) {
        self.tell_at_us = 0;
        std::mem::take(&mut self.cuts).into_iter().for_each(|attempt| attempt.end(lane, None));
    }
}

impl Primary {
    pub(super) fn mark(
        &mut self,
        cx: &mut Context<'_>,
        asked: Asked<'_>,
        keeps_log: bool,
        freeze: Option<Freeze>,
    ) -> Executed {
        let last: Sequence = self.observable_end(cx.replica, false);
        if keeps_log {
            self.observers.keep_log(cx, &self.followers, self.has_paused_script());
        }
        if let Some(freeze) = freeze {
            let lacks_log: bool = keeps_log && cx.replica.backlog.is_none();
            if lacks_log || standby::is_between_cuts(cx) || !self.freezer.freeze(cx, freeze, last) {
                return self.reply(cx, asked, Sequence(0), &None::<Mark>);
            }
        }
        let (shard, arena) = (&cx.replica.shard, &cx.lane.memory.arena);
        let is_settled: bool = last == cx.replica.last
            && !self.has_paused_script()
            && cx.replica.transaction_entries(arena) == 0;
        let digest = is_settled.then(|| {
            let keys = SINGLE_KEYS.iter().filter(|_| shard.len_of(MapId::TRANSACTIONS) > 0);
            keys.filter_map(|key| shard.digest_of(arena, KeyRef::new(MapId::TRANSACTIONS, key)))
                .fold(shard.digest(), u64::wrapping_sub)
        });
        let totals = Totals {
            keys: shard.key_count() as u64,
            bytes: shard.bytes(),
            largest_bytes: shard.bytes(),
            clock: cx.replica.hlc.last(),
            digest,
            is_read_only: cx.lane.view.is_read_only,
        };
        let mark = Mark { position: cx.position(last), table: cx.lane.view.table.version, totals };
        self.reply(cx, asked, last, &Some(mark))
    }
}
