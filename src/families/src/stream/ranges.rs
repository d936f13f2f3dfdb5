//! XLEN, XRANGE and XREVRANGE.

use super::args::{self, is};
use super::{G, READ, reply, stream_at, work};
use ringdove_commands::command::{CommandError, CommandSpec, Execution, Flags, KeyUse};

#[rustfmt::skip] // One row per line.
pub(crate) const SPECS: &[CommandSpec] = &[
    CommandSpec::key(G, "xlen", 2, Flags::READONLY.and(Flags::FAST), xlen, "5.0.0", "Count a stream's entries; returns 0 for a missing key")
        .with_key_use(KeyUse::LOOK),
    CommandSpec::key(G, "xrange", -4, READ, |e| range(e, false), "5.0.0", "Read the entries between two IDs, oldest first")
        .with_work(work::RANGE),
    CommandSpec::key(G, "xrevrange", -4, READ, |e| range(e, true), "5.0.0", "Read the entries between two IDs, newest first")
        .with_work(work::REVERSE_RANGE),
];

fn xlen(e: &mut Execution<'_, '_>) -> Result<(), CommandError> {
    let key = e.key(1);
    e.reply.count(stream_at(e.keys, key)?.map_or(0, |stream| stream.len() as u64));
    Ok(())
}

fn range(e: &mut Execution<'_, '_>, is_reversed: bool) -> Result<(), CommandError> {
    let (first, last) = if is_reversed { (e.args[3], e.args[2]) } else { (e.args[2], e.args[3]) };
    let (ids, mut count) = (args::range(first, last)?, usize::MAX);
    for option in e.args[4..].chunks(2) {
        match option {
            [word, number] if is(word, "COUNT") => count = args::count(number)?,
            _ => return Err(CommandError::Syntax),
        }
    }
    let (key, start, out) = (e.key(1), e.reply.out.len(), &mut e.reply);
    match stream_at(e.keys, key)? {
        None => out.array(0),
        Some(_) if count == 0 => out.null_array(),
        Some(stream) if is_reversed => {
            reply::all(out, start, stream.entries_rev(ids).take(count), reply::entry)?
        }
        Some(stream) => reply::all(out, start, stream.entries(ids).take(count), reply::entry)?,
    }
    Ok(())
}
