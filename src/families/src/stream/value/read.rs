//! Read access to a stream.

use super::block::{LastBlock, TAG_SHIFT};
use super::entry::{FIELD_LISTS_MAX, OWN_FIELDS};
use super::names::{self, ENTRIES, FIELD_LISTS, GROUPS, HEADER, Name, Section};
use super::{Consumer, ConsumerId, Entry, Group, GroupId, Header, Pending, StreamId};
use crate::stream::STREAM;
use ringdove_store::Value;
use ringdove_store::elements::{Element, Iter};
use ringdove_store::value::collection::Collection;
use std::ops::{Range, RangeInclusive};

type Ids = RangeInclusive<StreamId>;

/// A read-only view of a stream.
#[derive(Clone, Copy, Debug)]
pub struct Stream<'a>(Collection<'a>);

impl<'a> Stream<'a> {
    /// The empty stream, which stands for a missing key.
    pub const EMPTY: Stream<'static> = Stream(Collection::EMPTY);

    /// The stream; `None` if the value is of another kind.
    #[inline]
    pub fn of(value: &Value<'a>) -> Option<Stream<'a>> {
        value.collection(STREAM).map(Stream)
    }

    /// The ID of the entry that an element with this name holds; `None` for any other element.
    pub fn entry_named(name: &[u8]) -> Option<StreamId> {
        names::id_of(name)
    }

    /// The group and the ID of the pending entry that an element with this name holds; `None` for any other element.
    pub fn pending_named(name: &[u8]) -> Option<(GroupId, StreamId)> {
        let group = GroupId(u32::from_be_bytes(*name.get(1..)?.first_chunk()?));
        Some((group, names::id_of(name.strip_prefix(&*Name::section(group, Section::Pending))?)?))
    }

    /// The stream's counters.
    pub fn header(&self) -> Header {
        let mut header = self.stored_header();
        let last = self.0.positions().checked_sub(1).and_then(|position| self.0.at(position));
        let (id, tag) = last.and_then(|last| Some((names::id_of(last.name)?, block_tag(last)))).unzip();
        header.last_id = header.last_id.max(id.unwrap_or_default());
        if tag != Some(header.last_block.tag) {
            // All entries of the last block were deleted.
            header.last_block = LastBlock { tag: tag.unwrap_or_default(), ..LastBlock::default() };
        }
        header
    }

    /// Like [`Stream::header`], but cheaper. After recovery from a delta, an entry may exceed this header's last ID.
    pub fn stored_header(&self) -> Header {
        self.0.get(HEADER).map_or_else(Header::default, |header| Header::decode(header.value))
    }

    /// The number of entries.
    pub fn len(&self) -> usize {
        self.entry_positions().len()
    }

    /// Whether the stream has no entries.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The positions of the entries among the elements of the collection.
    pub fn entry_positions(&self) -> Range<usize> {
        self.0.count_before(ENTRIES)..self.0.positions()
    }

    /// The number of entries whose IDs exceed `id`.
    pub fn count_after(&self, id: StreamId) -> usize {
        self.0.positions() - self.0.count_before(&Name::EMPTY.and_id(id).end())
    }

    /// The ID of the first entry.
    pub fn first_entry_id(&self) -> Option<StreamId> {
        names::id_of(self.0.iter_from_name(ENTRIES).next()?.name)
    }

    /// The ID of the last entry.
    pub fn last_entry_id(&self) -> Option<StreamId> {
        names::id_of(self.0.at(self.0.positions().checked_sub(1)?)?.name)
    }

    /// The tags of the entries from one of the [positions](Stream::entry_positions) on. Neighbours with equal tags form a
    /// block, which approximate trimming removes as a whole.
    pub fn block_tags(&self, position: usize) -> impl Iterator<Item = u8> + use<'a> {
        self.0.iter_from(position).map(block_tag)
    }

