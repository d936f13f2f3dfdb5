//! The IDs of stream entries.

use arrayvec::ArrayVec;
use std::fmt;
use std::ops::RangeInclusive;

/// The ID of a stream entry, which clients write as `ms-seq`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct StreamId {
    /// Usually the wall time at which the entry was added, in milliseconds.
    pub ms: u64,
    /// Orders the entries of one millisecond.
    pub seq: u64,
}

impl StreamId {
    /// The lowest ID, `0-0`. No entry has this ID.
    pub const MIN: StreamId = StreamId { ms: 0, seq: 0 };
    /// The highest ID.
    pub const MAX: StreamId = StreamId { ms: u64::MAX, seq: u64::MAX };
    /// The range of all IDs.
    pub const ALL: RangeInclusive<StreamId> = StreamId::MIN..=StreamId::MAX;

    /// The next higher ID, if there is one.
    pub fn next(self) -> Option<StreamId> {
        u128::from(self).checked_add(1).map(StreamId::from)
    }

    /// The next lower ID, if there is one.
    pub fn previous(self) -> Option<StreamId> {
        u128::from(self).checked_sub(1).map(StreamId::from)
    }

    /// The range of all higher IDs.
    pub fn later(self) -> RangeInclusive<StreamId> {
        self.next().map_or(StreamId::MAX..=StreamId::MIN, |next| next..=StreamId::MAX)
    }

    /// The ID as clients write it.
    pub fn text(self) -> ArrayVec<u8, 41> {
        let (mut text, mut digits) = (ArrayVec::new(), itoa::Buffer::new());
        let _fits = text.try_extend_from_slice(digits.format(self.ms).as_bytes());
        text.push(b'-');
        let _fits = text.try_extend_from_slice(digits.format(self.seq).as_bytes());
        text
    }
}

impl From<StreamId> for u128 {
    fn from(id: StreamId) -> u128 {
        u128::from(id.ms) << 64 | u128::from(id.seq)
    }
}

impl From<u128> for StreamId {
    fn from(number: u128) -> StreamId {
        StreamId { ms: (number >> 64) as u64, seq: number as u64 }
    }
}

impl fmt::Display for StreamId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.ms, self.seq)
    }
}
