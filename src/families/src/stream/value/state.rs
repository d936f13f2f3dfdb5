//! The state of a stream besides its entries. Each value is a sequence of varints, and a missing varint counts as 0.

use super::{LastBlock, StreamId, varint};
use arrayvec::ArrayVec;
use std::num::NonZeroU32;
use xxhash_rust::xxh3::xxh3_64;

type Encoded = ArrayVec<u8, 64>;

#[inline]
fn encode<const N: usize>(numbers: [u64; N]) -> Encoded {
    let mut bytes = Encoded::new();
    numbers.into_iter().for_each(|number| varint::write(number, |byte| bytes.push(byte)));
    bytes
}

#[inline]
fn decode<const N: usize>(mut bytes: &[u8]) -> [u64; N] {
    std::array::from_fn(|_| varint::take(&mut bytes))
}

/// Encodes `None` as 0, and a number as its successor.
fn optional(number: Option<u64>) -> u64 {
    number.map_or(0, |number| number.saturating_add(1))
}

/// Chooses the number of a new group or consumer. The search starts at the hash of the name. With a counter, two
/// primaries would give the same number to different names, and recovery from a delta could keep both names.
fn free_number(name: &[u8], is_taken: impl Fn(NonZeroU32) -> bool) -> NonZeroU32 {
    let mut number = NonZeroU32::new(xxh3_64(name) as u32).unwrap_or(NonZeroU32::MIN);
    while is_taken(number) {
        number = number.checked_add(1).unwrap_or(NonZeroU32::MIN);
    }
    number
}

/// The counters of a stream.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Header {
    /// The ID that a new entry must exceed.
    pub last_id: StreamId,
    /// The number of entries that were ever added.
    pub entries_added: u64,
    /// The highest ID that was deleted other than by trimming.
    pub max_deleted_id: StreamId,
    /// Where the next entry belongs, for approximate trimming.
    pub last_block: LastBlock,
}

impl Header {
    pub(super) fn encode(&self) -> Encoded {
        let Header { last_id: last, entries_added, max_deleted_id: deleted, last_block: block } = *self;
        let [tag, len, size] = [block.tag.into(), block.len, block.bytes].map(u64::from);
        encode([last.ms, last.seq, entries_added, deleted.ms, deleted.seq, tag, len, size])
    }

    pub(super) fn decode(bytes: &[u8]) -> Header {
        let [ms, seq, entries_added, deleted_ms, deleted_seq, tag, len, size] = decode(bytes);
        let last_block = LastBlock { tag: tag as u8, len: len as u32, bytes: size as u32 };
        let max_deleted_id = StreamId { ms: deleted_ms, seq: deleted_seq };
        Header { last_id: StreamId { ms, seq }, entries_added, max_deleted_id, last_block }
    }
}

/// Identifies a consumer group within its stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct GroupId(pub(super) u32);

/// A consumer group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Group {
    /// The group's number.
    pub id: GroupId,
    /// The group delivers the entries after this ID next.
    pub last_delivered_id: StreamId,
    /// How many entries were added up to `last_delivered_id`; `None` if that is unknown.
    pub entries_read: Option<u64>,
    /// The index by delivery time covers the pending entries up to this ID. Only `XREADGROUP … CLAIM` needs and extends
    /// that index, so other groups don't pay for it.
    pub time_index_end: StreamId,
}

impl Group {
    pub(super) fn new(name: &[u8], is_taken: impl Fn(GroupId) -> bool) -> Group {
        let id = GroupId(free_number(name, |number| is_taken(GroupId(number.get()))).get());
        Group { id, last_delivered_id: StreamId::MIN, entries_read: None, time_index_end: StreamId::MIN }
    }

    pub(super) fn encode(&self) -> Encoded {
        let Group { id, last_delivered_id: last, entries_read, time_index_end: end } = *self;
        encode([id.0.into(), last.ms, last.seq, optional(entries_read), end.ms, end.seq])
    }

    pub(super) fn decode(bytes: &[u8]) -> Group {
        let [id, ms, seq, entries_read, end_ms, end_seq] = decode(bytes);
        Group {
            id: GroupId(id as u32),
            last_delivered_id: StreamId { ms, seq },
            entries_read: entries_read.checked_sub(1),
            time_index_end: StreamId { ms: end_ms, seq: end_seq },
        }
    }
}

/// Identifies a consumer within its group.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ConsumerId(pub(super) NonZeroU32);

/// A member of a consumer group.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Consumer {
    /// The consumer's number.
    pub id: ConsumerId,
    /// The wall time at which the consumer last tried to read or claim entries.
    pub seen_ms: u64,
    /// The wall time at which the consumer last gained a pending entry; `None` if it never has.
    pub active_ms: Option<u64>,
}

impl Consumer {
    pub(super) fn new(name: &[u8], seen_ms: u64, is_taken: impl Fn(ConsumerId) -> bool) -> Consumer {
        let id = ConsumerId(free_number(name, |number| is_taken(ConsumerId(number))));
        Consumer { id, seen_ms, active_ms: None }
    }

    pub(super) fn encode(&self) -> Encoded {
        encode([self.id.0.get().into(), self.seen_ms, optional(self.active_ms)])
    }

    pub(super) fn decode(bytes: &[u8]) -> Consumer {
        let [id, seen_ms, active_ms] = decode(bytes);
        let id = ConsumerId(NonZeroU32::new(id as u32).unwrap_or(NonZeroU32::MIN));
        Consumer { id, seen_ms, active_ms: active_ms.checked_sub(1) }
    }
}

/// An entry that a group has delivered, and that is not acknowledged yet. The entry itself may have been deleted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pending {
    /// The ID of the entry.
    pub id: StreamId,
    /// The owner; `None` if XNACK has released the entry.
    pub consumer: Option<ConsumerId>,
    /// The wall time of the last delivery; 0 if XNACK has released the entry.
    pub delivered_ms: u64,
    /// How often the entry was delivered.
    pub deliveries: u64,
}

impl Pending {
    pub(super) fn encode(&self) -> Encoded {
        encode([self.consumer.map_or(0, |id| id.0.get().into()), self.delivered_ms, self.deliveries])
    }

    pub(super) fn decode(id: StreamId, bytes: &[u8]) -> Pending {
        let [consumer, delivered_ms, deliveries] = decode(bytes);
        Pending { id, consumer: NonZeroU32::new(consumer as u32).map(ConsumerId), delivered_ms, deliveries }
    }
}
