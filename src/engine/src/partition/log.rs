//! The replication log of a partition.
//!
//! A primary appends the effects of writes to a `RecordLog`. When it sends them, it splits them into groups. Each
//! replica keeps these groups in its `Tail` until they are committed, because they may have to be sent again.

use crate::engine::frame::empty;
use crate::engine::ids::{Epoch, PartitionId, Sequence};
use crate::engine::message::Records;
use crate::engine::peers::Mark as AckMark;
use crate::engine::record::{Effect, encode};
use bytes::Bytes;
use smallvec::SmallVec;
use std::collections::VecDeque;
use std::ops::Range;

/// Limits for splitting the log into groups.
#[derive(Clone, Copy, Debug)]
pub struct GroupLimits {
    /// Number of records after which a group ends.
    pub count: usize,
    /// Bytes after which a group ends; also the size of the parts of an operation that spans several groups.
    pub bytes: usize,
    /// An operation larger than this many bytes is split across several groups.
    pub together_bytes: usize,
    /// Whether all receivers support operations that span several groups.
    pub spans: bool,
}

/// The records of a batch of commands, encoded once, in the order of execution.
#[derive(Debug, Default)]
pub struct RecordLog {
    bytes: Vec<u8>,
    marks: SmallVec<[Mark; 1]>,
    /// Whether effects are counted and not encoded.
    counts_only: bool,
    /// Whether all receivers can apply [`Effect::Share`].
    may_share: bool,
}

#[derive(Clone, Copy, Debug)]
struct Mark {
    /// The hash of the record's key; `None` if the record affects all keys of a map.
    hash: Option<u64>,
    /// True if the record belongs to the same operation as the previous record. An operation must never be applied
    /// partially.
    is_joined: bool,
    end: usize,
}

impl RecordLog {
    /// An empty log.
    pub fn new() -> RecordLog {
        RecordLog::default()
    }

    /// Creates an empty log for a primary without followers. It counts effects without encoding them.
    pub fn counting() -> RecordLog {
        RecordLog { counts_only: true, ..RecordLog::default() }
    }

    /// Whether effects are only counted.
    pub fn counts_only(&self) -> bool {
        self.counts_only
    }

    /// Whether a record may refer to the key that holds a collection, instead of repeating the collection's elements.
    pub fn may_share(&self) -> bool {
        self.may_share
    }

    /// Sets whether [`Effect::Share`] may be appended from now on. The default is false.
    #[inline]
    pub fn set_sharing(&mut self, may_share: bool) {
        self.may_share = may_share;
    }

    /// Appends one effect.
    pub fn push(&mut self, effect: &Effect<'_>) {
        self.push_hashed(effect, effect.key_ref().map(|key| key.hash));
    }

    /// Appends one effect on a key whose hash is known (`None` if it concerns all keys of a map).
    #[inline]
    pub fn push_hashed(&mut self, effect: &Effect<'_>, hash: Option<u64>) {
        if !self.counts_only {
            encode(effect, &mut self.bytes);
        }
        let is_joined = matches!(effect, Effect::Remember(_));
        self.marks.push(Mark { hash, is_joined, end: self.bytes.len() });
    }

    /// Appends the records of another log.
    pub fn append(&mut self, other: &RecordLog) {
        let start = self.bytes.len();
        if !self.counts_only {
            self.bytes.extend_from_slice(&other.bytes);
        }
        let end = |end| if self.counts_only { start } else { start + end };
        self.marks.extend(other.marks.iter().map(|mark| Mark { end: end(mark.end), ..*mark }));
    }

    /// All records, encoded one after the other.
    pub fn records(&self) -> &[u8] {
        &self.bytes
    }

    /// The encoded records from index `from` on.
    #[inline]
    pub fn records_since(&self, from: usize) -> &[u8] {
        let start = from.checked_sub(1).and_then(|last| self.marks.get(last)).map_or(0, |mark| mark.end);
        &self.bytes[start..]
    }

    /// How many records there are.
    pub fn count(&self) -> usize {
        self.marks.len()
    }

    /// Whether there is no record.
    pub fn is_empty(&self) -> bool {
        self.marks.is_empty()
    }

