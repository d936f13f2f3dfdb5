//! Trimming, for XADD and XTRIM. Approximate trimming (`~`) only removes whole blocks of entries, so most XADDs
//! remove nothing.

use super::args::{self, RefPolicy, is};
use super::value::{Stream, StreamId, Update};
use super::work::of_stream;
use super::{STREAM, apply, notify, stream_at};
use crate::collections::remove_range;
use ringdove_commands::command::{
    Budget, CommandError, Estimation, Execution, LOOKUP_STEPS, READ_STEPS, WRITE_STEPS,
};
use ringdove_core::key::KeyRef;
use ringdove_core::mutants::Mutant;
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::ops::Range;

/// Without LIMIT, approximate trimming removes at most the entries of this many full blocks.
const LIMIT_BLOCKS: usize = 100;

#[derive(Clone, Copy)]
enum Threshold {
    MaxLen(usize),
    MinId(StreamId),
}

impl Threshold {
    /// The maximum number of entries that remain after exact trimming.
    fn kept(self, stream: &Stream<'_>) -> usize {
        match self {
            Threshold::MaxLen(len) => len,
            Threshold::MinId(id) => id.previous().map_or(usize::MAX, |id| stream.count_after(id)),
        }
    }
}

/// The options `MAXLEN | MINID [= | ~] threshold`, `LIMIT count` and `KEEPREF | DELREF | ACKED`.
#[derive(Default)]
pub(super) struct Trim {
    threshold: Option<Threshold>,
    is_approximate: bool,
    limit: Option<usize>,
    policy: Option<RefPolicy>,
}

/// The most entries in a block.
pub(super) fn block_len_max(e: &Execution<'_, '_>) -> u32 {
    /// A block reaches its maximum size in bytes before it has this many entries.
    const UNLIMITED: u32 = 512;
    match e.keys.stream_block_len_max {
        len @ 1..UNLIMITED => len,
        _ => UNLIMITED,
    }
}

fn syntax(text: &str) -> CommandError {
    CommandError::err(format_args!("syntax error, {text}"))
}

impl Trim {
    /// Takes one option from the front of `rest`. Returns false if `rest` doesn't begin with a trimming option.
    pub fn take_option(&mut self, rest: &mut &[&[u8]]) -> Result<bool, CommandError> {
        let taken = match **rest {
            [word, next, ref tail @ ..] if is(word, "MAXLEN") || is(word, "MINID") => {
                if self.threshold.is_some() {
                    return Err(syntax("MAXLEN and MINID options at the same time are not compatible"));
                }
                let (text, taken) = match (next, tail) {
                    (b"~" | b"=", &[text, ..]) => (text, 3),
                    _ => (next, 2),
                };
                self.is_approximate = next == b"~";
                self.threshold = Some(match is(word, "MINID") {
                    true => Threshold::MinId(args::id(text)?),
                    false => {
                        Threshold::MaxLen(args::unsigned(text, "The MAXLEN argument must be >= 0.")? as usize)
                    }
                });
                taken
            }
            [word, count, ..] if is(word, "LIMIT") => {
                self.limit = Some(args::unsigned(count, "The LIMIT argument must be >= 0.")? as usize);
                2
            }
            [word, ..] if self.policy.is_none() => {
                self.policy = RefPolicy::parse(word);
                usize::from(self.policy.is_some())
            }
            _ => 0,
        };
        *rest = &rest[taken..];
        Ok(taken > 0)
    }

    /// Refuses options that don't fit together.
    pub fn check(&self, needs_threshold: bool) -> Result<(), CommandError> {
        match (self.threshold, self.limit) {
            (None, Some(1..)) => Err(syntax("LIMIT cannot be used without specifying a trimming strategy")),
            (None, _) if needs_threshold => Err(syntax("XTRIM must be called with a trimming strategy")),
            (_, Some(_)) if !self.is_approximate => {
                Err(syntax("LIMIT cannot be used without the special ~ option"))
            }
            _ => Ok(()),
        }
    }

    /// Estimates the work of trimming the stream at the command's key.
    pub fn steps(&self, e: &Estimation<'_>) -> u64 {
        let Some(threshold) = self.threshold else { return 0 };
        let excess = |stream: &Stream<'_>| stream.len().saturating_sub(threshold.kept(stream));
        match self.policy.unwrap_or_default() {
            RefPolicy::Keep if self.is_approximate && self.limit.is_none() => 0,
            RefPolicy::Keep => of_stream(e, e.args[1], READ_STEPS, |stream| {
                excess(stream).min(self.limit.filter(|&limit| limit > 0).unwrap_or(usize::MAX))
            }),
            // Each group may have a pending entry, with its indexes, for each removed entry.
            RefPolicy::Delete => of_stream(e, e.args[1], WRITE_STEPS, |stream| {
                excess(stream).saturating_mul(1 + 3 * stream.group_count())
            }),
            // Any number of pending entries may precede the entries that can be removed.
            RefPolicy::Acked => of_stream(e, e.args[1], WRITE_STEPS, |stream| match excess(stream) {
                0 => 0,
                count => count + stream.groups().map(|(_, it)| stream.pending_count(it.id)).sum::<usize>(),
            }),
        }
    }

