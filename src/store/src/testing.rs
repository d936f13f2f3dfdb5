//! Collections for tests, also in crates that do not depend on the data types.

use crate::elements::Elements;
use crate::{EntryKind, Value};

/// Unordered elements that may expire.
pub const HASH: EntryKind = EntryKind::new(2);
/// Unordered elements.
pub const SET: EntryKind = EntryKind::new(3);
/// Elements in the order of their names.
pub const LIST: EntryKind = EntryKind::new(4);
/// Elements in the order of their values.
pub const SORTED_SET: EntryKind = EntryKind::new(5);

impl<'a> Value<'a> {
    /// A large collection that belongs to no entry.
    pub fn of_elements(kind: EntryKind, elements: &'a Elements) -> Value<'a> {
        Value { elements: Some(elements), ..Value::new(kind, &[]) }
    }
}