    /// The [`KeyRef::hash`](crate::engine::store::KeyRef::hash) of each record, and its range in
    /// [`records`](Self::records). The hash is `None` for a record that concerns all keys of a map.
    pub fn iter(&self) -> impl Iterator<Item = (Option<u64>, Range<usize>)> + '_ {
        let mut start = 0;
        self.marks.iter().map(move |mark| {
            let range = start..mark.end;
            start = mark.end;
            (mark.hash, range)
        })
    }

    /// Removes all records. The memory is kept unless it is large.
    #[inline]
    pub fn clear(&mut self) {
        empty(&mut self.bytes);
        self.marks.clear();
    }

    /// The key hashes of the records from index `from` on; `None` for a record that has no single key.
    pub fn hashes_since(&self, from: usize) -> impl Iterator<Item = Option<u64>> + '_ {
        self.marks[from..].iter().map(|mark| mark.hash)
    }

    /// Marks the last `count` records as one operation: replicas apply all of them or none.
    #[cold]
    pub fn join_last(&mut self, count: usize) {
        let first = self.marks.len().saturating_sub(count);
        self.marks.iter_mut().skip(first + 1).for_each(|mark| mark.is_joined = true);
    }

    /// Splits the records into groups and leaves the log empty. `first` is the sequence of the first record.
    ///
    /// [Joined](RecordLog::join_last) records stay in one group, as does a write with its exactly-once reply. The
    /// exception is an operation that is too large for one group. Its groups are marked to [continue](Group::goes_on)
    /// in the next group, if all receivers support that.
    pub fn take_groups(&mut self, first: Sequence, limits: GroupLimits) -> SmallVec<[Group; 1]> {
        let rest = Bytes::from(std::mem::take(&mut self.bytes));
        let mut cutter = Cutter { rest, first, start: 0, count: 0, groups: SmallVec::new() };
        let part_bytes = limits.bytes.min(limits.together_bytes);
        // The record index and the byte offset at which the next operation begins.
        let (mut index, mut begin) = (0, 0);
        while index < self.marks.len() {
            let joined = self.marks[index + 1..].iter().take_while(|mark| mark.is_joined).count();
            let (inner, last) = (&self.marks[index..index + joined], self.marks[index + joined]);
            if last.end - cutter.start > limits.together_bytes {
                cutter.cut(begin, false);
            }
            if last.end - begin > limits.together_bytes {
                for mark in inner {
                    cutter.count += 1;
                    if mark.end - cutter.start >= part_bytes {
                        cutter.cut(mark.end, limits.spans);
                    }
                }
                cutter.count += 1;
            } else {
                cutter.count += joined as u32 + 1;
            }
            (index, begin) = (index + joined + 1, last.end);
            if cutter.count as usize >= limits.count || begin - cutter.start >= limits.bytes {
                cutter.cut(begin, false);
            }
        }
        cutter.cut(begin, false);
        self.marks.clear();
        cutter.groups
    }

    /// Takes the encoded records out and leaves the log empty.
    pub fn take(&mut self) -> Vec<u8> {
        self.marks.clear();
        std::mem::take(&mut self.bytes)
    }
}

/// Splits records into groups.
struct Cutter {
    /// Records that are in no group yet.
    rest: Bytes,
    /// The sequence of the next group's first record.
    first: Sequence,
    /// The byte offset at which the next group begins.
    start: usize,
    /// The number of records in the next group.
    count: u32,
    groups: SmallVec<[Group; 1]>,
}

impl Cutter {
    /// Ends the next group, if it has records.
    fn cut(&mut self, end: usize, goes_on: bool) {
        if self.count > 0 {
            let records = self.rest.split_to(end - self.start);
            let group = Group { first: self.first, count: self.count, goes_on, records };
            (self.first, self.start, self.count) = (group.last().next(), end, 0);
            self.groups.push(group);
        }
    }
}

/// The records that are not known to be committed, in groups as they were sent.
#[derive(Debug, Default)]
#[repr(C)]
pub struct Tail {
    bytes: usize,
    groups: VecDeque<Group>,
    /// The number of groups that end in the middle of an operation.
    spanned: usize,
}

