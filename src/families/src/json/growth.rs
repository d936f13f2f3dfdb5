//! Limits how far one plan lets a document grow.
//!
//! **Invariant:** only net growth is refused, so a change that shrinks a document works on a full node and at the size limit.

use ringdove_commands::command::{CommandError, REPLY_BYTES_MAX};
use ringdove_store::elements::Element;

/// The most memory of a document. With this limit, one reply can hold its text, or its dump.
const DOCUMENT_BYTES_MAX: u64 = REPLY_BYTES_MAX as u64 - (1 << 20);
/// The memory of an element besides its name and its value.
const ELEMENT_BYTES: usize = 2;

#[derive(Clone, Copy)]
pub(super) struct Growth {
    /// The size of the document before the plan, and after the changes so far.
    before_bytes: u64,
    pub after_bytes: u64,
    room_bytes: u64,
}

fn bytes_of(element: Element<'_>) -> u64 {
    (ELEMENT_BYTES + element.name.len() + element.value.len()) as u64
}

impl Growth {
    /// For a document of `bytes`, on a node that has room for `room_bytes` more.
    pub fn new(bytes: u64, room_bytes: u64) -> Growth {
        Growth { before_bytes: bytes, after_bytes: bytes, room_bytes }
    }

    /// For a plan that begins by deleting all elements.
    pub fn emptied(self) -> Growth {
        Growth { after_bytes: 0, ..self }
    }

    pub fn add(&mut self, element: Element<'_>) {
        self.after_bytes += bytes_of(element);
    }

    /// Counts an element that is removed or overwritten.
    pub fn remove(&mut self, element: Element<'_>) {
        self.after_bytes = self.after_bytes.saturating_sub(bytes_of(element));
    }

    pub fn check(&self) -> Result<(), CommandError> {
        match self.after_bytes.saturating_sub(self.before_bytes) {
            1.. if self.after_bytes > DOCUMENT_BYTES_MAX => Err(CommandError::err(format_args!(
                "a document may take at most {} MiB",
                DOCUMENT_BYTES_MAX >> 20
            ))),
            grown_bytes if grown_bytes > self.room_bytes => Err(CommandError::ResultExceedsMemory),
            _ => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_document_at_its_limit_may_change_but_not_grow() {
        for (new, is_allowed) in [(&b"1"[..], true), (b"11", true), (b"111", false)] {
            let mut growth = Growth::new(DOCUMENT_BYTES_MAX + 100, u64::MAX);
            growth.remove(Element::new(b"name", b"10"));
            growth.add(Element::new(b"name", new));
            assert_eq!(growth.check().is_ok(), is_allowed);
        }
    }
}
