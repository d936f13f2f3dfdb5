//! Code shared by the commands on hashes, lists, sets and sorted sets.

use super::error::{CommandError, REPLY_BYTES_MAX};
use super::execution::Execution;
use super::keys::scan::ScanArgs;
use super::set::order::{ascending, is_small_integer_set};
use super::spec::CollectionRead;
use arrayvec::ArrayVec;
use ringdove_core::glob::glob_matches;
use ringdove_core::ids::Level;
use ringdove_core::key::KeyRef;
use ringdove_core::number::parse_integer;
use ringdove_core::random::next_random;
use ringdove_core::resp::{Proto, ReplyWriter};
use ringdove_store::elements::{Change, Changed, Element, Elements, packed};
use ringdove_store::value::collection::Collection;
use ringdove_store::value::sorted_set::Score;
use ringdove_store::{EntryKind, Keyspace};
use std::collections::HashSet;
use std::ops::Range;

/// The minimum number of sorted set members for a range delete, which removes a whole range with one record. Shorter
/// ranges are removed member by member, because updating the digest after a range delete may require hashing the groups
/// of members at both ends of the range.
const RANGE_DELETE_MEMBERS_MIN: usize = 512;
/// The minimum number of list items for a range delete. The minimum is low because ranges are deleted at the ends of a
/// list, where only the removed items have to be hashed to update the digest.
const RANGE_DELETE_ITEMS_MIN: usize = 2;
/// The size of the first allocation, once the changes of a command no longer fit on the stack.
const HEAP_BYTES_MIN: usize = 1 << 10;

/// The collection at a key, if there is one. Refuses a value of another kind.
#[inline]
pub(super) fn collection_at<'k>(
    keys: &'k mut Keyspace<'_>,
    key: KeyRef<'_>,
    kind: EntryKind,
) -> Result<Option<Collection<'k>>, CommandError> {
    let now_ms = keys.now_ms();
    let collection = keys.value(key).map(|value| value.collection(kind).ok_or(CommandError::WrongType));
    Ok(collection.transpose()?.map(|collection| collection.at_time(now_ms)))
}

/// Changes to a collection that a command is about to make.
#[derive(Default)]
pub(super) struct Changes {
    /// Holds the encoded changes while they fit. After that, they move to `heap`. Most commands change one short
    /// element, and so allocate nothing.
    stack: ArrayVec<u8, 64>,
    heap: Vec<u8>,
}

impl Changes {
    #[inline(always)]
    fn push(&mut self, change: &Change<'_>) {
        if self.heap.capacity() == 0 {
            let mut header = packed::Header::new();
            let [header, name, value] = packed::encode(change, &mut header);
            if header.len() + name.len() + value.len() <= self.stack.remaining_capacity() {
                header.iter().for_each(|&byte| self.stack.push(byte));
                let _fits =
                    self.stack.try_extend_from_slice(name).and(self.stack.try_extend_from_slice(value));
                return;
            }
            self.spill();
        }
        packed::push(change, &mut self.heap);
    }

    #[inline(never)]
    fn spill(&mut self) {
        self.heap.reserve(HEAP_BYTES_MIN);
        self.heap.extend_from_slice(&self.stack);
    }

    fn bytes(&self) -> &[u8] {
        if self.heap.is_empty() { &self.stack } else { &self.heap }
    }

    /// Adds or replaces an element. Refuses an element whose name or value is too long.
    #[inline(always)]
    pub fn put(&mut self, e: &Execution<'_, '_>, element: Element<'_>) -> Result<(), CommandError> {
        let bytes_max = e.keys.context().limits.key_bytes_max as usize;
        if element.name.len() > bytes_max {
            return Err(CommandError::ElementTooLong { bytes_max });
        }
        e.check_value_len(element.value.len())?;
        self.push(&Change::Put(element));
        Ok(())
    }

    /// Removes the element of this name.
    #[inline]
    pub fn remove(&mut self, name: &[u8]) {
        self.push(&Change::Remove(name));
    }

    /// Like [`put`](Changes::put), but without the length checks, for an element that is already stored somewhere.
    pub fn put_unchecked(&mut self, element: Element<'_>) {
        self.push(&Change::Put(element));
    }

    /// Refuses the changes if the cluster's level (the set of protocol features that all members support) does not
    /// include collections.
    fn check(&self, e: &Execution<'_, '_>) -> Result<(), CommandError> {
        if self.bytes().is_empty() || e.keys.context().level >= Level(3) {
            return Ok(());
        }
        Err(CommandError::err(
            "this type of value can be used once all nodes of the cluster run ringdove 0.1.1 or later",
        ))
    }

