//! Builds a stream from its serialized parts: at once for RESTORE, or in steps for RD.XRESTORE.

use super::add::entry_fits;
use super::value::load_parts;
use super::{STREAM, WRITE, stream_at};
use crate::estimates;
use crate::rdb::{Items, refusal};
use ringdove_commands::command::{CommandError, CommandSpec, Events, Execution, Flags, Group};

#[rustfmt::skip] // One row per line.
pub(crate) const SPECS: &[CommandSpec] = &[
    CommandSpec::key(Group::RINGDOVE, "rd.xrestore", -3, WRITE.and(Flags::DENYOOM), parts, "0.2.0", "Add serialized parts to a stream, as `ringdove restore` does")
        .with_categories(&["keyspace", "dangerous"])
        .with_work(estimates::DECODE)
        .with_events(Events::Changed("restore")),
];

/// Replaces the value at the command's key by a stream.
pub(super) fn whole(e: &mut Execution<'_, '_>, items: &Items) -> Result<(), CommandError> {
    let (key, expire_at_ms, limits) = (e.key(1), e.default_expiry(), e.keys.context().limits);
    let mut update = load_parts(None, items.iter(), limits, entry_fits).map_err(refusal)?;
    e.keys.delete(key);
    e.keys.change(key, STREAM, update.bytes(), expire_at_ms);
    Ok(())
}

/// `RD.XRESTORE key part [part ...]` creates a stream from its first [parts](load_parts), or adds the next parts. The
/// commands of Redis cannot rebuild every state, such as a pending entry whose entry was deleted.
fn parts(e: &mut Execution<'_, '_>) -> Result<(), CommandError> {
    let (key, expire_at_ms, limits) = (e.key(1), e.default_expiry(), e.keys.context().limits);
    let existing = stream_at(e.keys, key)?;
    let mut update =
        load_parts(existing, e.args[2..].iter().copied(), limits, entry_fits).map_err(refusal)?;
    e.keys.change(key, STREAM, update.bytes(), expire_at_ms);
    e.reply.ok();
    Ok(())
}
