//! Parts of strings: APPEND, STRLEN, GETRANGE, SETRANGE.

use super::entry::{reply_range, string_at, string_or_empty};
use super::{G, events};
use crate::arguments::integer;
use crate::estimates;
use ringdove_commands::command::{CommandError, CommandSpec, Events, Execution, Flags, KeyUse, Work};
use ringdove_store::Patch;
use std::ops::Range;

const WRITE: Flags = Flags::WRITE.and(Flags::DENYOOM);

#[rustfmt::skip] // One row per line.
pub(crate) const SPECS: &[CommandSpec] = &[
    CommandSpec::key(G, "append", 3, WRITE.and(Flags::FAST), append, "2.0.0", "Add bytes at the end of a string, which starts empty if it is missing; returns the new length")
        .with_key_use(KeyUse::INSERT)
        .with_work(Work::Custom(|e| estimates::patch(e, 0)))
        .with_events(Events::Custom(events::append)),
    CommandSpec::key(G, "strlen", 2, Flags::READONLY.and(Flags::FAST), strlen, "2.2.0", "Measure a string in bytes; returns 0 for a missing key")
        .with_key_use(KeyUse::LOOK),
    CommandSpec::key(G, "getrange", 4, Flags::READONLY.and(Flags::RETURNS_VALUES), getrange, "2.4.0", "Read the bytes between two offsets, both included; negative offsets count from the end"),
    CommandSpec::key(G, "substr", 4, Flags::READONLY.and(Flags::RETURNS_VALUES), getrange, "1.0.0", "As GETRANGE"),
    CommandSpec::key(G, "setrange", 4, WRITE.and(Flags::METERED), setrange, "2.2.0", "Write bytes into a string at an offset, and fill any gap with zero bytes; returns the new length")
        .with_key_use(KeyUse::UPDATE)
        .with_work(Work::Custom(|e| estimates::patch(e, estimates::number(e.args[2]).unwrap_or(0))))
        .with_events(Events::Changed("setrange")),
];

fn append(e: &mut Execution<'_, '_>) -> Result<(), CommandError> {
    let (key, tail, default_ms) = (e.key(1), e.args[2], e.default_expiry());
    let (old, expire_at_ms) = string_or_empty(e.keys, key, default_ms)?;
    let (at, len) = (old.len(), old.len() + tail.len());
    e.check_value_len(len)?;
    e.patch(key, len, &[Patch { at, bytes: tail }], expire_at_ms)?;
    e.reply.integer(len as i64);
    Ok(())
}

fn strlen(e: &mut Execution<'_, '_>) -> Result<(), CommandError> {
    let key = e.key(1);
    let len = string_at(e.keys, key)?.map_or(0, |view| view.value.len());
    e.reply.integer(len as i64);
    Ok(())
}

fn getrange(e: &mut Execution<'_, '_>) -> Result<(), CommandError> {
    let key = e.key(1);
    let start = integer(e.args[2])?;
    let end = integer(e.args[3])?;
    let (string, _) = string_or_empty(e.keys, key, 0)?;
    reply_range(&mut e.reply, &string, range(string.len(), start, end));
    Ok(())
}

/// The offsets from `start` to `end`, both included, in a string of `len` bytes. Negative ones count from the end.
fn range(len: usize, start: i64, end: i64) -> Range<usize> {
    let len = len as i64;
    if start < 0 && end < 0 && start > end {
        return 0..0;
    }
    let from_front = |index: i64| if index < 0 { len.saturating_add(index).max(0) } else { index };
    let (start, end) = (from_front(start), from_front(end).min(len - 1));
    if start > end { 0..0 } else { start as usize..end as usize + 1 }
}

fn setrange(e: &mut Execution<'_, '_>) -> Result<(), CommandError> {
    let (key, bytes, default_ms) = (e.key(1), e.args[3], e.default_expiry());
    let offset = integer(e.args[2])?;
    let at = usize::try_from(offset).map_err(|_| CommandError::Offset)?;
    let bytes_max = e.keys.context().limits.value_bytes_max as usize;
    if !bytes.is_empty() && at <= bytes_max {
        e.reserve(key, at + bytes.len())?;
    }
    let (old, expire_at_ms) = string_or_empty(e.keys, key, default_ms)?;
    let mut len: usize = old.len();
    if !bytes.is_empty() {
        let end: usize = at.saturating_add(bytes.len());
        e.check_value_len(end).map_err(|error| error.unless_redis_refuses(end))?;
        len = len.max(end);
        e.patch(key, len, &[Patch { at, bytes }], expire_at_ms)?;
    }
    e.reply.integer(len as i64);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::range;

    #[test]
    fn ranges_follow_redis() {
        let check = |start, end, expected: &str| assert_eq!(&"hello"[range(5, start, end)], expected);
        check(0, -1, "hello");
        check(-3, -1, "llo");
        check(1, 2, "el");
        check(3, 1, "");
        check(-1, -3, "");
        check(-100, 1, "he");
        check(4, 100, "o");
        check(5, 100, "");
        check(0, -100, "h");
        check(i64::MIN, i64::MAX, "hello");
        assert_eq!(range(0, 0, -1), 0..0);
    }
}