    /// Applies the changes, or refuses if the key holds a value of another kind. If there are no changes, nothing is
    /// checked or replicated.
    #[inline(always)]
    pub fn apply(
        self,
        e: &mut Execution<'_, '_>,
        key: KeyRef<'_>,
        kind: EntryKind,
    ) -> Result<Changed, CommandError> {
        self.check(e)?;
        if self.bytes().is_empty() {
            return Ok(Changed::default());
        }
        let expire_at_ms = e.default_expiry();
        e.keys.change(key, kind, self.bytes(), expire_at_ms).ok_or(CommandError::WrongType)
    }
}

/// If the reply that begins at `start` has become too long, removes it from the output and returns an error.
pub(super) fn check_reply_len(reply: &mut ReplyWriter<'_>, start: usize) -> Result<(), CommandError> {
    if reply.out.len() - start <= REPLY_BYTES_MAX {
        return Ok(());
    }
    reply.out.truncate(start);
    Err(CommandError::ReplyTooLong)
}

/// HLEN, LLEN, SCARD and ZCARD: the number of elements.
pub(super) fn len(e: &mut Execution<'_, '_>, kind: EntryKind) -> Result<(), CommandError> {
    let key = e.key(1);
    let len = collection_at(e.keys, key, kind)?.as_ref().map_or(0, Collection::len);
    e.reply.count(len as u64);
    Ok(())
}

/// Runs a command that has a [`CollectionRead`], where an absent key is an empty collection.
pub(super) fn read(e: &mut Execution<'_, '_>) -> Result<(), CommandError> {
    let &CollectionRead { kind, reply } = e.spec.collection_read.expect("its row names the read");
    let key = e.key(1);
    reply(&collection_at(e.keys, key, kind)?.unwrap_or(Collection::EMPTY), e.args, &mut e.reply)
}

/// HEXISTS and SISMEMBER: whether there is an element of this name.
pub(super) fn contains(
    all: &Collection<'_>,
    args: &[&[u8]],
    reply: &mut ReplyWriter<'_>,
) -> Result<(), CommandError> {
    reply.integer(i64::from(all.get(args[2]).is_some()));
    Ok(())
}

/// HDEL, SREM and ZREM: removes the elements of these names.
pub(super) fn remove(e: &mut Execution<'_, '_>, kind: EntryKind) -> Result<(), CommandError> {
    let (key, mut changes) = (e.key(1), Changes::default());
    if let Some(collection) = collection_at(e.keys, key, kind)? {
        let existing = e.args[2..].iter().filter(|name| collection.get(name).is_some());
        existing.for_each(|name| changes.remove(name));
    }
    let removed = changes.apply(e, key, kind)?.removed;
    e.reply.count(removed as u64);
    Ok(())
}

/// Removes the elements at these positions of a list or a stream, or the members of these ranks of a sorted set.
pub(super) fn remove_range(
    e: &mut Execution<'_, '_>,
    key: KeyRef<'_>,
    kind: EntryKind,
    positions: Range<usize>,
) -> Result<(), CommandError> {
    let range_delete_len_min =
        if kind == EntryKind::SortedSet { RANGE_DELETE_MEMBERS_MIN } else { RANGE_DELETE_ITEMS_MIN };
    if positions.is_empty()
        || (positions.len() >= range_delete_len_min && e.keys.delete_range(key, positions.clone()))
    {
        return Ok(());
    }
    let (all, mut changes) = (collection_at(e.keys, key, kind)?, Changes::default());
    let removed = all.unwrap_or(Collection::EMPTY).iter_from(positions.start).take(positions.len());
    removed.for_each(|element| changes.remove(element.name));
    changes.apply(e, key, kind).map(drop)
}

/// Replaces any value at a key by a collection, and returns its length.
pub(super) fn replace(
    e: &mut Execution<'_, '_>,
    to: KeyRef<'_>,
    kind: EntryKind,
    changes: Changes,
) -> Result<usize, CommandError> {
    changes.check(e)?;
    e.keys.delete(to);
    Ok(changes.apply(e, to, kind)?.count)
}

/// Replaces any value at a key by a collection, and replies with its length.
pub(super) fn store(
    e: &mut Execution<'_, '_>,
    to: KeyRef<'_>,
    kind: EntryKind,
    changes: Changes,
) -> Result<(), CommandError> {
    let count = replace(e, to, kind, changes)?;
    e.reply.count(count as u64);
    Ok(())
}

