//! Commands on streams. `value/mod.rs` explains how a stream is stored.
//!
//! A command reads a `Stream`, collects final values in an `Update`, and applies the update. The primary
//! thus resolves `*`, `>` and all times, and the other replicas only see changed elements.
//!
//! `args.rs` parses IDs and options, and `reply.rs` writes entries. `trim.rs` serves XADD and XTRIM, `delivery.rs` hands
//! entries to consumers, and `lag.rs` calculates how far a group has read. The other files contain the commands.

mod add;
mod args;
mod claim;
mod delete;
mod delivery;
mod groups;
mod info;
mod lag;
mod pending;
mod ranges;
mod read;
mod reply;
pub(super) mod restore;
mod trim;
mod value;
pub(super) mod waiting;
mod work;

pub use value::{Entry, GroupId, Pending, Stream, StreamId};

use crate::DataType;
use ringdove_commands::command::{self, CommandError, ElementArg, Execution, Flags};
use ringdove_core::key::KeyRef;
use ringdove_core::notifications::Classes;
use ringdove_store::elements::Order;
use ringdove_store::{EntryKind, Keyspace, Shape};
use std::borrow::Cow;
use value::{Group, Update};

/// The kind of streams.
pub const STREAM: EntryKind = EntryKind::new(6);
const G: command::Group = command::Group {
    element: Some(ElementArg::Absent),
    records_deliveries: true,
    ..command::Group::of_type("stream", "@stream", Classes::STREAM, &[STREAM])
};

pub(crate) const TYPE: DataType = DataType {
    name: "stream",
    kind: STREAM,
    shape: Shape::Elements(Order::Name),
    group: G,
    encoding: |_| "stream",
    rdb: Some(&value::RDB),
    commands: &[
        add::SPECS,
        ranges::SPECS,
        delete::SPECS,
        read::SPECS,
        waiting::SPECS,
        groups::SPECS,
        pending::SPECS,
        claim::SPECS,
        info::SPECS,
    ],
    example_writes: "XADD $key * f $text; XGROUP CREATE $key g$n 0; XREADGROUP GROUP g$n c COUNT 1 STREAMS $key >",
    example_read: "XRANGE $key - +",
};

/// A read that returns entries or names.
const READ: Flags = Flags::READONLY.and(Flags::RETURNS_VALUES);
const WRITE: Flags = Flags::WRITE;

/// The stream at a key, if there is one. Refuses a value of another kind.
#[inline]
fn stream_at<'k>(keys: &'k mut Keyspace<'_>, key: KeyRef<'_>) -> Result<Option<Stream<'k>>, CommandError> {
    keys.value(key).map(|value| Stream::of(&value).ok_or(CommandError::WrongType)).transpose()
}

/// The stream at a key and one of its groups, if both exist.
#[inline]
fn find_group<'k>(
    keys: &'k mut Keyspace<'_>,
    key: KeyRef<'_>,
    name: &[u8],
) -> Result<Option<(Stream<'k>, Group)>, CommandError> {
    Ok(stream_at(keys, key)?.and_then(|stream| Some((stream, stream.group(name)?))))
}

/// Like [`find_group`], but refuses if the stream or the group is missing.
fn group_at<'k>(
    keys: &'k mut Keyspace<'_>,
    key: KeyRef<'_>,
    name: &[u8],
) -> Result<(Stream<'k>, Group), CommandError> {
    find_group(keys, key, name)?.ok_or_else(|| no_key_or_group(key, name, ""))
}

fn no_key_or_group(key: KeyRef<'_>, name: &[u8], suffix: &str) -> CommandError {
    let (key, name) = (quoted(key.key), quoted(name));
    CommandError::Text(format!("NOGROUP No such key '{key}' or consumer group '{name}'{suffix}"))
}

fn no_group(key: KeyRef<'_>, name: &[u8]) -> CommandError {
    let (key, name) = (quoted(key.key), quoted(name));
    CommandError::Text(format!("NOGROUP No such consumer group '{name}' for key name '{key}'"))
}

/// The start of an argument, for an error text.
fn quoted(arg: &[u8]) -> Cow<'_, str> {
    String::from_utf8_lossy(&arg[..arg.len().min(1_024)])
}

/// Refuses the name of a group or a consumer if it is longer than a key may be.
fn check_name(e: &Execution<'_, '_>, name: &[u8]) -> Result<(), CommandError> {
    match e.keys.context().limits.key_bytes_max as usize {
        bytes_max if name.len() > bytes_max => Err(CommandError::limit(format_args!(
            "group or consumer name exceeds maximum allowed size ({bytes_max} bytes)"
        ))),
        _ => Ok(()),
    }
}

/// Applies an update to a key that is missing or holds a stream. An empty update writes nothing.
fn apply(e: &mut Execution<'_, '_>, key: KeyRef<'_>, update: &mut Update) {
    let changes = update.bytes();
    if !changes.is_empty() {
        let expire_at_ms = e.default_expiry();
        e.keys.change(key, STREAM, changes, expire_at_ms);
    }
}

/// Sends a keyspace event. Call this after the change, so that the event waits until the change is committed.
fn notify(e: &mut Execution<'_, '_>, event: &'static str, key: KeyRef<'_>) {
    e.keys.notify(Classes::STREAM, event, &key);
}
