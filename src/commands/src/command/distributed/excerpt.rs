//! Excerpts: the parts of a value that a partition lends to a command in another partition.
//!
//! `LMOVE` only touches the ends of its lists, and `RENAME` only needs to know whether its destination exists. Such a
//! command runs on a small collection that has the same kind, the same expiry and the relevant elements. Its effects
//! name single elements or replace the whole value, so they are the same as on the complete value. An excerpt always
//! keeps at least one element that the command does not remove, unless the command empties the complete value too.
//!
//! A row of the command table chooses one of this file's functions with `with_excerpts`. The default is `whole`.

use crate::command::error::CommandError;
use crate::command::events::Misses;
use crate::command::execution::Execution;
use crate::command::number::pop_count;
use crate::command::spec::{CommandSpec, Flags, Group};
use crate::command::work::{READ_STEPS, Work};
use ringdove_store::elements::{Change, Element, packed};
use ringdove_store::record::{self, Effect};
use ringdove_store::value::collection::Collection;
use ringdove_store::{EntryKind, EntryView};

/// The elements of a collection that a command needs. The contents of a string are never part of an excerpt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Excerpt<'a> {
    /// The number of elements from each end; at least 1.
    pub ends: usize,
    /// The name of one more element.
    pub member: Option<&'a [u8]>,
}

/// Returns the excerpt that a command needs of its key number `index`, or `None` if it needs the whole value.
pub type Excerpts = for<'a> fn(args: &[&'a [u8]], index: usize) -> Option<Excerpt<'a>>;

/// Shows whether a key exists, and its kind and expiry.
pub(super) const PRESENCE: Excerpt<'static> = Excerpt { ends: 1, member: None };

#[rustfmt::skip] // One row per line.
pub(in crate::command) const SPECS: &[CommandSpec] = &[
    CommandSpec::key(Group::RINGDOVE, "rd.excerpt", -3, Flags::READONLY.and(Flags::RETURNS_VALUES), excerpt, "0.2.0", "Read a number of elements from each end of a value, and optionally one member, as records. For internal use")
        .with_flags(Flags::LENDS)
        .with_work(Work::Custom(|e| e.first().part(2 * pop_count(e.args[2]).unwrap_or(0).min(usize::MAX / 2) as u64, READ_STEPS)))
        .with_misses(Misses::Never),
];

/// The command needs the whole value of each key.
pub(in crate::command) fn whole<'a>(_: &[&'a [u8]], _: usize) -> Option<Excerpt<'a>> {
    None
}

/// The command replaces the value of its first key.
pub fn replaces_first<'a>(_: &[&'a [u8]], index: usize) -> Option<Excerpt<'a>> {
    (index == 0).then_some(PRESENCE)
}

/// The command replaces the values of all keys but the first.
pub fn replaces_others<'a>(_: &[&'a [u8]], index: usize) -> Option<Excerpt<'a>> {
    (index > 0).then_some(PRESENCE)
}

/// The command replaces the values of all its keys.
pub fn replaces_all<'a>(_: &[&'a [u8]], _: usize) -> Option<Excerpt<'a>> {
    Some(PRESENCE)
}

/// The command pushes or pops at the ends of its collections. It pops one element, unless it ends with a COUNT option.
pub fn ends<'a>(args: &[&'a [u8]], _: usize) -> Option<Excerpt<'a>> {
    let count: usize = match args {
        [.., option, count] if option.eq_ignore_ascii_case(b"COUNT") => pop_count(count).unwrap_or(1),
        _ => 1,
    };
    Some(Excerpt { ends: count.max(1), member: None })
}

/// The command only adds or removes the member that is its last argument.
pub fn last_member<'a>(args: &[&'a [u8]], _: usize) -> Option<Excerpt<'a>> {
    Some(Excerpt { member: args.last().copied(), ..PRESENCE })
}

/// `RD.EXCERPT key ends [member]` replies with a record that creates the excerpt. As for `RD.RECORDS`, the reply is null
/// if the key does not exist, and a number if the excerpt is too long.
fn excerpt(e: &mut Execution<'_, '_>) -> Result<(), CommandError> {
    let (key, ends) = (e.lent_key(1), pop_count(e.args[2])?.max(1));
    let Some(view @ EntryView { map, key, value, expire_at_ms, version, .. }) = e.keys.peek(key) else {
        e.reply.null();
        return Ok(());
    };
    let (kind, mut elements): (EntryKind, Vec<u8>) = (value.kind(), Vec::new());
    for element in value.collection(kind).iter().flat_map(|all| select(all, ends, e.args.get(3).copied())) {
        // The key is alive, and must stay so even if the chosen fields of a hash have expired.
        packed::push(&Change::Put(Element { expire_at_ms: 0, ..element }), &mut elements);
        if elements.len() > super::BYTES_MAX {
            e.reply.count(elements.len() as u64);
            return Ok(());
        }
    }
    let mut records: Vec<u8> = Vec::new();
    match kind.is_collection() || kind == EntryKind::STRING {
        true => record::encode(
            &Effect::Put { map, key, value: &elements, kind, expire_at_ms, version },
            &mut records,
        ),
        false => view.each_effect(|effect| record::encode(effect, &mut records)),
    }
    e.reply.bulk(&records);
    Ok(())
}

fn select<'v>(all: &Collection<'v>, ends: usize, member: Option<&[u8]>) -> impl Iterator<Item = Element<'v>> {
    let len: usize = all.positions();
    let last = (len > ends).then(|| all.iter_from((len - ends).max(ends))).into_iter().flatten();
    all.iter_from(0).take(ends).chain(last).chain(member.and_then(|name| all.get(name)))
}
