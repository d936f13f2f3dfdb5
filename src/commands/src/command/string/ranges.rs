//! Parts of strings: APPEND, STRLEN, GETRANGE, SETRANGE.

use super::events;
use crate::command::error::CommandError;
use crate::command::events::Events;
use crate::command::execution::{Execution, string_at};
use crate::command::size::stored_and_arguments;
use crate::command::spec::{CommandSpec, Flags, Group};
use crate::command::work::estimates;
use ringdove_core::limits::VALUE_BYTES_MAX;
use ringdove_core::number::parse_integer;
use ringdove_store::Value;

const WRITE: Flags = Flags::WRITE.and(Flags::DENYOOM);
const S: Group = Group::STRING;

#[rustfmt::skip] // One row per line.
pub(in crate::command) const SPECS: &[CommandSpec] = &[
    CommandSpec::key(S, "append", 3, WRITE.and(Flags::FAST), append, "2.0.0", "Append a value to a key")
        .with_work(estimates::REWRITE)
        .with_size(stored_and_arguments)
        .with_events(Events::Custom(events::append)),
    CommandSpec::key(S, "strlen", 2, Flags::READONLY.and(Flags::FAST), strlen, "2.2.0", "Get the length of the value stored in a key"),
    CommandSpec::key(S, "getrange", 4, Flags::READONLY.and(Flags::RETURNS_VALUES), getrange, "2.4.0", "Get a substring of the string stored at a key"),
    CommandSpec::key(S, "substr", 4, Flags::READONLY.and(Flags::RETURNS_VALUES), getrange, "1.0.0", "Get a substring of the string stored at a key"),
    CommandSpec::key(S, "setrange", 4, WRITE.and(Flags::METERED), setrange, "2.2.0", "Overwrite part of a string at key starting at the specified offset")
        .with_work(estimates::REWRITE)
        .with_size(patched)
        .with_events(Events::Changed("setrange")),
];

/// An upper bound on the bytes that SETRANGE writes. The command pads the string with zeros up to its offset.
fn patched(args: &[&[u8]], stored: usize) -> usize {
    let offset = args.get(2).and_then(|offset| parse_integer(offset));
    let offset = offset.and_then(|offset| usize::try_from(offset).ok());
    // Ignore an offset beyond the maximum length of a value, because the command refuses it.
    let offset = offset.filter(|&offset| offset <= VALUE_BYTES_MAX as usize).unwrap_or_default();
    stored_and_arguments(args, stored.max(offset))
}

fn append(e: &mut Execution<'_, '_>) -> Result<(), CommandError> {
    let (key, tail) = (e.key(1), e.args[2]);
    let default_expiry = e.default_expiry();
    let (value, expire_at_ms) = match string_at(e.keys, key)? {
        Some(view) => ([view.value, tail].concat(), view.expire_at_ms),
        None => (tail.to_vec(), default_expiry),
    };
    e.check_value_len(value.len())?;
    e.put_string(key, Value::string(&value), expire_at_ms);
    e.reply.integer(value.len() as i64);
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
    let start = parse_integer(e.args[2]).ok_or(CommandError::NotInteger)?;
    let end = parse_integer(e.args[3]).ok_or(CommandError::NotInteger)?;
    let value = string_at(e.keys, key)?.map_or(&b""[..], |view| view.value);
    e.reply.bulk(range(value, start, end));
    Ok(())
}

/// The bytes from `start` to `end`, both included; negative ones count from the end.
fn range(value: &[u8], start: i64, end: i64) -> &[u8] {
    let len = value.len() as i64;
    if start < 0 && end < 0 && start > end {
        return b"";
    }
    let from_front = |index: i64| if index < 0 { len.saturating_add(index).max(0) } else { index };
    let (start, end) = (from_front(start), from_front(end).min(len - 1));
    if start > end { b"" } else { value.get(start as usize..=end as usize).unwrap_or_default() }
}

fn setrange(e: &mut Execution<'_, '_>) -> Result<(), CommandError> {
    let (key, patch) = (e.key(1), e.args[3]);
    let offset = parse_integer(e.args[2]).ok_or(CommandError::NotInteger)?;
    let offset = usize::try_from(offset).map_err(|_| CommandError::Offset)?;
    let default_expiry = e.default_expiry();
    let bytes_max = e.keys.context().limits.value_bytes_max as usize;
    if !patch.is_empty() && offset <= bytes_max {
        e.reserve(key, offset + patch.len())?;
    }
    let view = string_at(e.keys, key)?;
    let old = view.map_or(&b""[..], |view| view.value);
    if patch.is_empty() {
        e.reply.integer(old.len() as i64);
        return Ok(());
    }
    let end =
        offset.checked_add(patch.len()).filter(|&end| end <= bytes_max).ok_or(CommandError::ValueTooLong)?;
    let mut value = Vec::with_capacity(end.max(old.len()));
    value.extend_from_slice(old);
    value.resize(end.max(old.len()), 0);
    value[offset..end].copy_from_slice(patch);
    let expire_at_ms = view.map_or(default_expiry, |view| view.expire_at_ms);
    e.put_string(key, Value::string(&value), expire_at_ms);
    e.reply.integer(value.len() as i64);
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::range;

    #[test]
    fn ranges_follow_redis() {
        let check = |start, end, expected: &str| assert_eq!(range(b"hello", start, end), expected.as_bytes());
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
        assert_eq!(range(b"", 0, -1), b"");
    }
}
