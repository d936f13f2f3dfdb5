//! The parts of a client's output that stay outside its buffer: large values, shared messages, and long replies that have waited
//! for earlier ones.

use crate::pubsub::{Delivery, HeldBytes};
use bytes::Bytes;
use std::sync::Arc;

/// A large value that is to be inserted into a buffer of replies when the buffer is sent.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Splice {
    /// The offset in the buffer at which the value belongs.
    pub at: usize,
    /// The value.
    pub bytes: Bytes,
}

/// Large values of replies, each with its offset in the output.
#[derive(Debug, Default)]
pub struct LargeOutput {
    splices: Vec<Splice>,
    bytes: usize,
    /// The part of `bytes` that belongs to published messages.
    message_bytes: usize,
    messages: Vec<Arc<HeldBytes>>,
}

impl LargeOutput {
    /// The total length of the values.
    #[inline]
    pub fn bytes(&self) -> usize {
        self.bytes
    }

    /// Adds a value after the others.
    pub fn push(&mut self, splice: Splice) {
        self.bytes += splice.bytes.len();
        self.splices.push(splice);
    }

    /// Adds the payload of a message, which all subscribers share while it is being sent.
    pub fn push_message(&mut self, at: usize, message: &Delivery) {
        self.push(Splice { at, bytes: message.payload.clone() });
        self.message_bytes += message.payload.len();
        self.messages.push(message.held.clone());
    }

    /// The total length of the messages among the values.
    #[inline]
    pub fn message_bytes(&self) -> usize {
        self.message_bytes
    }

    /// Removes all values.
    #[inline]
    pub fn clear(&mut self) {
        if !self.splices.is_empty() {
            *self = LargeOutput::default();
        }
    }

    /// The contiguous bytes from offset `at` on, in `output` with these values inserted. Empty only at the end.
    #[inline]
    pub fn piece<'a>(&'a self, output: &'a [u8], mut at: usize) -> &'a [u8] {
        let mut start = 0;
        for splice in &self.splices {
            let before = splice.at - start;
            if at < before {
                return &output[start + at..splice.at];
            }
            at -= before;
            if at < splice.bytes.len() {
                return &splice.bytes[at..];
            }
            at -= splice.bytes.len();
            start = splice.at;
        }
        output.get(start + at..).unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_can_be_read_from_every_offset() {
        let mut large = LargeOutput::default();
        for (at, bytes) in [(0, "AB"), (2, "CDE"), (2, "F"), (4, "G")] {
            large.push(Splice { at, bytes: bytes.into() });
        }
        let (output, whole) = (b"abcd", b"ABabCDEFcdG");
        for from in 0..=whole.len() {
            let (mut at, mut taken) = (from, Vec::new());
            while !large.piece(output, at).is_empty() {
                taken.extend_from_slice(large.piece(output, at));
                at = from + taken.len();
            }
            assert_eq!(taken, whole[from..]);
        }
        assert_eq!(large.bytes(), 7);
        large.clear();
        assert_eq!(large.piece(output, 1), b"bcd");
    }
}