    /// The entry with this ID.
    pub fn entry(&self, id: StreamId) -> Option<Entry<'a>> {
        self.0.get(&Name::EMPTY.and_id(id)).and_then(self.entry_decoder())
    }

    /// The entries in a range of IDs, in ascending order.
    pub fn entries(&self, ids: Ids) -> impl Iterator<Item = Entry<'a>> + use<'a> {
        let elements = self.0.iter_from_name(&Name::EMPTY.and_id(*ids.start()));
        elements.map_while(self.entry_decoder()).take_while(move |entry| entry.id <= *ids.end())
    }

    /// The entries in a range of IDs, in descending order.
    pub fn entries_rev(&self, ids: Ids) -> impl Iterator<Item = Entry<'a>> + use<'a> {
        let elements = self.0.iter_before_name(&Name::EMPTY.and_id(*ids.end()).end());
        elements.map_while(self.entry_decoder()).take_while(move |entry| entry.id >= *ids.start())
    }

    /// Returns a function that decodes entries. It remembers the last list of field names, because neighbours usually
    /// share their list.
    fn entry_decoder(&self) -> impl FnMut(Element<'a>) -> Option<Entry<'a>> + use<'a> {
        let (all, mut list, mut fields) = (self.0, OWN_FIELDS, None);
        move |element| {
            let id = names::id_of(element.name)?;
            let (&first, body) = element.value.split_first().unwrap_or((&OWN_FIELDS, &[]));
            let number = first & FIELD_LISTS_MAX;
            if number != list {
                let shared = || all.get(&[FIELD_LISTS, number]).map_or(&[][..], |list| list.value);
                (list, fields) = (number, (number != OWN_FIELDS).then(shared));
            }
            Some(Entry { id, fields, body })
        }
    }

    /// The shared lists of field names, in the order of their numbers.
    pub(super) fn field_lists(&self) -> impl Iterator<Item = (u8, &'a [u8])> + use<'a> {
        let elements = self.0.iter_from(0).skip_while(|element| element.name == HEADER);
        elements.map_while(|element| match *element.name {
            [FIELD_LISTS, number] => Some((number, element.value)),
            _ => None,
        })
    }

    /// The group with this name.
    pub fn group(&self, name: &[u8]) -> Option<Group> {
        self.0.get(&names::joined(GROUPS, name)).map(|element| Group::decode(element.value))
    }

    /// The groups, in the order of their names.
    pub fn groups(&self) -> impl Iterator<Item = (&'a [u8], Group)> + use<'a> {
        let elements = self.0.iter_from_name(GROUPS);
        elements.map_while(|element| Some((element.name.strip_prefix(GROUPS)?, Group::decode(element.value))))
    }

    /// The number of groups.
    pub fn group_count(&self) -> usize {
        self.positions(GROUPS, &Name::group(GroupId(0))).len()
    }

    /// A group with an unused number, for `Update::add_group`.
    pub fn new_group(&self, name: &[u8]) -> Group {
        Group::new(name, |id| !self.group_positions(id).is_empty())
    }

    /// The positions of a group's consumers and pending entries among the elements of the collection.
    pub fn group_positions(&self, group: GroupId) -> Range<usize> {
        self.positions(&Name::group(group), &Name::group(group).end())
    }

    /// The consumer with this name.
    pub fn consumer(&self, group: GroupId, name: &[u8]) -> Option<Consumer> {
        let name = names::joined(&Name::section(group, Section::Consumers), name);
        self.0.get(&name).map(|element| Consumer::decode(element.value))
    }

    /// The name of a consumer.
    pub fn consumer_name(&self, group: GroupId, consumer: ConsumerId) -> Option<&'a [u8]> {
        Some(self.0.get(&Name::section(group, Section::ConsumerNames).and_consumer(consumer))?.value)
    }

    /// The consumers of a group, in the order of their names.
    pub fn consumers(&self, group: GroupId) -> impl Iterator<Item = (&'a [u8], Consumer)> + use<'a> {
        let prefix = Name::section(group, Section::Consumers);
        under(prefix, self.0.iter_from_name(&prefix)).map(|(name, value)| (name, Consumer::decode(value)))
    }

    /// The number of consumers in a group.
    pub fn consumer_count(&self, group: GroupId) -> usize {
        self.positions(&Name::section(group, Section::Consumers), &Name::section(group, Section::Pending))
            .len()
    }

    /// A consumer with an unused number, for `Update::add_consumer`.
    pub fn new_consumer(&self, group: GroupId, name: &[u8], seen_ms: u64) -> Consumer {
        Consumer::new(name, seen_ms, |id| self.consumer_name(group, id).is_some())
    }

    /// The pending entry with this ID.
    pub fn pending(&self, group: GroupId, id: StreamId) -> Option<Pending> {
        Some(Pending::decode(id, self.0.get(&Name::section(group, Section::Pending).and_id(id))?.value))
    }

    /// A group's pending entries in a range of IDs.
    pub fn pending_in(&self, group: GroupId, ids: Ids) -> impl Iterator<Item = Pending> + use<'a> {
        self.by_id(Name::section(group, Section::Pending), ids).map(|(id, value)| Pending::decode(id, value))
    }

    /// The highest ID among a group's pending entries.
    pub fn last_pending_id(&self, group: GroupId) -> Option<StreamId> {
        let prefix = Name::section(group, Section::Pending);
        names::id_of(self.0.iter_before_name(&prefix.end()).next()?.name.strip_prefix(&*prefix)?)
    }

    /// The number of a group's pending entries.
    pub fn pending_count(&self, group: GroupId) -> usize {
        let prefix = Name::section(group, Section::Pending);
        self.positions(&prefix, &prefix.end()).len()
    }

    /// A consumer's pending entries in a range of IDs.
    pub fn pending_of(
        &self,
        group: GroupId,
        consumer: ConsumerId,
        ids: Ids,
    ) -> impl Iterator<Item = Pending> + use<'a> {
        let (stream, prefix) = (*self, Name::section(group, Section::ByConsumer).and_consumer(consumer));
        let indexed = self.by_id(prefix, ids).filter_map(move |(id, _)| stream.pending(group, id));
        indexed.filter(move |pending| pending.consumer == Some(consumer))
    }

    /// The positions of the index of a consumer's pending entries, which has one element per pending entry.
    pub fn consumer_positions(&self, group: GroupId, consumer: ConsumerId) -> Range<usize> {
        let prefix = Name::section(group, Section::ByConsumer).and_consumer(consumer);
        self.positions(&prefix, &prefix.end())
    }

    /// A group's pending entries up to `Group::time_index_end`, in the order of their delivery times.
    pub fn pending_by_time(&self, group: GroupId) -> impl Iterator<Item = Pending> + use<'a> {
        let (stream, prefix) = (*self, Name::section(group, Section::ByTime));
        under(prefix, self.0.iter_from_name(&prefix)).filter_map(move |(mut rest, _)| {
            let delivered_ms = names::take_time(&mut rest)?;
            stream.pending(group, names::id_of(rest)?).filter(|pending| pending.delivered_ms == delivered_ms)
        })
    }

    /// The IDs and values of the elements whose names consist of `prefix` and an ID in `ids`.
    fn by_id(&self, prefix: Name, ids: Ids) -> impl Iterator<Item = (StreamId, &'a [u8])> + use<'a> {
        under(prefix, self.0.iter_from_name(&prefix.and_id(*ids.start())))
            .map_while(move |(rest, value)| Some((names::id_of(rest).filter(|id| id <= ids.end())?, value)))
    }

    fn positions(&self, from: &[u8], until: &[u8]) -> Range<usize> {
        self.0.count_before(from)..self.0.count_before(until)
    }
}

fn block_tag(entry: Element<'_>) -> u8 {
    entry.value.first().map_or(0, |first| first >> TAG_SHIFT)
}

/// Takes elements while their names begin with `prefix`. Returns the rest of each name, and the value.
fn under(prefix: Name, elements: Iter<'_>) -> impl Iterator<Item = (&[u8], &[u8])> {
    elements.map_while(move |element| Some((element.name.strip_prefix(&*prefix)?, element.value)))
}
