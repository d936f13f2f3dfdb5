//! XADD, XTRIM and XSETID.

use super::args::{self, is};
use super::reply::{self, DELIVERY_BYTES_MAX};
use super::trim::{Trim, block_len_max};
use super::value::{Stream, StreamId, Update};
use super::{G, WRITE, apply, notify, stream_at, work};
use ringdove_commands::command::{CommandError, CommandSpec, Events, Execution, Flags, KeyUse};
use ringdove_core::mutants::Mutant;
use ringdove_core::notifications::Classes;

const GROW: Flags = WRITE.and(Flags::DENYOOM).and(Flags::FAST);

#[rustfmt::skip] // One row per line.
pub(crate) const SPECS: &[CommandSpec] = &[
    CommandSpec::key(G, "xadd", -5, GROW, xadd, "5.0.0", "Write an entry at the end of a stream, and optionally trim the stream; returns the entry's ID")
        .with_key_use(KeyUse::UPDATE)
        .with_bounded(|_| true)
        .with_work(work::TRIM)
        .with_events(Events::Direct),
    CommandSpec::key(G, "xtrim", -4, WRITE.and(Flags::METERED), xtrim, "5.0.0", "Drop a stream's oldest entries, down to a length or up to an ID; returns how many were dropped")
        .with_key_use(KeyUse::DELETE_PART)
        .with_work(work::TRIM)
        .with_events(Events::Direct),
    CommandSpec::key(G, "xsetid", -3, GROW, xsetid, "5.0.0", "Overwrite a stream's last ID, and optionally its counters")
        .with_key_use(KeyUse::UPDATE)
        .with_events(Events::Changed("xsetid")),
    CommandSpec::key(G, "xcfgset", -2, Flags::FAST, refuse_producers, "8.6.0", "Not supported: configure idempotent producers")
        .with_categories(&["stream", "write"])
        .with_key_use(KeyUse::UPDATE),
    CommandSpec::key(G, "xidmprecord", 5, Flags::FAST, refuse_producers, "8.6.2", "Not supported: record an entry of an idempotent producer")
        .with_categories(&["stream", "write"])
        .with_key_use(KeyUse::UPDATE),
];

/// The maximum size of an entry in a reply. The margin lets every entry fit into a delivery, and into a record
/// together with the elements before the entry.
const ENTRY_BYTES_MAX: usize = DELIVERY_BYTES_MAX - (1 << 20);
/// An upper bound on the bytes around a field or a value in a reply.
const FRAMING_BYTES: usize = 16;

fn refuse_producers(_: &mut Execution<'_, '_>) -> Result<(), CommandError> {
    Err(CommandError::err("idempotent producers (IDMP, IDMPAUTO, XCFGSET, XIDMPRECORD) are not supported"))
}

/// The ID argument of XADD.
#[derive(Clone, Copy, PartialEq, Eq)]
enum NewId {
    /// `*`
    Auto,
    /// `ms-*`
    AutoSeq(u64),
    Exact(StreamId),
}

impl NewId {
    fn parse(text: &[u8]) -> Result<NewId, CommandError> {
        match text {
            b"*" => Ok(NewId::Auto),
            [ms @ .., b'-', b'*'] => args::id_part(ms).map(NewId::AutoSeq),
            _ => args::id(text).map(NewId::Exact),
        }
    }

    /// The ID of an entry that follows the ID `last`.
    fn after(self, last: StreamId, now_ms: u64) -> Result<StreamId, CommandError> {
        let next = last.next().ok_or_else(|| {
            CommandError::err("The stream has exhausted the last possible ID, unable to add more items")
        })?;
        match self {
            NewId::Auto => Ok(next.max(StreamId { ms: now_ms, seq: 0 })),
            NewId::AutoSeq(ms) if ms >= next.ms => Ok(next.max(StreamId { ms, seq: 0 })),
            NewId::Exact(id) if id >= next => Ok(id),
            _ => Err(CommandError::err(
                "The ID specified in XADD is equal or smaller than the target stream top item",
            )),
        }
    }
}

