//! Storage for the elements of collections: hash fields, members of sets and sorted sets, and list items.
//!
//! A small collection is a single *piece*: a byte string of consecutive elements ([`packed`]), stored as the value of
//! its entry. A large collection ([`Elements`]) is a shallow tree with many such pieces as its leaves, sorted in the
//! collection's [`Order`].

use smallvec::SmallVec;

pub mod packed;
mod tree;

pub use packed::{Change, Element};
pub use tree::{BUILT_BYTES_MIN, Elements, Hint, Iter};

/// The maximum size of a small collection, in bytes. It is also the target size limit of a piece in a large one, except
/// that the pieces of lists may be twice as large, and a single element may be larger.
pub(crate) const LEAF_BYTES_MAX: usize = 1_024;

/// The order of a collection's elements.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Order {
    /// Unordered, as far as clients can tell. Large collections are sorted by the hashes of the names.
    #[default]
    Hash,
    /// By name.
    Name,
    /// By value, and by name among equal ones. Large collections have a second index for that.
    Value,
}

/// A sort key in a large collection. An element's place is derived from its name: it is the name or the name's hash.
pub type SortKey = SmallVec<[u8; 16]>;

/// The effect of changes to a collection.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Changed {
    /// The number of elements that were added.
    pub added: usize,
    /// The number of elements that were removed.
    pub removed: usize,
    /// The number of elements after the changes.
    pub count: usize,
}
