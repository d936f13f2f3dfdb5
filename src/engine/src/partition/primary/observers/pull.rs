//! Sends an observer the records after its position, followed by the next part of its copy.
//!
//! A part is read at the end of the log, and is only sent together with all records up to there. An observer that applies the
//! replies in order therefore never sees a part that is older than a record.

use super::super::{Context, Executed, Primary, is_transaction_entry};
use super::Asked;
use ringdove_core::ids::{MapId, Sequence};
use ringdove_core::observer::{Blob, Part, Position, Pull, Pulled, Wanted};
use ringdove_store::record;

/// The bounds of the size of a part.
const PART_BYTES: (u64, u64) = (4 << 10, 4 << 20);
/// The steps of work for one byte of a part.
const BYTE_STEPS: u64 = 4;
/// The usual time between two ticks, in which the engine adds up what the lanes have sent.
const TICK_US: u64 = 20_000;

/// Why an observer at `after` cannot continue in a log that ends at `end`, if it cannot.
fn obstacle(after: Position, end: Position) -> Option<Pulled> {
    if !after.incarnation.same_lineage(end.incarnation)
        || end.lossless_since > after.lossless_since
        || end.sequence < after.sequence
    {
        return Some(Pulled::Lost);
    }
    // After a split, another incarnation may have logged other records under the same sequence numbers.
    (after.incarnation != end.incarnation).then_some(Pulled::Behind)
}

impl Primary {
    pub(super) fn pull(&mut self, cx: &mut Context<'_>, asked: Asked<'_>, pull: &Pull) -> Executed {
        self.observers.keep_log(cx, &self.followers, self.has_paused_script());
        let reads_entries: bool = pull.wants_transactions || !matches!(pull.wanted, Wanted::Nothing);
        let (view, last) = (&cx.lane.view, self.observable_end(cx.replica, reads_entries));
        let rate: u64 = Some(view.config.observer_bytes_per_s).filter(|&rate| rate > 0).unwrap_or(u64::MAX);
        let wait_us: u64 = view.observers_wait_until_us.saturating_sub(view.now.mono_us);
        if wait_us > 0 || cx.lane.observed.sent_bytes > rate / (1_000_000 / TICK_US) {
            let wait_us: u64 = if wait_us > 0 { wait_us } else { TICK_US / 4 };
            return self.reply(cx, asked, Sequence(0), &Pulled::Busy { wait_us });
        }
        let bytes_max: u64 = u64::from(pull.bytes_max).min(rate / 8).clamp(PART_BYTES.0, PART_BYTES.1);
        let is_copying: bool = matches!(pull.wanted, Wanted::Keys(_) | Wanted::Value(_));
        if is_copying && bytes_max.min(cx.replica.shard.bytes()) * BYTE_STEPS > cx.lane.short_steps_max() {
            return Executed::Long;
        }
        let after: Sequence = pull.after.filter(|_| !pull.begins).map_or(last, |after| after.sequence);
        let read = match pull.after.and_then(|after| obstacle(after, cx.position(cx.replica.last))) {
            Some(Pulled::Lost) => Err(Pulled::Lost),
            Some(refusal) if !pull.begins => Err(refusal),
            _ => {
                let backlog = cx.replica.keep_backlog(cx.lane);
                backlog.read(after, pull.until.min(last), 4 * bytes_max as usize).ok_or(Pulled::Behind)
            }
        };
        let (groups, reached): (Vec<Blob>, Sequence) = match read {
            Ok(read) => read,
            Err(refusal) => return self.reply(cx, asked, Sequence(0), &refusal),
        };
        // A reply has at most one value that exceeds its limit.
        let is_full: bool = groups.iter().map(|group| group.len() as u64).sum::<u64>() > 4 * PART_BYTES.1;
        let is_at_end: bool = reached == last && !is_full;
        let part: Option<Part> = is_at_end.then(|| cx.part(&pull.wanted, bytes_max as usize)).flatten();
        let transactions: Option<Blob> = (is_at_end && pull.wants_transactions).then(|| cx.transactions());
        let pulled = Pulled::Log { groups, position: cx.position(reached), transactions, part };
        let executed = self.reply(cx, Asked { out: asked.out, ..asked }, reached, &pulled);
        cx.lane.observed.sent_bytes += match executed {
            Executed::Waiting(bytes) => bytes,
            _ => asked.out.len() - asked.start,
        } as u64;
        executed
    }
}

impl Context<'_> {
    fn part(&self, wanted: &Wanted, bytes_max: usize) -> Option<Part> {
        let (shard, arena) = (&self.replica.shard, &self.lane.memory.arena);
        Some(match wanted {
            Wanted::Nothing => return None,
            Wanted::Keys(range) => Part::Keys(shard.differing_keys(arena, range, bytes_max)),
            Wanted::Value(range) => {
                Part::Value(shard.differing_elements(arena, range, bytes_max, self.replica.hlc.last()))
            }
        })
    }

    /// The prepared transactions and the decisions, as records.
    fn transactions(&self) -> Blob {
        let (arena, mut records) = (&self.lane.memory.arena, Vec::new());
        if self.replica.transaction_entries(arena) > 0 {
            let entries = self.replica.shard.entries_of(arena, MapId::TRANSACTIONS);
            let pending = entries.filter(|entry| is_transaction_entry(entry.map, entry.key));
            pending.for_each(|entry| record::encode(&entry.effect(), &mut records));
        }
        Blob(records)
    }
}