    /// Trims the stream at `key`, and returns the number of removed entries.
    pub fn run(&self, e: &mut Execution<'_, '_>, key: KeyRef<'_>) -> Result<usize, CommandError> {
        let Some(threshold) = self.threshold else { return Ok(0) };
        let block_len_max = block_len_max(e) as usize;
        let Some(stream) = stream_at(e.keys, key)? else { return Ok(0) };
        let entries = stream.entry_positions();
        let limit = match self.limit {
            None if self.is_approximate => LIMIT_BLOCKS * block_len_max,
            None | Some(0) => usize::MAX,
            Some(limit) => limit,
        };
        let excess = entries.len().saturating_sub(threshold.kept(&stream));
        let rounded = |count: usize| whole_blocks(&stream, &entries, count.min(entries.len()), block_len_max);
        let mut count = match self.policy.unwrap_or_default() {
            _ if !self.is_approximate || excess == 0 => excess,
            RefPolicy::Keep => rounded(excess.min(limit)),
            // As in Redis, only the limit is approximate with these policies.
            RefPolicy::Delete | RefPolicy::Acked => excess.min(rounded(limit)),
        };
        if count == 0 {
            return Ok(0);
        }
        let mut update = Update::default();
        if self.policy == Some(RefPolicy::Acked) && stream.group_count() > 0 {
            count = remove_acked(&stream, threshold, count, &mut update, e.budget);
        } else {
            if self.policy == Some(RefPolicy::Delete) {
                remove_references(&stream, count, &mut update);
            }
            let start = if e.keys.mutation.is(Mutant::TrimIncludesHeader) { 0 } else { entries.start };
            remove_range(e, key, STREAM, start..entries.start + count)?;
        }
        apply(e, key, &mut update);
        if count > 0 {
            notify(e, "xtrim", key);
        }
        Ok(count)
    }
}

/// How many of the first `count` entries form whole blocks. A block of more than `block_len_max` entries may be split.
fn whole_blocks(stream: &Stream<'_>, entries: &Range<usize>, count: usize, block_len_max: usize) -> usize {
    if count == 0 || count == entries.len() {
        return count;
    }
    let from = count.saturating_sub(block_len_max);
    let mut tags = stream.block_tags(entries.start + from);
    let mut previous = tags.next();
    let starts = (from + 1..count + 1).zip(tags).filter(|&(_, tag)| previous.replace(tag) != Some(tag));
    starts.last().map_or(if count < block_len_max { 0 } else { count }, |(start, _)| start)
}

/// Removes the first `count` entries from all pending lists.
fn remove_references(stream: &Stream<'_>, count: usize, update: &mut Update) {
    let mut ids = stream.entries(StreamId::ALL).take(count).map(|entry| entry.id);
    let Some(first) = ids.next() else { return };
    let last = ids.last().unwrap_or(first);
    for (_, group) in stream.groups() {
        let trimmed = stream.pending_in(group.id, first..=last).filter(|it| stream.entry(it.id).is_some());
        trimmed.for_each(|pending| update.remove_pending(&group, &pending));
    }
}

/// Removes up to `count_max` entries that all groups have read and acknowledged. Returns how many were removed.
fn remove_acked(
    stream: &Stream<'_>,
    threshold: Threshold,
    count_max: usize,
    update: &mut Update,
    budget: &Budget<'_>,
) -> usize {
    let groups: Vec<_> = stream.groups().map(|(_, group)| group).collect();
    let last = match threshold {
        Threshold::MaxLen(_) => StreamId::MAX,
        Threshold::MinId(id) => id.previous().unwrap_or_default(),
    };
    let last = groups.iter().map(|group| group.last_delivered_id).fold(last, StreamId::min);
    let read = stream.entries(StreamId::MIN..=last).map(|entry| entry.id);
    // Merge the groups' pending lists, because looking up each entry in each group could take far longer.
    let mut lists: Vec<_> =
        groups.iter().map(|group| stream.pending_in(group.id, StreamId::MIN..=last)).collect();
    let mut next_of = |list: usize| Some(Reverse((lists[list].next()?.id, list)));
    let mut pending: BinaryHeap<_> = (0..groups.len()).filter_map(&mut next_of).collect();
    let acked = read.filter(|&id| {
        let mut is_acked = true;
        while let Some(&Reverse((first, list))) = pending.peek().filter(|first| first.0.0 <= id) {
            budget.add(LOOKUP_STEPS);
            is_acked &= first != id;
            pending.pop();
            pending.extend(next_of(list));
        }
        is_acked
    });
    acked.take(count_max).inspect(|&id| update.remove_entry(id)).count()
}
