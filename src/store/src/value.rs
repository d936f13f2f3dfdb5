//! The values of entries, and their kinds (string, hash, list and so on). This file defines what all kinds share; each
//! kind has its own submodule.
//!
//! Commands and the store exchange [`Value`]s. The bytes of a value are interpreted only by the submodule for its kind.
//! Other code can read the value's type name and length, and copy it unchanged.
//!
//! To add a kind, create a file that defines its [`Traits`], including its RDB encoding, and list the file in `kinds!`.

pub mod collection;
pub mod hash;
pub mod list;
pub mod lock;
pub mod paged_string;
pub mod set;
pub mod sorted_set;
pub mod stream;
pub mod string;
pub(crate) mod unsupported;

use crate::due::NEVER_S;
use crate::elements::{Elements, Order, packed};
use crate::rdb::Codec;
use ringdove_core::large::LargeValue;
use xxhash_rust::xxh3::xxh3_64;

/// The properties of a kind of value.
#[derive(Debug)]
pub struct Traits {
    /// The type name in replies to TYPE.
    name: &'static str,
    /// True if only the commands of this kind may change the value. SET, EXPIRE, RENAME, COPY and similar commands then
    /// fail or leave it unchanged. If false, SET may replace the value with a string. Any value may be deleted.
    is_guarded: bool,
    /// The order of the elements if this kind is a collection, whose records change individual elements.
    order: Option<Order>,
    /// The reply to OBJECT ENCODING.
    encoding: fn(&Value<'_>) -> &'static str,
    /// The encoding for DUMP, RESTORE and backups; `None` if Redis has no such type.
    rdb: Option<Codec>,
}

/// Defines the kinds: for each, its number in entries and records, and the file with its `TRAITS`.
macro_rules! kinds {
    ($(#[doc = $doc:literal] $name:ident = $number:literal in $file:ident,)*) => {
        /// The kind of a value.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
        #[repr(u8)]
        pub enum EntryKind {
            $(#[doc = $doc] $name = $number,)*
        }

        impl EntryKind {
            /// All kinds.
            pub(crate) const ALL: &[EntryKind] = &[$(EntryKind::$name,)*];

            /// The kind with this number; `None` if there is none.
            #[inline]
            pub fn from_u8(number: u8) -> Option<EntryKind> {
                match number {
                    $($number => Some(EntryKind::$name),)*
                    _ => None,
                }
            }

            #[inline]
            fn traits(self) -> &'static Traits {
                match self {
                    $(EntryKind::$name => &$file::TRAITS,)*
                }
            }
        }
    };
}

kinds! {
    /// A string: any bytes.
    String = 0 in string,
    /// A lock: see the lock commands.
    Lock = 1 in lock,
    /// A hash: fields with values.
    Hash = 2 in hash,
    /// A set: elements without values.
    Set = 3 in set,
    /// A list.
    List = 4 in list,
    /// A sorted set: members with scores.
    SortedSet = 5 in sorted_set,
    /// A stream: a log of entries, with consumer groups.
    Stream = 6 in stream,
    /// A long string that was changed in place. To clients it is a string, and to replication it is a collection of pages.
    PagedString = 7 in paged_string,
}

impl EntryKind {
    /// Whether only the commands of this kind may change or replace a value of this kind.
    #[inline]
    pub(crate) fn is_guarded(self) -> bool {
        self.traits().is_guarded
    }

    /// Whether values of this kind consist of elements.
    #[inline]
    pub fn is_collection(self) -> bool {
        self != EntryKind::String && self.traits().order.is_some()
    }

    /// Whether values of this kind are strings, in either of their forms.
    #[inline]
    pub fn is_string(self) -> bool {
        matches!(self, EntryKind::String | EntryKind::PagedString)
    }

    /// Whether clients see values of this kind as collections, which excludes paged strings.
    pub fn is_aggregate(self) -> bool {
        self.is_collection() && !self.is_string()
    }

    /// The order of the elements of a collection of this kind.
    pub fn order(self) -> Order {
        self.traits().order.unwrap_or_default()
    }

    /// The RDB encoding of this kind; `None` if Redis has no such type.
    pub(crate) fn rdb(self) -> Option<&'static Codec> {
        self.traits().rdb.as_ref()
    }

    /// Hashes a value of this kind. The hash of a collection doesn't depend on the order of its elements.
    #[inline(always)]
    pub(crate) fn hash_of(self, bytes: &[u8]) -> u64 {
        if self.is_collection() { packed::digest(bytes) } else { xxh3_64(bytes) }
    }
}

/// A value of any kind, borrowed from its entry or about to be stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Value<'a> {
    pub(crate) kind: EntryKind,
    /// The encoded value, as stored in entries and records.
    pub(crate) bytes: &'a [u8],
    /// The same bytes, if the value is large and has a reference-counted allocation.
    pub(crate) large: Option<&'a LargeValue>,
    /// The elements of a large collection, which has no `bytes`.
    pub(crate) elements: Option<&'a Elements>,
}

