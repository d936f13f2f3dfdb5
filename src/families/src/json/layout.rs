//! How a document is divided into elements, so that a change rewrites about a kilobyte.
//!
//! A *slot* holds one value. A short value, and any string, is *closed*: the slot is its compact text. A longer array or object is
//! an *open container*, whose children have an element each. Its slot is the byte 1 and the container's id.
//!
//! | Name | Value |
//! |---|---|
//! | 0 | the root's slot |
//! | id | nothing; the element keeps the id in use |
//! | id, 0, ordinal | a child's slot, which follows `"name":` in an object |
//! | id, 1, name | the ordinal of the object's member with this escaped name |
//!
//! A container's id is above that of its parent, so the references form no cycle.

use smallvec::SmallVec;
use std::num::NonZeroU64;
use std::ops::Range;

/// The name of the root's element.
pub(super) const ROOT: &[u8] = &[0];
/// The first byte of the slot of an open container. No text begins with it.
pub(super) const OPEN: u8 = 1;
/// The longest closed array or object. With this size, a small document fits into its entry.
pub(super) const CLOSED_BYTES_MAX: usize = 1_000;
/// The longest closed array of numbers, such as an embedding. It opens when a command changes a part of it.
pub(super) const VECTOR_BYTES_MAX: usize = 64 << 10;

const CHILD: u8 = 0;
const INDEX: u8 = 1;

/// The name of an element.
pub(super) type Name = SmallVec<u8, 24>;

/// Identifies an open container. The ids of objects are odd, and those of arrays are even.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ContainerId(NonZeroU64);

impl ContainerId {
    /// An id above `last`.
    pub fn after(last: Option<ContainerId>, is_object: bool) -> ContainerId {
        let odd: u64 = last.map_or(0, |last| last.0.get()) | 1;
        ContainerId(NonZeroU64::MIN.saturating_add(odd).saturating_add(is_object.into()))
    }

    /// The id at the start of `bytes`. An id is encoded as its length and its big-endian bytes, which keeps the order.
    #[inline]
    pub fn at(bytes: &[u8]) -> Option<ContainerId> {
        let (&len, rest) = bytes.split_first().filter(|(len, _)| **len <= 8)?;
        let number: u64 =
            rest.get(..len.into())?.iter().fold(0, |number, &byte| number << 8 | u64::from(byte));
        NonZeroU64::new(number).map(ContainerId)
    }

    pub fn is_object(self) -> bool {
        self.0.get() % 2 == 1
    }

    /// The id and further bytes.
    fn with(self, rest: &[u8]) -> Name {
        let bytes: &[u8] = &self.0.get().to_be_bytes()[self.0.leading_zeros() as usize / 8..];
        let mut name: Name = Name::from(&[bytes.len() as u8]);
        name.extend_from_slice_copy(bytes);
        name.extend_from_slice_copy(rest);
        name
    }

    pub fn name(self) -> Name {
        self.with(&[])
    }

    /// The names of all elements of the container.
    pub fn elements(self) -> Range<Name> {
        self.name()..self.with(&[INDEX + 1])
    }

    /// The names of the children's elements.
    pub fn children(self) -> Range<Name> {
        self.with(&[CHILD])..self.with(&[INDEX])
    }

    pub fn child(self, ordinal: u64) -> Name {
        let mut name: Name = self.with(&[CHILD]);
        name.extend_from_slice_copy(&ordinal.to_be_bytes());
        name
    }

    pub fn index(self, member: &[u8]) -> Name {
        let mut name: Name = self.with(&[INDEX]);
        name.extend_from_slice_copy(member);
        name
    }
}

/// The ordinal at the end of a child's name, or in the value of an index's element.
pub(super) fn ordinal_in(bytes: &[u8]) -> u64 {
    bytes.last_chunk().map_or(0, |ordinal| u64::from_be_bytes(*ordinal))
}
