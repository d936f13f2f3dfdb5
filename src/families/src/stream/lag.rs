//! A group's `entries-read` and `lag`. As in Redis, both are derived from the stream's counters, and are unknown while
//! an entry ahead of the group has been deleted.

use super::value::{Group, Header, Stream, StreamId};

/// The properties of a stream that determine how far a group has read.
pub(super) struct Progress<'a> {
    stream: Stream<'a>,
    header: Header,
    first_id: Option<StreamId>,
}

impl<'a> Progress<'a> {
    pub fn of(stream: Stream<'a>) -> Progress<'a> {
        Progress { stream, header: stream.stored_header(), first_id: stream.first_entry_id() }
    }

    /// Moves a group to `id`, which is the next entry after the group's last delivered ID.
    pub fn advance(&self, group: &mut Group, id: StreamId) {
        let is_within = Some(group.last_delivered_id) >= self.first_id;
        group.entries_read = match self.trusted_count(group) {
            Some(read) if is_within => Some(read.saturating_add(1)),
            _ => self.added_up_to(id),
        };
        group.last_delivered_id = id;
    }

    /// The number of entries that a group has yet to deliver.
    pub fn lag(&self, group: &Group) -> Option<i64> {
        let Some(first_id) = self.first_id else { return Some(0) };
        if group.last_delivered_id.max(self.header.max_deleted_id) < first_id {
            return Some(self.stream.len() as i64);
        }
        let read = self.trusted_count(group).or_else(|| self.added_up_to(group.last_delivered_id))?;
        Some(self.header.entries_added.wrapping_sub(read).cast_signed())
    }

    /// The group's own count, unless an entry was deleted at or after the group's position.
    fn trusted_count(&self, group: &Group) -> Option<u64> {
        let deleted = self.header.max_deleted_id;
        group.entries_read.filter(|_| deleted == StreamId::MIN || deleted < group.last_delivered_id)
    }

    /// The number of entries that were added up to `id`. That number is only known at the ends of the stream.
    fn added_up_to(&self, id: StreamId) -> Option<u64> {
        let (Header { last_id, entries_added, max_deleted_id, .. }, first_id) = (self.header, self.first_id?);
        if id == last_id {
            return Some(entries_added);
        }
        (id <= first_id && max_deleted_id < first_id)
            .then(|| entries_added.saturating_sub(self.stream.len() as u64) + u64::from(id == first_id))
    }
}