impl<'a> Value<'a> {
    /// A value that consists only of these bytes, as the value of a record does.
    #[inline]
    pub fn new(kind: EntryKind, bytes: &'a [u8]) -> Value<'a> {
        Value { kind, bytes, large: None, elements: None }
    }

    /// The kind of the value.
    #[inline]
    pub fn kind(&self) -> EntryKind {
        self.kind
    }

    /// The type name in replies to TYPE.
    pub fn type_name(&self) -> &'static str {
        self.kind.traits().name
    }

    /// The reply to OBJECT ENCODING: the encoding that Redis would use.
    pub fn encoding(&self) -> &'static str {
        (self.kind.traits().encoding)(self)
    }

    /// Whether only the commands of this value's kind may change or replace it, as for a lock.
    #[inline]
    pub fn is_guarded(&self) -> bool {
        self.kind.is_guarded()
    }

    /// The size in bytes. For a collection or a paged string, this includes the overhead of the elements.
    #[inline]
    pub fn len(&self) -> usize {
        self.elements.map_or(self.bytes.len(), |elements| elements.bytes() as usize)
    }

    /// Like [`len`](Value::len), but the same for both forms of a string.
    pub fn content_len(&self) -> usize {
        self.as_string().map_or(self.len(), |string| string.len())
    }

    /// Whether the value has no bytes.
    pub fn is_empty(&self) -> bool {
        self.len() == 0
    }

    /// The elements, if the value is a large collection: one that is stored outside its entry.
    pub fn large_collection(&self) -> Option<&'a Elements> {
        self.elements
    }

    /// Whether the value is a large collection: one that is stored outside its entry.
    pub fn is_large_collection(&self) -> bool {
        self.elements.is_some()
    }

    /// Whether the value is a collection whose elements have all expired at the wall time `now_ms`.
    pub(crate) fn has_expired(&self, now_ms: u64) -> bool {
        self.kind.is_collection()
            && match self.elements {
                Some(elements) => !elements.has_live(now_ms),
                None => packed::elements(self.bytes).all(|element| element.has_expired(now_ms)),
            }
    }

    /// Whether the value is a hash in which some field has an expiry time.
    pub fn has_expiring_elements(&self) -> bool {
        self.elements_due_s() != NEVER_S
    }

    /// The earliest expiry of any element, rounded up to wall seconds; `NEVER_S` if no element expires.
    #[inline]
    pub(crate) fn elements_due_s(&self) -> u32 {
        match self.elements {
            _ if self.kind != EntryKind::Hash => NEVER_S,
            Some(elements) => elements.due_s(),
            None => packed::count_and_due_s(self.bytes).1,
        }
    }

    /// The hash of the value.
    #[inline]
    pub fn hash(&self) -> u64 {
        if let Some(large) = self.large {
            return large.hash();
        }
        match self.elements {
            None => self.kind.hash_of(self.bytes),
            Some(elements) => elements.digest(),
        }
    }

    /// The encoded bytes, for the module that implements `kind`; `None` if the value is of another kind.
    fn bytes_of(&self, kind: EntryKind) -> Option<&'a [u8]> {
        (self.kind == kind).then_some(self.bytes)
    }

    /// Returns an owned copy that outlives the entry. A large value is shared instead of copied.
    pub fn to_buf(&self) -> ValueBuf {
        let bytes = if self.large.is_some() { Vec::new() } else { self.bytes.to_vec() };
        ValueBuf { kind: self.kind, bytes, large: self.large.cloned(), elements: self.elements.cloned() }
    }
}

/// An owned value of any kind.
#[derive(Clone, Debug)]
pub struct ValueBuf {
    kind: EntryKind,
    bytes: Vec<u8>,
    /// The bytes of a large string. If this is set, `bytes` is empty.
    large: Option<LargeValue>,
    /// The elements of a large collection. If this is set, `bytes` is empty.
    elements: Option<Elements>,
}

impl ValueBuf {
    pub(crate) fn new(kind: EntryKind, bytes: Vec<u8>) -> ValueBuf {
        ValueBuf { kind, bytes, large: None, elements: None }
    }

    /// The elements, if the value is a large collection.
    pub(crate) fn into_elements(self) -> Option<Elements> {
        self.elements
    }
}

impl<'a> From<&'a ValueBuf> for Value<'a> {
    fn from(buf: &'a ValueBuf) -> Value<'a> {
        let large = buf.large.as_ref();
        Value {
            kind: buf.kind,
            bytes: large.map_or(&buf.bytes[..], |large| large.bytes()),
            large,
            elements: buf.elements.as_ref(),
        }
    }
}
