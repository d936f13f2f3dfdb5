//! Exactly-once writes at the primary: recognizing a retry, and storing replies.
//!
//! A node forwards the writes of its connections in order, and repeats them in the same order. Two rules keep that order:
//!
//! - **A repeated write does not run once a later write of its node has been recorded.** It gets its stored reply, or it is in doubt.
//! - **The reply to a write without effects is recorded with the next write of its node that has effects,** unless the node has
//!   acknowledged it by then. A client that polls an empty list therefore causes no records.

use super::{Asked, Context, Executed, Primary};
use crate::context::{LaneState, Refusal, Release, ReleaseCondition};
use crate::journal::Item;
use crate::partition::{Partition, Role};
use crate::waiting::ReplyTo;
use ringdove_commands::command::Flags;
use ringdove_commands::op::{FORGOTTEN, Op, ReplyBytes};
use ringdove_core::dedup::{DedupTable, DedupUpdate, RequestTag, Verdict};
use ringdove_core::ids::{Level, NodeId};
use ringdove_core::mutants::Mutant;
use ringdove_store::record::{Effect, RecordLog};

/// The most idle clients that a partition forgets in one visit.
const FORGET_AT_A_TIME: usize = 64;

/// The time by which stored replies age. A write without effects does not advance the partition's clock.
#[inline(always)]
fn now_ms(cx: &Context<'_>) -> u64 {
    cx.replica.hlc.last().wall_ms().max(cx.lane.view.now.wall_ms)
}

impl Partition {
    /// Drops the replies that a node has received. The journal notes that, because a replay would restore them.
    pub(crate) fn release_replies(&mut self, lane: &mut LaneState, requests: &[u8]) {
        let was_kept: bool = self.replica.as_mut().is_some_and(|replica| replica.dedup.release(requests));
        if was_kept && lane.view.table.level >= Level::FORWARD_TAGS {
            lane.journal_item(&Item::Released { partition: self.id, requests });
        }
        if let Some(staging) = &mut self.staging {
            staging.replica.dedup.release(requests);
        }
        if let Role::Primary(primary) = &mut self.role
            && let Some(unrecorded) = &mut primary.unrecorded.0
        {
            unrecorded.release(requests);
        }
    }

    /// Forgets the replies of some clients that have been idle for long.
    pub(crate) fn forget_idle_clients(&mut self, lane: &LaneState) {
        let Some(replica) = &mut self.replica else { return };
        let now_ms: u64 = replica.hlc.last().wall_ms().max(lane.view.now.wall_ms);
        replica.dedup.forget_idle(now_ms, FORGET_AT_A_TIME);
        if let Role::Primary(primary) = &mut self.role {
            primary.unrecorded.0.take_if(|replies| {
                replies.forget_idle(now_ms, FORGET_AT_A_TIME);
                replies.client_count() == 0
            });
        }
    }
}

impl Primary {
    /// Answers an exactly-once write that has run before. Returns `None` if the write has to run.
    #[inline(always)]
    pub(super) fn answer_retry(&mut self, cx: &mut Context<'_>, asked: &mut Asked<'_>) -> Option<Executed> {
        let &mut Asked { op, reply_to, ref mut out, .. } = asked;
        let tag = op.exactly_once.as_ref().filter(|_| !cx.lane.view.config.mutation.is(Mutant::NoDedup))?;
        self.answer_tagged(cx, op, tag, reply_to, out)
    }

    #[inline(never)]
    fn answer_tagged(
        &mut self,
        cx: &mut Context<'_>,
        op: &Op<'_>,
        tag: &RequestTag,
        reply_to: ReplyTo,
        out: &mut Vec<u8>,
    ) -> Option<Executed> {
        // Below level 6, a node tags only scripts, and numbers them as a client does.
        let is_of_node: bool = tag.is_of_node()
            || (op.spec.flags.has(Flags::SCRIPT)
                && cx.lane.view.table.members.contains_key(&NodeId(tag.client.0)));
        let verdict: Verdict<'_> = match is_of_node {
            true => cx.replica.dedup.check_in_order(tag, now_ms(cx), op.may_have_run),
            false => cx.replica.dedup.check(tag, now_ms(cx)),
        };
        match verdict {
            Verdict::Fresh => None,
            Verdict::Duplicate(reply) => {
                let start: usize = out.len();
                out.extend_from_slice(reply);
                let release = Release { sequence: cx.replica.last, condition: ReleaseCondition::Commit };
                Some(self.answer(cx, reply_to, release, None, out, start))
            }
            // This node has become the primary since it forwarded the write.
            Verdict::Forgotten if tag.is_of_node() && matches!(reply_to, ReplyTo::Local(_)) => {
                cx.lane.refuse(reply_to, cx.id, Refusal::InDoubt { age_us: 0 });
                Some(Executed::Waiting(0))
            }
            Verdict::Forgotten => {
                out.extend_from_slice(&ReplyBytes::from(FORGOTTEN));
                Some(Executed::Failed(FORGOTTEN.outcome))
            }
        }
    }
}

/// The replies to forwarded writes without effects, which the log does not have.
#[derive(Default)]
pub(super) struct Unrecorded(Option<Box<DedupTable>>);

impl Unrecorded {
    /// Keeps the reply to an exactly-once write without effects, in case a later write of its node follows.
    #[inline(never)]
    pub(super) fn keep(&mut self, cx: &Context<'_>, op: &Op<'_>, tag: &RequestTag, reply: &[u8]) {
        let may_be_followed: bool =
            tag.is_of_node() && op.wait_us() == 0 && !op.spec.flags.has(Flags::DISTRIBUTED);
        if may_be_followed && !cx.lane.view.config.mutation.is(Mutant::ForgetIdleWrites) {
            self.0.get_or_insert_default().record(&DedupUpdate::of(tag, now_ms(cx), reply));
        }
    }

    /// Stores the reply to an exactly-once write, and logs the reply after the write's effects. Returns the number of
    /// logged records. `log` is `None` if no records are kept for followers.
    #[inline(never)]
    pub(super) fn remember(
        &mut self,
        cx: &mut Context<'_>,
        log: Option<&mut RecordLog>,
        tag: &RequestTag,
        reply: &[u8],
    ) -> usize {
        let update = DedupUpdate::of(tag, now_ms(cx), reply);
        let log: &mut RecordLog = log.unwrap_or(&mut cx.lane.lone_log);
        let (dedup, before): (&mut DedupTable, usize) = (&mut cx.replica.dedup, log.count());
        let mut record = |update: DedupUpdate<'_>| {
            dedup.record(&update);
            log.push_hashed(&Effect::Remember(update), None);
        };
        if let Some(unrecorded) = &mut self.0 {
            unrecorded
                .drain_before(tag, &mut |request, reply| record(DedupUpdate { request, reply, ..update }));
        }
        record(update);
        log.count() - before
    }
}
