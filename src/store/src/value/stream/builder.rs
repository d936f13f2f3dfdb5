//! Encodes a whole stream, for example while an RDB value is decoded.

use super::{
    BLOCK_LEN_DEFAULT, Consumer, ConsumerId, Group, GroupId, Header, LastBlock, Pending, StreamId, Update,
};
use std::collections::BTreeSet;

/// Builds the elements of a new stream. The caller makes sure that names and IDs are unique, and adds the entries in
/// the order of their IDs.
#[derive(Debug, Default)]
pub struct Builder {
    update: Update,
    last_block: LastBlock,
    field_lists: Vec<(u8, Vec<u8>)>,
    groups: BTreeSet<GroupId>,
    consumers: BTreeSet<(GroupId, ConsumerId)>,
}

impl Builder {
    /// Adds an entry. Fields and values alternate in `pairs`.
    pub fn entry(&mut self, id: StreamId, pairs: &[&[u8]]) {
        let lists = self.field_lists.iter().map(|(number, fields)| (*number, &fields[..]));
        self.last_block.add(pairs, BLOCK_LEN_DEFAULT);
        let added = self.update.add_entry(lists, self.last_block, id, pairs);
        self.field_lists.extend(added);
    }

    /// Adds a consumer group.
    pub fn group(&mut self, name: &[u8], last_delivered_id: StreamId, entries_read: Option<u64>) -> Group {
        let group =
            Group { last_delivered_id, entries_read, ..Group::new(name, |id| self.groups.contains(&id)) };
        self.groups.insert(group.id);
        self.update.add_group(name, &group);
        group
    }

    /// Adds a consumer to a group.
    pub fn consumer(
        &mut self,
        group: &Group,
        name: &[u8],
        seen_ms: u64,
        active_ms: Option<u64>,
    ) -> ConsumerId {
        let new = Consumer::new(name, seen_ms, |id| self.consumers.contains(&(group.id, id)));
        self.consumers.insert((group.id, new.id));
        self.update.add_consumer(group.id, name, &Consumer { active_ms, ..new });
        new.id
    }

    /// Adds a pending entry to a group.
    pub fn pending(&mut self, group: &Group, pending: &Pending) {
        self.update.set_pending(group, None, pending);
    }

    /// Returns the update that creates the stream. The update only adds elements, which are not sorted.
    pub fn finish(mut self, header: &Header) -> Update {
        self.update.set_header(&Header { last_block: self.last_block, ..*header });
        self.update
    }
}
