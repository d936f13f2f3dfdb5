//! Kinds of collections, for the tests of crates that do not depend on the data types.

use crate::EntryKind;

/// Unordered elements that may expire.
pub const HASH: EntryKind = EntryKind::new(2);
/// Unordered elements.
pub const SET: EntryKind = EntryKind::new(3);
/// Elements in the order of their names.
pub const LIST: EntryKind = EntryKind::new(4);
/// Elements in the order of their values.
pub const SORTED_SET: EntryKind = EntryKind::new(5);
