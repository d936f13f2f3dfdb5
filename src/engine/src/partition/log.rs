//! The replication log of a partition.
//!
//! A primary appends the effects of writes to a `RecordLog`. When it sends them, it splits them into groups. Each
//! replica keeps these groups in its `Tail` until they are committed, because they may have to be sent again.

use crate::message::Records;
use bytes::Bytes;
use ringdove_core::ids::{Epoch, PartitionId, Sequence};
use ringdove_store::record::RecordLog;
use smallvec::SmallVec;
use std::collections::VecDeque;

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

/// Splits the records of `log` into groups, and leaves the log empty. `first` is the sequence of the first record.
///
/// The [joined](RecordLog::join_last) records of one operation stay in one group, as does a write with its exactly-once
/// reply. The exception is an operation that is too large for one group. Its groups are marked to
/// [continue](Group::goes_on) in the next group, if all receivers support that.
pub fn take_groups(log: &mut RecordLog, first: Sequence, limits: GroupLimits) -> SmallVec<[Group; 1]> {
    let rest = Bytes::from(log.take_bytes());
    let boundaries = log.boundaries();
    let mut splitter = GroupSplitter { rest, first, start: 0, count: 0, groups: SmallVec::new() };
    let part_bytes = limits.bytes.min(limits.together_bytes);
    // The record index and the byte offset at which the next operation begins.
    let (mut index, mut begin) = (0, 0);
    while index < boundaries.len() {
        let joined = boundaries[index + 1..].iter().take_while(|boundary| boundary.is_joined).count();
        let (inner, last) = (&boundaries[index..index + joined], boundaries[index + joined]);
        if last.end - splitter.start > limits.together_bytes {
            splitter.cut(begin, false);
        }
        if last.end - begin > limits.together_bytes {
            for boundary in inner {
                splitter.count += 1;
                if boundary.end - splitter.start >= part_bytes {
                    splitter.cut(boundary.end, limits.spans);
                }
            }
            splitter.count += 1;
        } else {
            splitter.count += joined as u32 + 1;
        }
        (index, begin) = (index + joined + 1, last.end);
        if splitter.count as usize >= limits.count || begin - splitter.start >= limits.bytes {
            splitter.cut(begin, false);
        }
    }
    splitter.cut(begin, false);
    log.clear();
    splitter.groups
}

/// Splits records into groups.
struct GroupSplitter {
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

impl GroupSplitter {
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
    #[inline]
    pub fn from(&self, first: Sequence) -> Option<impl Iterator<Item = &Group>> {
        // Most flushes have added one group.
        let index: usize = match self.groups.back() {
            Some(last) if last.first == first => self.groups.len() - 1,
            _ => self.groups.partition_point(|group| group.first < first),
        };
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
    use ringdove_core::dedup::DedupUpdate;
    use ringdove_core::ids::{ClientId, MapId, Version};
    use ringdove_store::record::Effect;

    const LIMITS: GroupLimits =
        GroupLimits { count: usize::MAX, bytes: usize::MAX, together_bytes: usize::MAX, spans: true };

    fn counts(groups: &[Group]) -> Vec<u32> {
        groups.iter().map(|group| group.count).collect()
    }

    #[test]
    fn a_write_and_its_stored_reply_share_a_group() {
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
        assert_eq!(counts(&take_groups(&mut log, Sequence(1), limits)), [3, 2]);
    }

    /// Regression: RENAME's new key arrived without the delete of the old one if a group was full between them.
    #[test]
    fn the_records_of_one_operation_share_a_group() {
        let delete = Effect::Delete { map: MapId(0), key: b"k", version: Version(1) };
        let mut log = RecordLog::new();
        for operation in [1, 3, 1, 1, 2] {
            (0..operation).for_each(|_| log.push(&delete));
            log.join_last(operation);
        }
        let bytes = log.records().len();
        let limits = GroupLimits { count: 2, bytes, ..LIMITS };
        assert_eq!(counts(&take_groups(&mut log, Sequence(1), limits)), [4, 2, 2]);
        log.join_last(2);
        assert!(take_groups(&mut log, Sequence(1), limits).is_empty());
    }

    /// Regression: after a failover, only half of an MSET was there if it was too large for one message.
    #[test]
    fn an_oversized_operation_spans_groups_and_commits_atomically() {
        let delete = Effect::Delete { map: MapId(0), key: b"k", version: Version(1) };
        let mut log = RecordLog::new();
        let mut take = |limits| {
            for operation in [1, 3, 1] {
                (0..operation).for_each(|_| log.push(&delete));
                log.join_last(operation);
            }
            take_groups(&mut log, Sequence(5), limits)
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
    fn an_operation_that_does_not_fit_starts_a_new_group() {
        let delete = Effect::Delete { map: MapId(0), key: b"k", version: Version(1) };
        let mut log = RecordLog::new();
        for operation in [1, 1, 3, 1] {
            (0..operation).for_each(|_| log.push(&delete));
            log.join_last(operation);
        }
        let each = log.records().len() / 6;
        let groups = take_groups(&mut log, Sequence(1), GroupLimits { together_bytes: each * 4, ..LIMITS });
        assert_eq!(counts(&groups), [2, 4]);
        assert!(groups.iter().all(|group| !group.goes_on));
    }
}
