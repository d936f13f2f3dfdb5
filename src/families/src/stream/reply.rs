//! Writes the parts of replies that several stream commands share.

use super::value::{Entry, StreamId};
use crate::collections::check_reply_len;
use ringdove_commands::command::CommandError;
use ringdove_core::limits::VALUE_BYTES_MAX;
use ringdove_core::resp::ReplyWriter;

/// A command that delivers entries stops before its reply exceeds this size, so that the reply fits into one message
/// between nodes.
pub(super) const DELIVERY_BYTES_MAX: usize = VALUE_BYTES_MAX as usize;

pub(super) fn id(reply: &mut ReplyWriter<'_>, id: StreamId) {
    reply.bulk(&id.text());
}

/// Writes an entry as an array of its ID and its fields.
pub(super) fn entry(reply: &mut ReplyWriter<'_>, entry: &Entry<'_>) {
    entry_with(reply, entry, &[]);
}

/// Like [`entry`], with further numbers in the array.
pub(super) fn entry_with(reply: &mut ReplyWriter<'_>, entry: &Entry<'_>, numbers: &[u64]) {
    reply.array(2 + numbers.len());
    id(reply, entry.id);
    reply.array(2 * entry.pair_count());
    for (field, value) in entry.pairs() {
        reply.bulk(&field);
        reply.bulk(&value);
    }
    numbers.iter().for_each(|&number| reply.count(number));
}

/// Writes an array of all `items`. Removes the whole reply, which begins at `start`, if it becomes too long.
pub(super) fn all<T>(
    reply: &mut ReplyWriter<'_>,
    start: usize,
    items: impl Iterator<Item = T>,
    mut write: impl FnMut(&mut ReplyWriter<'_>, &T),
) -> Result<(), CommandError> {
    let mut list = List::array(reply, start);
    for item in items {
        write(reply, &item);
        list.len += 1;
        check_reply_len(reply, start)?;
    }
    list.finish(reply);
    Ok(())
}

/// An array or a map whose length is filled in after its items have been written.
pub(super) struct List {
    /// The offset of the whole reply in the output.
    start: usize,
    /// The offset of the length in the output.
    len_at: usize,
    /// The number of items so far.
    pub len: usize,
    /// The bytes that [`List::try_push`] has written, including those of items that did not fit.
    pub written_bytes: usize,
}

impl List {
    /// Begins an array within the reply that begins at `start`.
    pub fn array(reply: &mut ReplyWriter<'_>, start: usize) -> List {
        let len_at = reply.out.len() + 1;
        reply.array(0);
        List { start, len_at, len: 0, written_bytes: 0 }
    }

    /// Begins a reply that is a map in RESP3, and an array of pairs in RESP2.
    pub fn map(reply: &mut ReplyWriter<'_>) -> List {
        let start = reply.out.len();
        reply.map(0);
        List { start, len_at: start + 1, len: 0, written_bytes: 0 }
    }

    /// Adds an item, unless the reply would then exceed [`DELIVERY_BYTES_MAX`]. Returns whether the item was added.
    pub fn try_push(
        &mut self,
        reply: &mut ReplyWriter<'_>,
        write: impl FnOnce(&mut ReplyWriter<'_>),
    ) -> bool {
        let before = reply.out.len();
        write(reply);
        self.written_bytes += reply.out.len() - before;
        let fits = reply.out.len() - self.start <= DELIVERY_BYTES_MAX;
        match fits {
            true => self.len += 1,
            false => reply.out.truncate(before),
        }
        fits
    }

    pub fn finish(self, reply: &mut ReplyWriter<'_>) {
        match self.len {
            ..10 => reply.out[self.len_at] += self.len as u8,
            len => drop(reply.out.splice(self.len_at..=self.len_at, itoa::Buffer::new().format(len).bytes())),
        }
    }
}
