//! Computes upper bounds on the bytes that a transaction writes and on the size of its reply, before any command runs.
//! The reply must fit in one message. While the cluster uses the protocol of the first release (`Level::FIRST`), the
//! records for the replicas must also fit in one message.
//!
//! The bounds exclude reads of collections, because most such reads return only a small part of the collection.
//! Instead, their replies are [measured](Part::is_measured) after they have run.

use super::Part;
use crate::command::error::CommandError;
use crate::command::size::ElementBound;
use crate::command::spec::{CommandSpec, Flags};
use ringdove_core::hashed_map::HashedMap;
use ringdove_core::ids::MapId;
use ringdove_core::key::KeyRef;
use ringdove_core::key_spec::{Access, Changes};
use ringdove_core::limits::OPERATION_BYTES_MAX;
use ringdove_store::record::OPERATION_RECORDS_BYTES_MAX;
use ringdove_store::{Keyspace, ReplyLen};
use std::collections::HashSet;

/// An upper bound on the overhead of a record, a lock or a reply, excluding keys and values. It also bounds the length
/// of an error.
const OVERHEAD_BYTES: usize = 128;
/// Commands such as HEXPIRE and BITFIELD reply with numbers, which exceed their arguments by at most this many bytes per
/// argument.
const ARGUMENT_REPLY_BYTES: usize = 8;
/// A command that stores a value may write its key twice: once to delete an expired entry, and once in the new entry.
/// [`OVERHEAD_BYTES`] already covers this many bytes of the second occurrence.
const KEY_OVERHEAD_BYTES: usize = 64;
/// The maximum bytes of records that a transaction may write. It leaves room for the deduplication record of an
/// exactly-once write.
pub(in crate::command) const WRITTEN_BYTES_MAX: usize = OPERATION_RECORDS_BYTES_MAX - (128 << 10);
/// Estimated lengths are capped at this value, which is far above the limits, so that their sums can't overflow.
const LEN_MAX: usize = 1 << 30;

/// The size of a transaction, in bytes.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Size {
    /// The size of the records that the transaction writes.
    pub written: usize,
    /// The size of the reply.
    pub replied: usize,
}

/// Returns upper bounds on the records and the reply of these commands, if they run in order. The bound on the records
/// includes the `watched` keys, because looking up a key deletes its entry if that has expired.
///
/// # Errors
/// If either bound exceeds the size of a message.
pub(super) fn check<'a>(
    watched: impl Iterator<Item = &'a [u8]>,
    parts: &[Part<'_>],
    keys: &Keyspace<'_>,
    map: MapId,
) -> Result<Size, CommandError> {
    let of_watched = watched.map(|key| key.len() + OVERHEAD_BYTES).sum();
    let mut size = Size { written: of_watched, replied: OVERHEAD_BYTES };
    let needs_lengths = parts.iter().any(|part| part.returns_values() || part.spec.extends(part.args));
    // The maximum length that the value of each key may have at this point.
    let mut lengths = HashedMap::<ReplyLen>::default();
    for part in parts {
        let Part { spec, args } = part;
        let bytes: usize = args.iter().map(|arg| arg.len()).sum();
        let key_count = spec.keys.of(args).count();
        size.replied += bytes + args.len() * ARGUMENT_REPLY_BYTES + (1 + key_count) * OVERHEAD_BYTES;
        if !needs_lengths {
            size.written += written(spec, args, 0);
            continue;
        }
        if part.stores_sets() {
            size.written += written(spec, args, 0);
            note_stored(&mut lengths, spec.keys.of(args).map(|key| KeyRef::new(map, key)), keys);
            continue;
        }
        let (mut stored, mut longest_stored, mut longest_element) = (0, 0, 0);
        let elements_max = spec.elements.of(args);
        for (key, access) in spec.accesses(args).map(|(key, access)| (KeyRef::new(map, key), access)) {
            let length = *lengths.entry(key.hash).or_insert_with(|| keys.reply_len(&key));
            // The old value of a destination key doesn't count, because the command replaces it.
            if access == Access::Write && spec.changes != Changes::All {
                continue;
            }
            longest_element = longest_element.max(length.element);
            let length = length.whole.min(length.element.saturating_mul(elements_max));
            stored += length;
            longest_stored = longest_stored.max(length);
        }
        size.written += written(spec, args, longest_stored);
        let longest = bytes.max((spec.size)(args, longest_stored)) + OVERHEAD_BYTES;
        if part.returns_values() {
            // INCRBYFLOAT replies with the value that it writes.
            size.replied += stored.max(longest) + part.repeated_elements() * longest_element;
        }
        if spec.is_write() {
            for (key, _) in spec.accesses(args).filter(|&(_, access)| access == Access::Write) {
                let length = lengths.entry(KeyRef::new(map, key).hash).or_default();
                let new = bytes.max((spec.size)(args, 0)) + OVERHEAD_BYTES;
                // A command on a bounded number of elements writes new elements, or moves one from another key.
                let (element, added) = match elements_max {
                    usize::MAX => (longest, new),
                    _ => (longest_element.max(new), longest),
                };
                let grows = spec.group.element.is_some() && spec.flags.has(Flags::DENYOOM);
                length.whole = (length.whole + if grows { added } else { 0 }).max(longest).min(LEN_MAX);
                length.element = length.element.max(element).min(LEN_MAX);
            }
        }
    }
    if size.written > WRITTEN_BYTES_MAX || size.replied > OPERATION_BYTES_MAX {
        return Err(CommandError::err(
            "the transaction is too large: its writes and its reply are limited to 64 MiB each; send fewer commands at a time",
        ));
    }
    Ok(size)
}

