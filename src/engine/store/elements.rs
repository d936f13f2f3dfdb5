//! Elements of collections: the fields of hashes, the members of sets and sorted sets, the items of lists.
//!
//! A small collection is one piece of bytes, in which its elements follow each other ([`packed`]): the value of its
//! entry. A larger one consists of many such pieces ([`Elements`]), in the [`Order`] of the collection.

use smallvec::SmallVec;

pub mod packed;
mod pieces;

pub use packed::{Change, Element};
pub use pieces::{BUILT_BYTES_MIN, Elements, Hint, Iter};

/// The largest collection that is kept in one piece, and the largest piece of a larger one with several elements.
pub(super) const PIECE_BYTES_MAX: usize = 1_024;

/// The order of a collection's elements.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Order {
    /// None that clients see. Large collections are ordered by the hashes of the names.
    #[default]
    Hash,
    /// By name.
    Name,
    /// By value, and by name among equal ones. Large collections have a second index for that.
    Value,
}

/// A place in the order of a large collection: elements are at the places that follow from their names.
pub type Place = SmallVec<[u8; 16]>;

/// The effect of changes to a collection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Changed {
    /// Elements that were not there before.
    pub added: usize,
    /// Elements that are gone.
    pub removed: usize,
    /// Elements that the collection has now.
    pub count: usize,
}