/// Like [`store`], but stores the elements at `positions` of the collection at `from`. The two keys then share the
/// elements, as after COPY. The source must be a large collection, and the range must cover at least half of it.
/// Otherwise, this function returns false and changes nothing.
pub(super) fn store_shared(
    e: &mut Execution<'_, '_>,
    (to, from): (KeyRef<'_>, KeyRef<'_>),
    kind: EntryKind,
    positions: Range<usize>,
) -> Result<bool, CommandError> {
    let value = e.keys.look(from).map(|entry| entry.value).filter(|_| from.key != to.key);
    let len = value.and_then(|value| value.collection(kind)?.large()).map_or(0, Elements::len);
    let kept = positions.start..positions.end.min(len);
    let Some(value) = value.filter(|_| len > 0 && 2 * kept.len() >= len).map(|value| value.to_buf()) else {
        return Ok(false);
    };
    let expire_at_ms = e.default_expiry();
    e.keys.put_copy(to, from, &value, expire_at_ms);
    remove_range(e, to, kind, kept.end..len)?;
    remove_range(e, to, kind, 0..kept.start)?;
    e.reply.count(kept.len() as u64);
    Ok(true)
}

/// Parses the `count` argument of LPOP, SPOP, ZPOPMIN and similar commands.
pub(super) fn pop_count(text: &[u8]) -> Result<usize, CommandError> {
    let count = parse_integer(text).and_then(|count| usize::try_from(count).ok());
    count.ok_or_else(|| CommandError::err("value is out of range, must be positive"))
}

/// `HSCAN key cursor [MATCH pattern] [COUNT count]` and similar commands. `write` appends the array entries for one
/// element, and returns how many it appended.
pub(super) fn scan(
    e: &mut Execution<'_, '_>,
    kind: EntryKind,
    options: &[&[u8]],
    write: impl Fn(&mut ReplyWriter<'_>, Element<'_>) -> usize,
) -> Result<(), CommandError> {
    let args: Vec<&[u8]> = e.args[1..3].iter().chain(options).copied().collect();
    ScanArgs::parse(&args[..2])?;
    let (key, mut found, mut replies, mut next) = (e.key(1), Vec::new(), 0, 0);
    // Like Redis, check the options only if there is something to scan.
    if let Some(collection) = collection_at(e.keys, key, kind)? {
        let ScanArgs { cursor, pattern, count, kind: None } = ScanArgs::parse(&args)? else {
            return Err(CommandError::Syntax);
        };
        let mut writer = ReplyWriter::new(&mut found, e.reply.proto);
        let visit = |element: Element<'_>| {
            if pattern.is_none_or(|pattern| glob_matches(pattern, element.name)) {
                replies += write(&mut writer, element);
            }
        };
        if kind == EntryKind::Set && cursor == 0 && is_small_integer_set(&collection) {
            ascending(collection.iter()).for_each(visit);
        } else {
            next = collection.scan(cursor, count, visit);
        }
    }
    e.reply.array(2);
    e.reply.bulk(next.to_string().as_bytes());
    e.reply.array(replies);
    e.reply.out.extend_from_slice(&found);
    Ok(())
}

/// A random number below a bound.
fn below(entropy: &mut u64, bound: usize) -> usize {
    ((u128::from(next_random(entropy)) * bound as u128) >> 64) as usize
}

/// Picks `wanted` distinct random positions below `len`, using Floyd's algorithm.
pub(super) fn positions(entropy: &mut u64, wanted: usize, len: usize) -> Vec<usize> {
    let mut taken = HashSet::with_capacity(wanted);
    let positions = (len - wanted..len).map(|last| {
        let position = below(entropy, last + 1);
        let position = if taken.contains(&position) { last } else { position };
        taken.insert(position);
        position
    });
    positions.collect()
}

/// The maximum number of random draws per wanted element. A draw fails if it hits an element that has expired but has
/// not been removed yet.
const DRAWS_MAX: usize = 32;

/// A random element.
fn draw<'c>(collection: &Collection<'c>, entropy: &mut u64) -> Option<Element<'c>> {
    let positions = collection.positions();
    let mut drawn = (0..DRAWS_MAX).map(|_| collection.at(below(entropy, positions)));
    drawn.find_map(|element| element).or_else(|| collection.iter().next())
}