/// `XADD key [NOMKSTREAM] [trimming options] id field value [field value ...]`
fn xadd(e: &mut Execution<'_, '_>) -> Result<(), CommandError> {
    let (mut rest, mut trim, mut may_create) = (&e.args[2..], Trim::default(), true);
    let new_id = loop {
        if rest.first().is_some_and(|word| *word != b"*") && trim.take_option(&mut rest)? {
            continue;
        }
        match rest.split_off_first() {
            Some(word) if is(word, "NOMKSTREAM") => may_create = false,
            Some(word) if is(word, "IDMP") || is(word, "IDMPAUTO") => return refuse_producers(e),
            Some(word) => break NewId::parse(word)?,
            None => break NewId::Auto,
        }
    };
    trim.check(false)?;
    if rest.is_empty() || rest.len() % 2 == 1 {
        return Err(CommandError::Arity(e.spec.name));
    }
    if new_id == NewId::Exact(StreamId::MIN) {
        return Err(CommandError::err("The ID specified in XADD must be greater than 0-0"));
    }
    check_entry(e, rest)?;

    let trusts_clock = e.keys.mutation.is(Mutant::StreamIdFromClock);
    let (key, now_ms) = (e.key(1), if trusts_clock { e.keys.now_ms() } else { e.keys.monotonic_ms() });
    let block_len_max = block_len_max(e);
    let found = stream_at(e.keys, key)?;
    let (is_new, stream) = (found.is_none(), found.unwrap_or(Stream::EMPTY));
    if is_new && !may_create {
        e.reply.null();
        return Ok(());
    }
    let (header, mut update) = (stream.header(), Update::default());
    let id = match new_id {
        NewId::Auto if trusts_clock && now_ms != header.last_id.ms => StreamId { ms: now_ms, seq: 0 },
        _ => new_id.after(header.last_id, now_ms)?,
    };
    update.append(&stream, header, id, rest, block_len_max);
    apply(e, key, &mut update);
    if is_new {
        e.keys.notify(Classes::NEW, "new", &key);
    }
    notify(e, "xadd", key);
    trim.run(e, key)?;
    reply::id(&mut e.reply, id);
    Ok(())
}

/// Whether the fields and values of an entry are within [`ENTRY_BYTES_MAX`].
pub(crate) fn entry_fits(pairs: &[&[u8]]) -> bool {
    pairs.iter().map(|text| text.len() + FRAMING_BYTES).sum::<usize>() <= ENTRY_BYTES_MAX
}

fn check_entry(e: &Execution<'_, '_>, pairs: &[&[u8]]) -> Result<(), CommandError> {
    pairs.iter().try_for_each(|text| e.check_value_len(text.len()))?;
    if !entry_fits(pairs) {
        return Err(CommandError::limit(format_args!(
            "stream entry exceeds maximum allowed size ({ENTRY_BYTES_MAX} bytes)"
        )));
    }
    Ok(())
}

fn xtrim(e: &mut Execution<'_, '_>) -> Result<(), CommandError> {
    let (key, mut rest, mut trim) = (e.key(1), &e.args[2..], Trim::default());
    while trim.take_option(&mut rest)? {}
    if !rest.is_empty() {
        return Err(CommandError::Syntax);
    }
    trim.check(true)?;
    let removed = trim.run(e, key)?;
    e.reply.count(removed as u64);
    Ok(())
}

/// `XSETID key last-id [ENTRIESADDED count] [MAXDELETEDID id]`
fn xsetid(e: &mut Execution<'_, '_>) -> Result<(), CommandError> {
    let too_small = |what, than| {
        Err(CommandError::err(format_args!("The {what} specified in XSETID is smaller than {than}")))
    };
    let (key, last_id) = (e.key(1), args::id(e.args[2])?);
    let (mut entries_added, mut max_deleted_id) = (None, StreamId::MIN);
    for option in e.args[3..].chunks(2) {
        match option {
            [word, count] if is(word, "ENTRIESADDED") => {
                entries_added = Some(args::unsigned(count, "entries_added must be positive")?);
            }
            [word, id] if is(word, "MAXDELETEDID") => max_deleted_id = args::id(id)?,
            _ => return Err(CommandError::Syntax),
        }
        if last_id < max_deleted_id {
            return too_small("ID", "the provided max_deleted_entry_id");
        }
    }
    let stream = stream_at(e.keys, key)?.ok_or(CommandError::NoSuchKey)?;
    let (mut header, mut update) = (stream.header(), Update::default());
    if last_id < header.max_deleted_id {
        return too_small("ID", "current max_deleted_entry_id");
    }
    if Some(last_id) < stream.last_entry_id() {
        return too_small("ID", "the target stream top item");
    }
    if entries_added.is_some_and(|added| added < stream.len() as u64) {
        return too_small("entries_added", "the target stream length");
    }
    header.last_id = last_id;
    header.entries_added = entries_added.unwrap_or(header.entries_added);
    if max_deleted_id != StreamId::MIN {
        header.max_deleted_id = max_deleted_id;
    }
    update.set_header(&header);
    apply(e, key, &mut update);
    e.reply.ok();
    Ok(())
}
