//! A [series](crate::engine::command::SeriesWrite) of commands at the primary. Anything unusual is left to the path of single
//! operations: a series runs whole, or not at all.

use super::replies::{Release, ReleaseCondition};
use super::{Context, Primary, ReplyTo, first_key};
use crate::engine::command::{self, Flags, Request, SeriesWrite, Sources};
use crate::engine::lane::LaneState;
use crate::engine::op::{Op, Submitted, Ticket};
use crate::engine::partition::Partition;
use crate::engine::resp::ReplyWriter;

impl Partition {
    /// See [`Engine::submit_series`](crate::engine::node::Engine::submit_series).
    pub fn execute_series(
        &mut self,
        lane: &mut LaneState,
        series: &Op<'_>,
        ticket_of: &dyn Fn(usize) -> Ticket,
        out: &mut Vec<u8>,
    ) -> Option<Submitted> {
        let is_sealed = self.promised > self.epoch;
        let (primary, mut cx) = self.as_primary(lane).filter(|_| !is_sealed)?;
        let (spec, start) = (series.spec, out.len());
        if cx.lane.facts.table.map_defaults(series.map).idle_ms > 0 {
            return None;
        }
        // The first command stands for all: they have the same key.
        let first = Op { args: spec.commands_of(series.args).next()?, ..*series };
        let shown = primary.pending_sequence(&first, cx.copy);
        let may_read = shown <= cx.copy.commit && primary.leased(cx.lane);
        let (key, now, entropy) = (first_key(series, first.args[1]), cx.lane.facts.now, cx.lane.random());
        let arena = &mut cx.lane.memory.arena;
        let collection = cx.copy.shard.plain_collection(arena, &key, spec.series_kind()?, now, entropy)?;
        let elements = collection.large().filter(|elements| spec.allows_series(elements))?;
        let submitted = match (spec.collection_read, spec.series_write) {
            (Some(read), _) if may_read => {
                let reply = ReplyWriter::new(out, series.proto);
                command::read_series(spec, read, series.args, elements, reply).ok().map(|()| Submitted::Done)
            }
            (_, Some(write)) => primary.write_series(&mut cx, series, write, out).map(|has_written| {
                let release = match has_written {
                    true => Release { sequence: cx.copy.last, condition: ReleaseCondition::Commit },
                    false => Release { sequence: shown, condition: ReleaseCondition::Leases },
                };
                primary.answer_series(&mut cx, release, ticket_of, out, start)
            }),
            _ => None,
        };
        let count = submitted.map_or(0, |_| spec.commands_of(series.args).len() as u64);
        cx.lane.stats.operations += count;
        cx.lane.stats.hits += if spec.is_write() { 0 } else { count };
        if submitted.is_none() {
            out.truncate(start);
        }
        if primary.has_to_serve() {
            primary.serve(&mut cx);
        }
        submitted
    }
}

impl Primary {
    /// Runs a series of writes, and returns whether it has changed anything; `None` if it didn't run.
    fn write_series(
        &mut self,
        cx: &mut Context<'_>,
        series: &Op<'_>,
        write: &SeriesWrite,
        out: &mut Vec<u8>,
    ) -> Option<bool> {
        let is_full = series.spec.flags.has(Flags::DENYOOM) && !self.has_room(cx.lane, series);
        // Each command has events of its own.
        if is_full || cx.lane.notifications.is_some() || self.obstacle_to(cx, series).is_some() {
            return None;
        }
        let (logged, outcome) = self.with_keyspace(cx, |keys| {
            let Op { spec, args, map, proto, key_hash, .. } = *series;
            let request = Request { args, map, proto, key_hash, long: None, sources: Sources::All };
            command::execute_series(spec, write, request, keys, out)
        });
        debug_assert!(logged <= usize::from(outcome.is_ok()), "a series is one record");
        let has_written = self.account(cx, logged);
        outcome.ok().map(|()| has_written)
    }

    /// Leaves the replies in `out`, from `start` on, if they may leave at once; otherwise holds each of them back.
    fn answer_series(
        &mut self,
        cx: &mut Context<'_>,
        release: Release,
        ticket_of: &dyn Fn(usize) -> Ticket,
        out: &mut Vec<u8>,
        start: usize,
    ) -> Submitted {
        if self.may_leave(cx, release) {
            return Submitted::Done;
        }
        let replies = out.split_off(start);
        let (mut rest, mut at) = (&replies[..], 0);
        while !rest.is_empty() {
            let (reply, later) = rest.split_at(command::first_reply_len(rest));
            out.extend_from_slice(reply);
            self.hold_back(cx, ReplyTo::Local(ticket_of(at)), release, None, out, start);
            (rest, at) = (later, at + 1);
        }
        Submitted::Pending(replies.len())
    }
}
