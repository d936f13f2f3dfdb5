//! Scattered changes of a string's bytes, which a command collects before it stores them.

use ringdove_commands::command::{CommandError, Execution};
use ringdove_core::key::KeyRef;
use ringdove_store::Patch;
use ringdove_store::value::string::StringValue;
use std::collections::BTreeMap;

/// The bytes that differ from those of a stored string, by offset. A string counts as padded with zeros.
#[derive(Debug, Default)]
pub(super) struct Edit(BTreeMap<usize, u8>);

impl Edit {
    /// The `N` bytes of `string` from `offset` on, with the changes so far.
    pub fn read<const N: usize>(&self, string: &StringValue<'_>, offset: usize) -> [u8; N] {
        let mut bytes: [u8; N] = string.bytes_at(offset);
        self.0.range(offset..offset + N).for_each(|(at, byte)| bytes[at - offset] = *byte);
        bytes
    }

    /// Replaces the `N` bytes of `string` from `offset` on.
    pub fn write<const N: usize>(&mut self, string: &StringValue<'_>, offset: usize, new: [u8; N]) {
        for ((at, new), stored) in (offset..).zip(new).zip(string.bytes_at::<N>(offset)) {
            match new == stored {
                true => self.0.remove(&at),
                false => self.0.insert(at, new),
            };
        }
    }

    /// Whether no byte differs from the stored string.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Applies the changes to the string at `key`, which is padded to at least `len_min` bytes.
    pub fn store(
        &self,
        e: &mut Execution<'_, '_>,
        key: KeyRef<'_>,
        len_min: usize,
        expire_at_ms: u64,
    ) -> Result<(), CommandError> {
        let patches: Vec<Patch<'_>> =
            self.0.iter().map(|(&at, byte)| Patch { at, bytes: std::slice::from_ref(byte) }).collect();
        e.patch(key, len_min, &patches, expire_at_ms)
    }
}
