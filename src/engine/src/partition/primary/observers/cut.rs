//! Takes a cut at level 5, where nodes don't know the messages of `node/cuts.rs`.
//!
//! The rounds and their invariant are the same. But the primary of one partition coordinates them, and sends each partition a
//! step of its own, so all partitions stay frozen while one of them is busy.

use super::super::replies::deliver;
use super::super::{Context, Executed, Primary};
use super::{Asked, FREEZE_US_MAX, Observers, freeze_us, write_reply};
use crate::context::LaneState;
use crate::message::{CutId, Share};
use crate::waiting::{Parked, ReplyTo, StepId, WaitReason};
use ringdove_commands::command;
use ringdove_commands::op::{Op, OwnedOp};
use ringdove_core::ids::{MapId, PartitionId, Sequence};
use ringdove_core::observer::{self, Cut, CutMode, CutRequest, Freeze, Mark, Request};
use ringdove_core::resp::Proto;
use std::collections::BTreeMap;

/// The most cuts that a primary coordinates at a time.
const ATTEMPTS_MAX: usize = 8;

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
    lane.outbox.send_step(Parked::new(
        call.reply_to(),
        op,
        deadline_us,
        WaitReason::Order,
        lane.view.now.mono_us,
    ));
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
        let (view, marks): (_, Vec<Mark>) = (&lane.view, self.marks.values().copied().collect());
        let frozen_us: u64 =
            if self.request.mode == CutMode::Freeze { view.now.mono_us - self.began_us } else { 0 };
        Some(Cut {
            frozen_us,
            ..Cut::of_marks(&self.request, (&view.table, view.now.wall_ms), &marks, None)?
        })
    }

    /// Continues after a round in which all steps have succeeded. Returns the attempt unless it has ended.
    fn advance(mut self, cx: &mut Context<'_>, round_us: &mut u64) -> Option<Attempt> {
        let (id, now_us) = (self.id, cx.lane.view.now.mono_us);
        let cut: Option<Cut> = match &self.round {
            Round::Look if self.request.mode != CutMode::Freeze => self.cut(cx.lane),
            Round::Look if now_us - self.began_us > FREEZE_US_MAX => None,
            Round::Look => {
                let us: u64 =
                    freeze_us(round_us, now_us - self.began_us, cx.lane.view.table.settings.partitions);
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
        let ((calls, marks), keeps_log) = (Default::default(), request.mode != CutMode::Look);
        let mut attempt = Attempt { id, request, reply_to, round: Round::Look, began_us, calls, marks };
        attempt.send_round(cx, asked.deadline_us, |_| Request::Mark { keeps_log, freeze: None });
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
        let share: Option<Share> = match freeze {
            Some(Freeze { id, us }) => self.freeze(cx, CutId(id), us),
            None => Some(self.share(cx, keeps_log)),
        };
        let mark: Option<Mark> = share.map(|share| share.mark);
        self.reply(cx, asked, mark.map_or(Sequence(0), |mark| mark.position.sequence), &mark)
    }
}
