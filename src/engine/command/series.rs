//! Series: pipelined commands of one name on one large collection, such as the HSETs of a bulk load. They run as one operation,
//! and their changes make one record. Each has the reply that it would have on its own. For eviction, they are one use of the key.
//!
//! The arguments of a series are those of its commands, end to end. Each command has the fewest that its arity allows.

use super::collections::{Changes, collection_at};
use super::execution::Execution;
use super::refusal::Refusal;
use super::spec::{CollectionRead, CommandSpec, Flags};
use crate::engine::resp::ReplyWriter;
use crate::engine::store::EntryKind;
use crate::engine::store::elements::{Element, Elements, HINTS_MAX};
use crate::engine::store::value::collection::Collection;
use std::slice::ChunksExact;

/// The most commands of a series.
pub const SERIES_LEN_MAX: usize = HINTS_MAX;
/// Elements that replies show are no longer than this, so that those of a series are short together.
const SHOWN_BYTES_MAX: usize = 1 << 10;

/// How a series of writes runs.
#[derive(Debug)]
pub struct SeriesWrite {
    /// The kind of the collection.
    pub kind: EntryKind,
    /// Writes a reply for each command: an integer or a bulk string. After a refusal nothing has changed, and the commands run
    /// one by one.
    pub exec: super::Exec,
}

impl CommandSpec {
    /// The kind of collection on which such commands run as a series, if they do.
    #[inline]
    pub fn series_kind(&self) -> Option<EntryKind> {
        self.series_write.map(|write| write.kind).or(self.collection_read.map(|read| read.kind))
    }

    /// Whether a command with these arguments may be part of a series.
    #[inline]
    pub fn joins_series(&self, args: &[&[u8]]) -> bool {
        args.len() == self.args_min() && (self.flags.has(Flags::FAST) || self.is_short_range(args))
    }

    /// Whether a series of such commands may run on these elements.
    pub fn allows_series(&self, elements: &Elements) -> bool {
        !self.flags.has(Flags::SHOWS) || elements.element_bytes_max() <= SHOWN_BYTES_MAX
    }

    /// The commands of a series.
    pub fn commands_of<'a>(&self, series: &'a [&'a [u8]]) -> ChunksExact<'a, &'a [u8]> {
        series.chunks_exact(self.args_min())
    }
}

/// Visits the commands of a series, each after the element that it names was prefetched.
#[inline(always)]
fn prefetched<'a>(
    spec: &CommandSpec,
    series: &'a [&'a [u8]],
    elements: &Elements,
    mut visit: impl FnMut(&'a [&'a [u8]]) -> Result<(), Refusal>,
) -> Result<(), Refusal> {
    let hints = elements.hints(spec.commands_of(series).filter_map(|args| spec.element_in(args)));
    spec.commands_of(series).enumerate().try_for_each(|(at, args)| {
        elements.follow(&hints, at);
        visit(args)
    })
}

/// Writes the replies to a series of reads.
///
/// # Errors
/// One of them is refused. The replies before it are written.
pub fn read_series(
    spec: &CommandSpec,
    read: &CollectionRead,
    series: &[&[u8]],
    elements: &Elements,
    mut reply: ReplyWriter<'_>,
) -> Result<(), Refusal> {
    let collection = Collection::of(elements);
    prefetched(spec, series, elements, |args| (read.reply)(&collection, args, &mut reply))
}

/// The length of the first of the replies to a series of writes.
pub fn first_reply_len(replies: &[u8]) -> usize {
    let line = replies.iter().position(|&byte| byte == b'\n').map_or(replies.len(), |end| end + 1);
    let digits = replies[..line].strip_prefix(b"$").and_then(|rest| rest.strip_suffix(b"\r\n"));
    let bulk = digits.and_then(super::parse_integer).and_then(|len| usize::try_from(len).ok());
    replies.len().min(line + bulk.map_or(0, |len| len + 2))
}

/// HSET of one field.
pub(super) fn hset(e: &mut Execution<'_, '_>) -> Result<(), Refusal> {
    let (key, mut changes) = (e.key(1), Changes::default());
    e.spec.commands_of(e.args).try_for_each(|args| changes.put(e, Element::new(args[2], args[3])))?;
    let adding = changes.make(e, key, EntryKind::Hash)?.adding;
    (0..e.spec.commands_of(e.args).len()).for_each(|at| e.reply.count(adding >> at & 1));
    Ok(())
}

/// SADD of one member. Those that are there already are not written again.
pub(super) fn sadd(e: &mut Execution<'_, '_>) -> Result<(), Refusal> {
    let (key, mut absent) = (e.key(1), arrayvec::ArrayVec::<_, SERIES_LEN_MAX>::new());
    let set = collection_at(e.keys, key, EntryKind::Set)?.and_then(|set| set.large());
    let set = set.ok_or(Refusal::NoSuchKey)?;
    prefetched(e.spec, e.args, set, |args| {
        absent.push(set.get(args[2]).is_none().then_some(args[2]));
        Ok(())
    })?;
    let mut changes = Changes::default();
    absent.iter().flatten().try_for_each(|member| changes.put(e, Element::new(member, b"")))?;
    // A member may be there twice.
    let mut adding = changes.make(e, key, EntryKind::Set)?.adding;
    for member in absent {
        e.reply.count(adding & u64::from(member.is_some()));
        adding >>= u32::from(member.is_some());
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn replies_are_told_apart_whatever_their_values_contain() {
        for first in [&b":12\r\n"[..], b"$0\r\n\r\n", b"$6\r\n\r\n:1\r\n\r\n", b"$-1\r\n"] {
            assert_eq!(first_reply_len(&[first, b"$1\r\na\r\n"].concat()), first.len());
            assert_eq!(first_reply_len(first), first.len());
        }
    }
}
