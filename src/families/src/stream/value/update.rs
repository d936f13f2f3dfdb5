//! Encodes changes to a stream, and keeps the indexes of pending entries consistent.

use super::block::{LastBlock, TAG_SHIFT};
use super::entry::{Buffer, FIELD_LIST_BYTES_MAX, FIELD_LISTS_MAX, OWN_FIELDS, push_text};
use super::names::{self, FIELD_LISTS, GROUPS, HEADER, Name, Section};
use super::{Consumer, ConsumerId, Group, GroupId, Header, Pending, Stream, StreamId};
use ringdove_store::elements::{Change, Element, packed};

/// Changes to one stream, for [`Keyspace::change`](ringdove_store::Keyspace::change). A [`Stream`] doesn't show the changes until
/// they are applied. The caller checks the lengths of names and entries.
#[derive(Debug, Default)]
pub struct Update {
    changes: Packed,
    /// The changes to each index are collected separately, because the tree applies adjacent changes in one step.
    by_consumer: Packed,
    by_time: Packed,
}

#[derive(Debug, Default)]
struct Packed(Buffer);

impl Packed {
    #[inline]
    fn push(&mut self, change: &Change<'_>) {
        let mut header = packed::Header::new();
        let [header, name, value] = packed::encode(change, &mut header);
        header.iter().for_each(|&byte| self.0.push(byte));
        self.0.extend_from_slice_copy(name);
        self.append(value);
    }

    #[inline]
    fn append(&mut self, bytes: &[u8]) {
        if !bytes.is_empty() {
            self.0.extend_from_slice_copy(bytes);
        }
    }

    fn put(&mut self, name: &[u8], value: &[u8]) {
        self.push(&Change::Put(Element::new(name, value)));
    }

    fn remove(&mut self, name: &[u8]) {
        self.push(&Change::Remove(name));
    }
}

impl Update {
    /// The encoded changes.
    pub fn bytes(&mut self) -> &[u8] {
        for index in [&mut self.by_consumer, &mut self.by_time] {
            self.changes.append(&index.0);
            index.0.clear();
        }
        &self.changes.0
    }

    /// Sets the header. The update that creates a stream must set its header.
    pub fn set_header(&mut self, header: &Header) {
        self.changes.put(HEADER, &header.encode());
    }

    /// Appends an entry to `stream`, whose header is `header`, and updates the header. Fields and values alternate in
    /// `pairs`. An update may append only one entry, because the entry may add a list of field names.
    pub fn append(
        &mut self,
        stream: &Stream<'_>,
        mut header: Header,
        id: StreamId,
        pairs: &[&[u8]],
        block_len_max: u32,
    ) {
        header.last_block.add(pairs, block_len_max);
        self.set_header(&Header {
            last_id: id,
            entries_added: header.entries_added.saturating_add(1),
            ..header
        });
        self.add_entry(stream.field_lists(), header.last_block, id, pairs);
    }

    /// Adds an entry, given the existing lists of field names. Returns the list that was added for the entry, if any.
    pub(super) fn add_entry<'l>(
        &mut self,
        mut lists: impl Iterator<Item = (u8, &'l [u8])>,
        block: LastBlock,
        id: StreamId,
        pairs: &[&[u8]],
    ) -> Option<(u8, Vec<u8>)> {
        let (mut bytes, mut number, mut added) = (Buffer::new(), 0, None);
        pairs.iter().step_by(2).for_each(|field| push_text(field, &mut bytes));
        let is_known = lists.any(|(listed, fields)| {
            number = listed;
            *fields == *bytes
        });
        if !is_known && number < FIELD_LISTS_MAX && bytes.len() <= FIELD_LIST_BYTES_MAX {
            number += 1;
            self.changes.put(&[FIELD_LISTS, number], &bytes);
            added = Some((number, bytes.to_vec()));
        } else if !is_known {
            number = OWN_FIELDS;
        }
        bytes.clear();
        bytes.push(block.tag << TAG_SHIFT | number);
        for [field, value] in pairs.as_chunks().0 {
            if number == OWN_FIELDS {
                push_text(field, &mut bytes);
            }
            push_text(value, &mut bytes);
        }
        self.changes.put(&Name::EMPTY.and_id(id), &bytes);
        added
    }

