//! Looks up strings, and replies with them.

use super::long_double::TEXT_BYTES_MAX as NUMBER_TEXT_BYTES_MAX;
use bytes::Bytes;
use ringdove_commands::command::CommandError;
use ringdove_commands::op::{LargeArgs, Splice};
use ringdove_core::ids::Version;
use ringdove_core::resp::{LARGE_BYTES_MIN, ReplyWriter};
use ringdove_store::value::string::StringValue;
use ringdove_store::{EntryView, KeyRef, Keyspace};
use std::borrow::Cow;
use std::ops::Range;

/// A string, with the expiry and version of its entry.
#[derive(Clone, Copy, Debug)]
pub(crate) struct StringEntry<'a> {
    pub value: StringValue<'a>,
    pub expire_at_ms: u64,
    pub version: Version,
}

impl<'a> StringEntry<'a> {
    /// Refuses an entry that is not a string.
    #[inline]
    pub(crate) fn of(view: &EntryView<'a>) -> Result<StringEntry<'a>, CommandError> {
        let value: StringValue<'a> = view.value.as_string().ok_or(CommandError::WrongType)?;
        Ok(StringEntry { value, expire_at_ms: view.expire_at_ms, version: view.version })
    }

    /// The text to parse as a number. A long string is cut off at a length that no number has.
    #[inline]
    pub(crate) fn number_text(&self) -> Cow<'a, [u8]> {
        self.value.read(0..NUMBER_TEXT_BYTES_MAX)
    }
}

/// Replies with a string. A large value is shared with the reply if possible; otherwise the value is copied.
#[inline]
pub(crate) fn reply_value(reply: &mut ReplyWriter<'_>, large: Option<&LargeArgs>, entry: &StringEntry<'_>) {
    match entry.value {
        StringValue::Whole { bytes, large: None } => reply.bulk(bytes),
        StringValue::Whole { large: Some(value), .. } => reply_large(reply, large, value.bytes()),
        StringValue::Paged(_) => reply_range(reply, &entry.value, 0..entry.value.len()),
    }
}

/// Replies with a copy of the bytes of `range`, which must lie within the string.
#[inline]
pub(crate) fn reply_range(reply: &mut ReplyWriter<'_>, string: &StringValue<'_>, range: Range<usize>) {
    match string {
        StringValue::Whole { bytes, .. } => reply.bulk(&bytes[range]),
        StringValue::Paged(_) => reply.bulk_of(range.len(), string.pieces(range)),
    }
}

#[inline(never)]
fn reply_large(reply: &mut ReplyWriter<'_>, large: Option<&LargeArgs>, bytes: &Bytes) {
    let splice = || Splice { at: reply.bulk_framing(bytes.len()), bytes: bytes.clone() };
    let is_shared = bytes.len() >= LARGE_BYTES_MIN && large.is_some_and(|large| large.store_reply(splice));
    if !is_shared {
        reply.bulk(bytes);
    }
}

/// The string at `key`, if there is one.
#[inline]
pub(crate) fn string_at<'k>(
    keys: &'k mut Keyspace<'_>,
    key: KeyRef<'_>,
) -> Result<Option<StringEntry<'k>>, CommandError> {
    keys.get(key).map(|view| StringEntry::of(&view)).transpose()
}

/// The string at `key` and its expiry. A missing key counts as an empty string with the expiry `default_ms`.
#[inline]
pub(crate) fn string_or_empty<'k>(
    keys: &'k mut Keyspace<'_>,
    key: KeyRef<'_>,
    default_ms: u64,
) -> Result<(StringValue<'k>, u64), CommandError> {
    Ok(string_at(keys, key)?
        .map_or((StringValue::EMPTY, default_ms), |entry| (entry.value, entry.expire_at_ms)))
}
