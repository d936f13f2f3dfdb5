//! The names of a stream's elements. Numbers are encoded so that names sort in numeric order.
//!
//! A time is `0x10` plus its length, followed by its big-endian bytes without leading zeros. An ID is a time followed by
//! a sequence number, which takes one byte below 192 and two bytes below 14,336. A larger sequence number is encoded
//! like a time, with `0xf6` instead of `0x10`. Most IDs take 8 bytes, which the tree compares as one integer.

use super::{ConsumerId, GroupId, StreamId};
use smallvec::SmallVec;
use std::ops::Deref;

pub(super) const HEADER: &[u8] = &[0];
pub(super) const FIELD_LISTS: u8 = 1;
pub(super) const GROUPS: &[u8] = &[2];
const GROUP_STATE: u8 = 3;
/// The names of entries are at least this name, and all other names are below it.
pub(super) const ENTRIES: &[u8] = &[TIME_BASE];

const TIME_BASE: u8 = 0x10;
const SEQ_TWO_BYTES: u8 = 0xc0;
const SEQ_LONG_BASE: u8 = 0xf6;
const SEQ_LONG_MIN: u64 = 0x3800;

/// The parts of a group's state.
#[derive(Clone, Copy)]
pub(super) enum Section {
    Consumers = 0,
    Pending = 1,
    ByConsumer = 2,
    ByTime = 3,
    ConsumerNames = 4,
}

/// A name that consists of numbers, or a prefix of such a name.
#[derive(Clone, Copy)]
pub(super) struct Name {
    bytes: [u8; 39],
    len: u8,
}

impl Name {
    /// The prefix of an entry's name, which consists only of the ID.
    pub const EMPTY: Name = Name { bytes: [0; 39], len: 0 };

    /// The prefix of all state of a group.
    #[inline]
    pub fn group(group: GroupId) -> Name {
        Name::EMPTY.and([GROUP_STATE]).and(group.0.to_be_bytes())
    }

    #[inline]
    pub fn section(group: GroupId, section: Section) -> Name {
        Name::group(group).and([section as u8])
    }

    #[inline]
    fn and<const N: usize>(mut self, bytes: [u8; N]) -> Name {
        self.bytes[usize::from(self.len)..][..N].copy_from_slice(&bytes);
        self.len += N as u8;
        self
    }

    #[inline]
    fn and_number(self, base: u8, number: u64) -> Name {
        let zeros = (number.leading_zeros() / 8) as u8;
        let name = self.and([base + 8 - zeros]).and(number.wrapping_shl(8 * u32::from(zeros)).to_be_bytes());
        Name { len: name.len - zeros, ..name }
    }

    #[inline]
    pub fn and_consumer(self, consumer: ConsumerId) -> Name {
        self.and(consumer.0.get().to_be_bytes())
    }

    #[inline]
    pub fn and_time(self, ms: u64) -> Name {
        self.and_number(TIME_BASE, ms)
    }

    #[inline]
    pub fn and_id(self, StreamId { ms, seq }: StreamId) -> Name {
        let name = self.and_time(ms);
        match seq {
            _ if seq < u64::from(SEQ_TWO_BYTES) => name.and([seq as u8]),
            ..SEQ_LONG_MIN => name.and([SEQ_TWO_BYTES + (seq >> 8) as u8, seq as u8]),
            _ => name.and_number(SEQ_LONG_BASE, seq),
        }
    }

    /// An exclusive upper bound for this name and for the names that continue it with a section, a time or an ID.
    pub fn end(self) -> Name {
        self.and([u8::MAX])
    }
}

impl Deref for Name {
    type Target = [u8];

    #[inline]
    fn deref(&self) -> &[u8] {
        &self.bytes[..usize::from(self.len)]
    }
}

/// A name that ends with the name of a group or of a consumer.
pub(super) fn joined(prefix: &[u8], text: &[u8]) -> SmallVec<u8, 96> {
    let mut name = SmallVec::from(prefix);
    name.extend_from_slice_copy(text);
    name
}

#[inline]
fn take_number(base: u8, rest: &mut &[u8]) -> Option<u64> {
    let len = rest.split_off_first()?.checked_sub(base)?;
    Some(rest.split_off(..usize::from(len))?.iter().fold(0, |number, &byte| number << 8 | u64::from(byte)))
}

/// Decodes a time and advances `rest`.
#[inline]
pub(super) fn take_time(rest: &mut &[u8]) -> Option<u64> {
    take_number(TIME_BASE, rest)
}

/// Decodes the ID at the end of a name, given the bytes after the name's prefix.
#[inline]
pub(super) fn id_of(mut rest: &[u8]) -> Option<StreamId> {
    let ms = take_time(&mut rest)?;
    let seq = match *rest {
        [seq] => u64::from(seq),
        [high, low] => u64::from(u16::from_be_bytes([high.checked_sub(SEQ_TWO_BYTES)?, low])),
        _ => take_number(SEQ_LONG_BASE, &mut rest)?,
    };
    Some(StreamId { ms, seq })
}
