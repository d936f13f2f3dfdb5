//! All that the store knows of a data type: an opaque number, and the shape of its values.
//!
//! Replication, undo and the journal depend only on the shape, so a new data type needs no code in them.

use crate::elements::{Order, packed};
use std::sync::OnceLock;
use xxhash_rust::xxh3::xxh3_64;

/// How a value is stored, changed and replicated.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shape {
    /// Bytes, which each write replaces as a whole.
    Bytes,
    /// The [pages](crate::value::paged_string) of a long string.
    Pages,
    /// Named elements, which records change individually.
    Elements(Order),
}

/// The shapes of the first eight kinds. Released records have fixed them, so they need no [installation](install_shapes).
const FIRST_SHAPES: [Shape; 8] = [
    Shape::Bytes,
    Shape::Bytes,
    Shape::Elements(Order::Hash),
    Shape::Elements(Order::Hash),
    Shape::Elements(Order::Name),
    Shape::Elements(Order::Value),
    Shape::Elements(Order::Name),
    Shape::Pages,
];

static SHAPES: OnceLock<[Option<Shape>; EntryKind::COUNT_MAX]> = OnceLock::new();

/// States the shape of each kind that this program knows, by number. Only the first call has an effect.
pub fn install_shapes(shapes: [Option<Shape>; EntryKind::COUNT_MAX]) {
    SHAPES.get_or_init(|| shapes);
}

#[inline]
fn shape_of(number: u8) -> Option<Shape> {
    let at = usize::from(number);
    FIRST_SHAPES.get(at).copied().or_else(|| *SHAPES.get()?.get(at)?)
}

/// The number of a data type in entries, records and digests.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct EntryKind(pub(crate) u8);

impl EntryKind {
    /// The number of kinds for which the header of an entry has room (`entry.rs`). Records have room for 256.
    pub const COUNT_MAX: usize = 16;
    /// A string that is stored whole.
    pub const STRING: EntryKind = EntryKind(0);
    /// A [lock](crate::value::lock) or a reservation, which is never evicted.
    pub const LOCK: EntryKind = EntryKind(1);
    /// A long string that was changed in place. To clients it is a string, and to replication it is a collection of pages.
    pub const PAGED_STRING: EntryKind = EntryKind(7);

    /// Defines a kind. In a constant, this fails the build unless `number` is below [`EntryKind::COUNT_MAX`].
    pub const fn new(number: u8) -> EntryKind {
        assert!((number as usize) < EntryKind::COUNT_MAX, "the header of an entry has no room for this kind");
        EntryKind(number)
    }

    /// The kind with this number; `None` if this program knows none.
    #[inline]
    pub fn from_u8(number: u8) -> Option<EntryKind> {
        shape_of(number).map(|_| EntryKind(number))
    }

    /// The number.
    #[inline(always)]
    pub const fn number(self) -> u8 {
        self.0
    }

    /// The shape of the values of this kind, which must be known.
    #[inline]
    pub fn shape(self) -> Shape {
        shape_of(self.0).expect("the kind's data type is registered")
    }

    /// Whether only the commands of this kind may change a value. SET, EXPIRE, RENAME, COPY and similar commands then fail
    /// or leave the value unchanged, but it may be deleted. Fencing tokens are only ordered per key, so a lock must not be
    /// moved to another key, and overwriting a lock would release it without its holder noticing.
    #[inline]
    pub fn is_guarded(self) -> bool {
        self == EntryKind::LOCK
    }

    /// Whether elements may have expiry times. Every lookup of such a collection pays for that, so only one kind has them.
    #[inline(always)]
    pub fn lets_elements_expire(self) -> bool {
        self.0 == 2
    }

    /// Whether values of this kind consist of elements.
    #[inline]
    pub fn is_collection(self) -> bool {
        self != EntryKind::STRING && self.shape() != Shape::Bytes
    }

    /// Whether clients see values of this kind as collections, which excludes paged strings.
    pub fn is_aggregate(self) -> bool {
        matches!(self.shape(), Shape::Elements(_))
    }

    /// The order of the elements of a collection of this kind.
    #[inline]
    pub fn order(self) -> Order {
        match self.shape() {
            Shape::Bytes => Order::default(),
            Shape::Pages => Order::Name,
            Shape::Elements(order) => order,
        }
    }

    /// Hashes a value of this kind. The hash of a collection doesn't depend on the order of its elements.
    #[inline(always)]
    pub(crate) fn hash_of(self, bytes: &[u8]) -> u64 {
        if self.is_collection() { packed::digest(bytes) } else { xxh3_64(bytes) }
    }
}