/// Consecutive records that are sent in one message.
#[derive(Clone, Debug)]
pub struct Group {
    /// The sequence of the first record.
    pub first: Sequence,
    /// The number of records.
    pub count: u32,
    /// True if the operation of the last record continues in the next group. Replicas apply neither group until they
    /// have both.
    pub goes_on: bool,
    /// The records.
    pub records: Bytes,
}

impl Group {
    /// The group that a message describes, without its records.
    pub fn of(message: &Records<'_>) -> Group {
        let Records { first, count, goes_on, .. } = *message;
        Group { first, count, goes_on, records: Bytes::new() }
    }

    /// The sequence of the last record.
    pub fn last(&self) -> Sequence {
        Sequence(self.first.0 + u64::from(self.count) - 1)
    }

    /// The message that carries the group.
    pub(super) fn message(&self, partition: PartitionId, epoch: Epoch, commit: Sequence) -> Records<'_> {
        let Group { first, count, goes_on, records } = self;
        Records { partition, epoch, first: *first, count: *count, goes_on: *goes_on, commit, records }
    }

    /// Describes what an ack of this group confirms: its last record, and the attempt in which it was sent.
    pub(super) fn mark(&self, partition: PartitionId, epoch: Epoch, attempt: u64) -> AckMark {
        AckMark { partition, epoch, sequence: self.last(), attempt, fence: 0 }
    }
}

impl Tail {
    /// Appends the next group.
    pub fn push(&mut self, group: Group) {
        debug_assert!(self.groups.back().is_none_or(|last| last.last().next() == group.first));
        self.bytes += group.records.len();
        self.spanned += usize::from(group.goes_on);
        self.groups.push_back(group);
    }

    /// Drops the committed groups.
    pub fn trim(&mut self, commit: Sequence) {
        while let Some(group) = self.groups.front()
            && group.last() <= commit
        {
            self.bytes -= group.records.len();
            self.spanned -= usize::from(group.goes_on);
            self.groups.pop_front();
        }
    }

    /// Joins into one operation the group that contains `first`, all later groups, and the next group to be appended.
    pub fn continue_from(&mut self, first: Sequence) {
        let index = self.groups.partition_point(|group| group.last() < first);
        for group in self.groups.range_mut(index..) {
            self.spanned += usize::from(!group.goes_on);
            group.goes_on = true;
        }
    }

    /// The groups from sequence `first` on; `None` if that record is no longer held, or does not start a group.
    pub fn from(&self, first: Sequence) -> Option<impl Iterator<Item = &Group>> {
        let index = self.groups.partition_point(|group| group.first < first);
        self.groups.get(index).is_some_and(|group| group.first == first).then(|| self.groups.range(index..))
    }

    /// The highest sequence, at most `reached`, that is not in the middle of an operation.
    #[inline]
    pub fn between_operations(&self, reached: Sequence) -> Sequence {
        if self.spanned == 0 { reached } else { self.before_spanned(reached) }
    }

    #[cold]
    fn before_spanned(&self, reached: Sequence) -> Sequence {
        let known = self.groups.partition_point(|group| group.last() <= reached);
        let within = self.groups.range(..known).rev().take_while(|group| group.goes_on);
        within.last().map_or(reached, |group| Sequence(group.first.0 - 1))
    }

    /// Bytes held.
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// The sequence of the first record held.
    pub fn first(&self) -> Option<Sequence> {
        self.groups.front().map(|group| group.first)
    }

    /// The sequence of the last record held.
    pub fn last(&self) -> Option<Sequence> {
        self.groups.back().map(Group::last)
    }

    /// All groups.
    pub fn groups(&self) -> impl Iterator<Item = &Group> {
        self.groups.iter()
    }