/// Updates `lengths` for a command that may store a combination of sets. The first key in `named` is the destination,
/// and the others are the sources.
fn note_stored<'k>(
    lengths: &mut HashedMap<ReplyLen>,
    mut named: impl Iterator<Item = KeyRef<'k>>,
    keys: &Keyspace<'_>,
) {
    let Some(to) = named.next() else { return };
    let mut length_of = |key: &KeyRef<'_>| *lengths.entry(key.hash).or_insert_with(|| keys.reply_len(key));
    let (old, mut new) = (length_of(&to), ReplyLen::default());
    for key in named {
        // Count a source twice if it is not also the destination, because their members may gain scores in the
        // destination.
        let (source, times) = (length_of(&key), if key.key == to.key { 1 } else { 2 });
        new.whole = (new.whole + times * source.whole).min(LEN_MAX);
        new.element = new.element.max(source.element + OVERHEAD_BYTES).min(LEN_MAX);
    }
    // The destination keeps its old value if the command fails.
    let combined = ReplyLen { whole: new.whole.max(old.whole), element: new.element.max(old.element) };
    lengths.insert(to.hash, combined);
}

/// The maximum bytes of records that a command writes, if the longest value at its keys has `stored` bytes.
pub(in crate::command) fn written(spec: &CommandSpec, args: &[&[u8]], stored: usize) -> usize {
    let bytes: usize = args.iter().map(|arg| arg.len()).sum();
    let puts = (spec.size)(args, 1) > 0;
    let around =
        |key: &[u8]| OVERHEAD_BYTES + if puts { key.len().saturating_sub(KEY_OVERHEAD_BYTES) } else { 0 };
    bytes.max((spec.size)(args, stored)) + spec.keys.of(args).map(around).sum::<usize>()
}

impl Part<'_> {
    /// True if the reply may contain stored values whose size must be estimated in advance.
    fn returns_values(&self) -> bool {
        let is_excluded = self.is_measured() && !self.spec.is_write();
        let Part { spec, args } = self;
        let has_options = args.len() > spec.args_min();
        let returns_values = spec.flags.has(Flags::RETURNS_VALUES)
            || (has_options && spec.flags.has(Flags::OPTION_RETURNS_VALUES));
        returns_values && !is_excluded
    }

    /// An upper bound on how often the command returns an element that it has already returned, as HGETEX can.
    fn repeated_elements(&self) -> usize {
        let mut seen = HashSet::new();
        match self.spec.elements {
            ElementBound::Named => self.args.iter().skip(4).filter(|arg| !seen.insert(**arg)).count(),
            ElementBound::All | ElementBound::Count | ElementBound::Zero => 0,
        }
    }

    /// Whether the reply is measured when the command has run, and replaced by an error if it is too long.
    pub(super) fn is_measured(&self) -> bool {
        let reads_elements = self.spec.group.element.is_some() && !self.spec.is_write();
        self.spec.flags.has(Flags::UNBOUNDED) || reads_elements
    }

    /// True if the command's records may exceed the estimate. A command that removes, moves or combines elements names
    /// each of them in its records, but usually affects far fewer elements than it could. Exceeding the estimate is
    /// safe, because nodes that support collections accept records of any length.
    pub(super) fn has_unbounded_writes(&self) -> bool {
        let flags = self.spec.flags;
        let removes = self.spec.group.element.is_some() && !flags.has(Flags::DENYOOM);
        flags.has_any(Flags::UNBOUNDED | Flags::UNBOUNDED_WRITES) || removes || self.stores_sets()
    }

    /// True for SUNIONSTORE, ZRANGESTORE and similar commands.
    fn stores_sets(&self) -> bool {
        self.spec.group.element.is_some() && self.spec.changes == Changes::First
    }
}
