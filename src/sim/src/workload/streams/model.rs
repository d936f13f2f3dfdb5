//! What clients have learned about one stream, and the guarantees that later replies must keep.

use ringdove_families::stream::StreamId;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound::Excluded;

const GROW: &str = "stream IDs grow";
const MISSED: &str = "stream readers miss no entry";

/// An error names the violated guarantee and describes the violation.
pub(super) type Checked = Result<(), (&'static str, String)>;

/// The ID of an entry, and the number of the command that added it.
pub(super) type Entry = (StreamId, u64);

#[derive(Debug, Default)]
pub(super) struct Model {
    /// The entries that any reply has shown to exist.
    known: BTreeMap<StreamId, u64>,
    /// Pairs of IDs between which a reader has found no entry.
    gaps: BTreeMap<StreamId, StreamId>,
    /// The entries that the consumer group has delivered as new.
    delivered: BTreeSet<StreamId>,
    /// Entries below this ID may have been trimmed.
    trimmed: StreamId,
    /// Whether the consumer group is known to exist.
    pub has_group: bool,
}

impl Model {
    pub fn highest(&self) -> StreamId {
        self.known.keys().next_back().copied().unwrap_or_default()
    }

    /// If the stream has grown beyond `len_max` entries, returns an ID below which a client may trim it.
    pub fn begin_trim(&mut self, len_max: usize) -> Option<StreamId> {
        self.known.range(self.trimmed..).nth(len_max)?;
        self.trimmed = *self.known.keys().nth_back(len_max / 4)?;
        Some(self.trimmed)
    }

    /// Checks an acknowledged XADD that was sent when `highest` was the highest known ID.
    pub fn added(&mut self, entry: Entry, highest: StreamId) -> Checked {
        if entry.0 <= highest {
            return Err((GROW, format!("{} was added after {highest}", entry.0)));
        }
        self.insert(entry)
    }

    /// Checks the last ID of the stream, which was requested when `highest` was the highest known ID.
    pub fn check_last_id(last_id: StreamId, highest: StreamId) -> Checked {
        if last_id < highest {
            Err((GROW, format!("the last ID fell from {highest} to {last_id}")))
        } else {
            Ok(())
        }
    }

    fn insert(&mut self, (id, number): Entry) -> Checked {
        if self.known.insert(id, number).is_some_and(|other| other != number) {
            return Err((GROW, format!("two entries have the ID {id}")));
        }
        match self.gaps.range(..id).next_back() {
            Some((from, to)) if id < *to && id >= self.trimmed => {
                Err((MISSED, format!("{id} lies between {from} and {to}")))
            }
            _ => Ok(()),
        }
    }

    /// Checks the entries that a read has returned as the next ones after `position`, and returns the new position.
    pub fn followed(
        &mut self,
        mut position: StreamId,
        entries: &[Entry],
    ) -> Result<StreamId, (&'static str, String)> {
        for &(id, number) in entries {
            if id <= position {
                return Err((GROW, format!("{id} was read after {position}")));
            }
            let skipped = self.known.range((Excluded(position), Excluded(id))).next_back();
            if let Some((skipped, _)) = skipped.filter(|(skipped, _)| **skipped >= self.trimmed) {
                return Err((MISSED, format!("{skipped} lies between {position} and {id}")));
            }
            self.insert((id, number))?;
            self.gaps.entry(position).and_modify(|to| *to = id.max(*to)).or_insert(id);
            position = id;
        }
        Ok(position)
    }

    /// Checks a read that found nothing after `position`, and was sent when `highest` was the highest known ID.
    pub fn check_end(position: StreamId, highest: StreamId) -> Checked {
        if position < highest {
            Err((MISSED, format!("nothing follows {position}, not even {highest}")))
        } else {
            Ok(())
        }
    }

    /// Checks the first entry for a read from `$` that was already waiting when the command `since` was sent.
    pub fn tailed(&mut self, first: Entry, since: u64) -> Checked {
        let mut earlier = self.known.range(self.trimmed.min(first.0)..first.0);
        match earlier.find(|(_, number)| **number >= since) {
            Some((skipped, _)) => {
                Err((MISSED, format!("a read from $ skipped {skipped}, and returned {}", first.0)))
            }
            None => self.insert(first),
        }
    }

    /// Checks an entry that XREADGROUP has returned for the ID `>`.
    pub fn delivered(&mut self, entry: Entry) -> Checked {
        if !self.delivered.insert(entry.0) {
            return Err(("a group delivers no new entry twice", entry.0.to_string()));
        }
        self.insert(entry)
    }
}