    /// Whether everything is committed.
    pub fn is_empty(&self) -> bool {
        self.groups.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::engine::dedup::DedupUpdate;
    use crate::engine::ids::{ClientId, MapId, Version};

    const LIMITS: GroupLimits =
        GroupLimits { count: usize::MAX, bytes: usize::MAX, together_bytes: usize::MAX, spans: true };

    fn counts(groups: &[Group]) -> Vec<u32> {
        groups.iter().map(|group| group.count).collect()
    }

    #[test]
    fn what_is_remembered_of_a_write_travels_with_it() {
        let delete = Effect::Delete { map: MapId(0), key: b"k", version: Version(1) };
        let remember = Effect::Remember(DedupUpdate {
            client: ClientId(1),
            request: 1,
            acknowledged_below: 0,
            at_ms: 1,
            reply: b":1\r\n",
        });
        let mut log = RecordLog::new();
        for effect in [&delete, &delete, &remember, &delete, &remember] {
            log.push(effect);
        }
        let limits = GroupLimits { count: 2, ..LIMITS };
        assert_eq!(counts(&log.take_groups(Sequence(1), limits)), [3, 2]);
    }

    /// Regression: RENAME's new key arrived without the delete of the old one if a group was full between them.
    #[test]
    fn what_one_operation_did_travels_in_one_group() {
        let delete = Effect::Delete { map: MapId(0), key: b"k", version: Version(1) };
        let mut log = RecordLog::new();
        for operation in [1, 3, 1, 1, 2] {
            (0..operation).for_each(|_| log.push(&delete));
            log.join_last(operation);
        }
        let bytes = log.records().len();
        let limits = GroupLimits { count: 2, bytes, ..LIMITS };
        assert_eq!(counts(&log.take_groups(Sequence(1), limits)), [4, 2, 2]);
        log.join_last(2);
        assert!(log.take_groups(Sequence(1), limits).is_empty());
    }

    /// Regression: after a failover, only half of an MSET was there if it was too large for one message.
    #[test]
    fn what_no_message_holds_spans_groups_and_is_committed_as_a_whole() {
        let delete = Effect::Delete { map: MapId(0), key: b"k", version: Version(1) };
        let mut log = RecordLog::new();
        let mut take = |limits| {
            for operation in [1, 3, 1] {
                (0..operation).for_each(|_| log.push(&delete));
                log.join_last(operation);
            }
            log.take_groups(Sequence(5), limits)
        };
        let limits = GroupLimits { count: 1, together_bytes: 1, ..LIMITS };
        let groups = take(limits);
        let spans: Vec<(u64, bool)> = groups.iter().map(|group| (group.first.0, group.goes_on)).collect();
        assert_eq!(spans, [(5, false), (6, true), (7, true), (8, false), (9, false)]);
        let mut tail = Tail::default();
        groups.into_iter().for_each(|group| tail.push(group));
        let committed: Vec<u64> =
            (4..=9).map(|reached| tail.between_operations(Sequence(reached)).0).collect();
        assert_eq!(committed, [4, 5, 5, 5, 8, 9]);
        tail.trim(Sequence(8));
        assert_eq!(tail.between_operations(Sequence(9)), Sequence(9));
        tail.continue_from(Sequence(9));
        assert_eq!(tail.between_operations(Sequence(9)), Sequence(8));
        tail.push(Group { first: Sequence(10), count: 2, goes_on: false, records: Bytes::new() });
        assert_eq!([10, 11].map(|reached| tail.between_operations(Sequence(reached)).0), [8, 11]);
        tail.trim(Sequence(11));
        assert_eq!((tail.spanned, tail.is_empty()), (0, true));
        assert!(take(GroupLimits { spans: false, ..limits }).iter().all(|group| !group.goes_on));
    }

    /// Regression: an operation that fits into a group was split because of the records in front of it.
    #[test]
    fn what_does_not_fit_behind_others_has_a_group_of_its_own() {
        let delete = Effect::Delete { map: MapId(0), key: b"k", version: Version(1) };
        let mut log = RecordLog::new();
        for operation in [1, 1, 3, 1] {
            (0..operation).for_each(|_| log.push(&delete));
            log.join_last(operation);
        }
        let each = log.records().len() / 6;
        let groups = log.take_groups(Sequence(1), GroupLimits { together_bytes: each * 4, ..LIMITS });
        assert_eq!(counts(&groups), [2, 4]);
        assert!(groups.iter().all(|group| !group.goes_on));
    }
}