/// Picks `wanted` distinct random elements. `len` is the number of live elements, and must exceed `wanted`.
fn draw_different<'c>(
    collection: &Collection<'c>,
    entropy: &mut u64,
    wanted: usize,
    len: usize,
) -> Vec<Element<'c>> {
    if collection.positions() == len {
        let positions = positions(entropy, wanted, len);
        return positions.into_iter().filter_map(|position| collection.at(position)).collect();
    }
    // Some positions hold expired elements, but usually only a few.
    if wanted <= len / 4 {
        let (mut found, mut taken) = (Vec::with_capacity(wanted), HashSet::new());
        for _ in 0..wanted * DRAWS_MAX {
            let position = below(entropy, collection.positions());
            if taken.insert(position) {
                found.extend(collection.at(position));
            }
            if found.len() == wanted {
                return found;
            }
        }
    }
    let (mut left, mut others) = (wanted, len);
    let mut is_drawn = |_: &Element<'_>| {
        let is_drawn = below(entropy, others) < left;
        others -= 1;
        left -= usize::from(is_drawn);
        is_drawn
    };
    collection.iter().filter(|element| is_drawn(element)).collect()
}

/// `HRANDFIELD key [count [WITHVALUES]]` and `ZRANDMEMBER key [count [WITHSCORES]]`. `word` is the name of the option
/// that asks for the values.
pub(super) fn random_with_values(
    e: &mut Execution<'_, '_>,
    kind: EntryKind,
    word: &str,
) -> Result<(), CommandError> {
    let count = match e.args.get(2) {
        Some(count) => Some(parse_integer(count).ok_or(CommandError::NotInteger)?),
        None => None,
    };
    let with_values = match e.args.get(3..).unwrap_or_default() {
        [] => false,
        [given] if given.eq_ignore_ascii_case(word.as_bytes()) => true,
        _ => return Err(CommandError::Syntax),
    };
    random(e, kind, count, with_values)
}

/// The most elements that one command of a script may draw with repeats.
const SCRIPT_DRAWS_MAX: i64 = 1_000_000;

/// Replies with random elements. A positive `count` asks for that many distinct elements. A negative `count` asks for
/// as many elements as its absolute value, and allows repeats.
pub(super) fn random(
    e: &mut Execution<'_, '_>,
    kind: EntryKind,
    count: Option<i64>,
    with_values: bool,
) -> Result<(), CommandError> {
    if count.is_some_and(|count| count.unsigned_abs() > (i64::MAX / 2) as u64) {
        return Err(CommandError::err("value is out of range"));
    }
    // Scripts run with an undo log, and cannot pause inside a command.
    if e.keys.has_undo_log() && count.is_some_and(|count| count < -SCRIPT_DRAWS_MAX) {
        return Err(CommandError::err(format_args!(
            "a script can draw at most {SCRIPT_DRAWS_MAX} elements at a time"
        )));
    }
    let (key, mut entropy, start) = (e.key(1), e.keys.context().entropy, e.reply.out.len());
    let collection = collection_at(e.keys, key, kind)?;
    let (Some(collection), Some(count)) = (collection, count) else {
        match collection.and_then(|collection| draw(&collection, &mut entropy)) {
            Some(element) => e.reply.bulk(element.name),
            None if count.is_some() => e.reply.array(0),
            None => e.reply.null(),
        }
        return Ok(());
    };
    let (wanted, len) = (count.unsigned_abs() as usize, collection.len());
    let replies = if count < 0 { wanted } else { wanted.min(len) };
    if replies > REPLY_BYTES_MAX / b"$0\r\n\r\n".len() {
        return Err(CommandError::ReplyTooLong);
    }
    let reply = &mut e.reply;
    let in_pairs = with_values && reply.proto == Proto::Resp3;
    reply.array(if with_values && !in_pairs { replies * 2 } else { replies });
    let mut write = |element: Element<'_>| {
        if in_pairs {
            reply.array(2);
        }
        reply.bulk(element.name);
        match with_values {
            true if kind == EntryKind::SortedSet => reply.double(Score::of_member(&element).number()),
            true => reply.bulk(element.value),
            false => {}
        }
        check_reply_len(reply, start)
    };
    if count < 0 {
        for _ in 0..wanted {
            draw(&collection, &mut entropy).map_or(Ok(()), &mut write)?;
        }
    } else if wanted >= len && kind == EntryKind::Set {
        ascending(collection.iter()).try_for_each(write)?;
    } else if wanted >= len {
        collection.iter().try_for_each(write)?;
    } else {
        draw_different(&collection, &mut entropy, wanted, len).into_iter().try_for_each(write)?;
    }
    Ok(())
}