    /// Removes an entry, without changing the header or any pending entry.
    pub fn remove_entry(&mut self, id: StreamId) {
        self.changes.remove(&Name::EMPTY.and_id(id));
    }

    /// Adds a group that [`Stream::new_group`] has returned.
    pub fn add_group(&mut self, name: &[u8], group: &Group) {
        self.set_group(name, group);
        self.changes.put(&Name::group(group.id), &[]);
    }

    /// Changes an existing group.
    pub fn set_group(&mut self, name: &[u8], group: &Group) {
        self.changes.put(&names::joined(GROUPS, name), &group.encode());
    }

    /// Removes a group. The caller also removes the elements at [`Stream::group_positions`].
    pub fn remove_group(&mut self, name: &[u8]) {
        self.changes.remove(&names::joined(GROUPS, name));
    }

    /// Adds a consumer that [`Stream::new_consumer`] has returned.
    pub fn add_consumer(&mut self, group: GroupId, name: &[u8], consumer: &Consumer) {
        self.set_consumer(group, name, consumer);
        self.changes.put(&Name::section(group, Section::ConsumerNames).and_consumer(consumer.id), name);
    }

    /// Changes an existing consumer.
    pub fn set_consumer(&mut self, group: GroupId, name: &[u8], consumer: &Consumer) {
        self.changes.put(&names::joined(&Name::section(group, Section::Consumers), name), &consumer.encode());
    }

    /// Removes a consumer, but not its pending entries.
    pub fn remove_consumer(&mut self, group: GroupId, name: &[u8], consumer: ConsumerId) {
        self.changes.remove(&names::joined(&Name::section(group, Section::Consumers), name));
        self.changes.remove(&Name::section(group, Section::ConsumerNames).and_consumer(consumer));
    }

    /// Adds a pending entry, or replaces `old`, which has the same ID.
    pub fn set_pending(&mut self, group: &Group, old: Option<&Pending>, new: &Pending) {
        if let Some(old) = old {
            self.remove_from_indexes(group, old);
        }
        self.changes.put(&Name::section(group.id, Section::Pending).and_id(new.id), &new.encode());
        if let Some(name) = name_by_consumer(group, new) {
            self.by_consumer.put(&name, &[]);
        }
        self.index_by_time(group, new);
    }

    /// Adds a pending entry to the index by delivery time, if [`Group::time_index_end`] covers the entry.
    pub fn index_by_time(&mut self, group: &Group, pending: &Pending) {
        if let Some(name) = name_by_time(group, pending) {
            self.by_time.put(&name, &[]);
        }
    }

    /// Removes a pending entry.
    pub fn remove_pending(&mut self, group: &Group, old: &Pending) {
        self.changes.remove(&Name::section(group.id, Section::Pending).and_id(old.id));
        self.remove_from_indexes(group, old);
    }

    fn remove_from_indexes(&mut self, group: &Group, old: &Pending) {
        if let Some(name) = name_by_consumer(group, old) {
            self.by_consumer.remove(&name);
        }
        if let Some(name) = name_by_time(group, old) {
            self.by_time.remove(&name);
        }
    }
}

fn name_by_consumer(group: &Group, pending: &Pending) -> Option<Name> {
    Some(Name::section(group.id, Section::ByConsumer).and_consumer(pending.consumer?).and_id(pending.id))
}

fn name_by_time(group: &Group, pending: &Pending) -> Option<Name> {
    (pending.id <= group.time_index_end)
        .then(|| Name::section(group.id, Section::ByTime).and_time(pending.delivered_ms).and_id(pending.id))
}
