//! Samples: values that only tests have, of a kind that no command knows.

use super::{EntryKind, Traits, Value};

pub(super) const TRAITS: Traits =
    Traits { name: "sample", is_guarded: false, order: None, encoding: |_| "samples", rdb: None };

/// A value that no command knows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Sample<'a>(pub &'a [u8]);

impl<'a> Sample<'a> {
    /// Decodes a sample; `None` if the value is of another kind.
    pub fn of(value: &Value<'a>) -> Option<Sample<'a>> {
        value.bytes_of(EntryKind::Sample).map(Sample)
    }
}

impl<'a> From<Sample<'a>> for Value<'a> {
    fn from(sample: Sample<'a>) -> Value<'a> {
        Value::new(EntryKind::Sample, sample.0)
    }
}
