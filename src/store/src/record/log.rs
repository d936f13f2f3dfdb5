//! The log to which a primary appends the effects of its writes.

use super::{Effect, RECORD_BYTES_MAX, encode};
use crate::EntryView;
use crate::elements::packed;
use ringdove_core::frame::empty;
use smallvec::SmallVec;
use std::ops::Range;

/// The records of a batch of commands, encoded once, in the order of execution.
#[derive(Debug, Default)]
pub struct RecordLog {
    bytes: Vec<u8>,
    boundaries: SmallVec<Boundary, 1>,
    /// Whether effects are counted and not encoded.
    counts_only: bool,
    /// Whether all replicas that receive these records can apply [`Effect::Share`].
    may_share: bool,
}

/// Where a record ends in its log, and how it relates to the previous record.
#[derive(Clone, Copy, Debug)]
pub struct Boundary {
    /// The hash of the record's key; `None` if the record affects all keys of a map.
    hash: Option<u64>,
    /// True if the record belongs to the same operation as the previous record. An operation must never be applied
    /// partially.
    pub is_joined: bool,
    /// True if the record only stores a reply, and so affects no key.
    is_reply: bool,
    /// The offset of the first byte after the record.
    pub end: usize,
}

impl RecordLog {
    /// An empty log.
    pub fn new() -> RecordLog {
        RecordLog::default()
    }

    /// An empty log with room for the records of a typical transaction.
    pub(crate) fn for_transaction() -> RecordLog {
        RecordLog {
            bytes: Vec::with_capacity(1_024),
            boundaries: SmallVec::with_capacity(32),
            ..RecordLog::default()
        }
    }

    /// Creates an empty log for a primary without followers. It counts effects without encoding them.
    pub fn counting() -> RecordLog {
        RecordLog { counts_only: true, ..RecordLog::default() }
    }

    /// Sets whether an empty log only counts its effects.
    pub fn set_counts_only(&mut self, counts_only: bool) {
        debug_assert!(self.is_empty());
        self.counts_only = counts_only;
    }

    /// Whether effects are only counted.
    pub fn counts_only(&self) -> bool {
        self.counts_only
    }

    /// Whether a record may refer to the key that holds a large value, instead of repeating the value.
    pub fn may_share(&self) -> bool {
        self.may_share
    }

    /// Sets whether [`Effect::Share`] may be appended from now on. The default is false.
    #[inline]
    pub fn set_sharing(&mut self, may_share: bool) {
        self.may_share = may_share;
    }

    /// Appends one effect.
    pub fn push(&mut self, effect: &Effect<'_>) {
        self.push_hashed(effect, effect.key_ref().map(|key| key.hash));
    }

    /// Appends one effect on a key whose hash is known (`None` if it concerns all keys of a map).
    #[inline(always)]
    pub fn push_hashed(&mut self, effect: &Effect<'_>, hash: Option<u64>) {
        if !self.counts_only {
            encode(effect, &mut self.bytes);
        }
        let is_reply = matches!(effect, Effect::Remember(_));
        self.boundaries.push(Boundary { hash, is_joined: is_reply, is_reply, end: self.bytes.len() });
    }

    /// Appends packed `changes` of the collection whose new metadata is `head`, and whose key has this `hash`.
    #[inline(always)]
    pub(crate) fn push_changes(&mut self, head: &EntryView<'_>, changes: &[u8], hash: u64) {
        let (EntryView { map, key, expire_at_ms, version, .. }, kind) = (*head, head.value.kind);
        let mut push = |changes| {
            self.push_hashed(&Effect::Change { map, key, changes, kind, expire_at_ms, version }, Some(hash));
        };
        match changes.len() {
            1..=RECORD_BYTES_MAX => push(changes),
            _ => packed::parts(changes, RECORD_BYTES_MAX).for_each(push),
        }
    }

    /// Removes the last record.
    pub(crate) fn pop(&mut self) {
        self.boundaries.pop();
        self.bytes.truncate(self.boundaries.last().map_or(0, |boundary| boundary.end));
    }

    /// Appends the records of another log.
    pub fn append(&mut self, other: &RecordLog) {
        let start = self.bytes.len();
        if !self.counts_only {
            self.bytes.extend_from_slice(&other.bytes);
        }
        let end = |end| if self.counts_only { start } else { start + end };
        self.boundaries
            .extend(other.boundaries.iter().map(|boundary| Boundary { end: end(boundary.end), ..*boundary }));
    }

    /// All records, encoded one after the other.
    pub fn records(&self) -> &[u8] {
        &self.bytes
    }

    /// The encoded records from index `from` on.
    #[inline]
    pub fn records_since(&self, from: usize) -> &[u8] {
        let start =
            from.checked_sub(1).and_then(|last| self.boundaries.get(last)).map_or(0, |boundary| boundary.end);
        &self.bytes[start..]
    }

    /// How many records there are.
    pub fn count(&self) -> usize {
        self.boundaries.len()
    }

    /// Whether there is no record.
    pub fn is_empty(&self) -> bool {
        self.boundaries.is_empty()
    }

    /// The [`KeyRef::hash`](ringdove_core::key::KeyRef::hash) of each record, and its range in
    /// [`records`](Self::records). The hash is `None` for a record that concerns all keys of a map.
    pub fn iter(&self) -> impl Iterator<Item = (Option<u64>, Range<usize>)> + '_ {
        let mut start = 0;
        self.boundaries.iter().map(move |boundary| {
            let range = start..boundary.end;
            start = boundary.end;
            (boundary.hash, range)
        })
    }

    /// Removes all records. The memory is kept unless it is large.
    #[inline]
    pub fn clear(&mut self) {
        empty(&mut self.bytes);
        self.boundaries.clear();
    }

    /// The key hashes of the records from index `from` on, without the stored replies; `None` for a record that concerns
    /// all keys of a map.
    pub fn hashes_since(&self, from: usize) -> impl Iterator<Item = Option<u64>> + '_ {
        self.boundaries[from..].iter().filter(|boundary| !boundary.is_reply).map(|boundary| boundary.hash)
    }

    /// Marks the last `count` records as one operation: replicas apply all of them or none.
    #[inline]
    pub fn join_last(&mut self, count: usize) {
        let first = self.boundaries.len().saturating_sub(count);
        self.boundaries.iter_mut().skip(first + 1).for_each(|boundary| boundary.is_joined = true);
    }

    /// The boundaries of the records, in order.
    #[inline]
    pub fn boundaries(&self) -> &[Boundary] {
        &self.boundaries
    }

    /// Takes the encoded records out, but keeps their boundaries. The caller must [clear](RecordLog::clear) the log
    /// before appending to it again.
    #[inline]
    pub fn take_bytes(&mut self) -> Vec<u8> {
        std::mem::take(&mut self.bytes)
    }

    /// Takes the encoded records out and leaves the log empty.
    pub fn take(&mut self) -> Vec<u8> {
        self.boundaries.clear();
        std::mem::take(&mut self.bytes)
    }
}
