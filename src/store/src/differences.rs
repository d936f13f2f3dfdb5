//! Finds the entries and elements in which an observer's copy of a partition differs, and applies them to a standby.
//!
//! The functions keep no state between calls. Their cursors are hash prefixes and sort keys, which mean the same on every
//! replica, so a copy continues after a failover. Learners use the same manifests, and the same digests of ranges.

use crate::elements::{Change, Element, SortKey, packed};
use crate::record::{self, Effect};
use crate::{Arena, EntryView, Keyspace, ScanLimit, Shard};
use ringdove_core::database::home_slot;
use ringdove_core::ids::{MapId, Slot, Version};
use ringdove_core::key::KeyRef;
use ringdove_core::key_groups::KeyGroups;
use ringdove_core::observer::{
    Blob, Elements, Held, KeyRange, KeysPart, LargeValue, Listing, RangeDigest, ValuePart, ValueRange,
};

/// A collection of more bytes is compared in ranges.
const COMPARED_BYTES_MIN: usize = 256 << 10;
/// A group of records ends after the entry that brings it to this size.
const GROUP_BYTES: usize = 64 << 10;
/// The size of a range that an observer describes with one digest.
pub const RANGE_BYTES: usize = 32 << 10;
/// The size of the elements that one call reads for a comparison.
const READ_BYTES: usize = 1 << 20;
/// The most entries that one call lists.
const LISTED_MAX: usize = 16 << 10;
/// The size of one entry in a *manifest*, which lists a key hash and a digest or a version for each key.
pub const LISTED_BYTES: usize = 16;

/// Encodes an entry of a manifest.
#[inline]
pub fn encode_listed(hash: u64, digest: u64) -> [u8; LISTED_BYTES] {
    (u128::from(digest) << 64 | u128::from(hash)).to_le_bytes()
}

/// Returns the key hash and the digest in an entry of a manifest.
#[inline]
pub fn decode_listed(listed: &[u8; LISTED_BYTES]) -> (u64, u64) {
    (u128::from_le_bytes(*listed) as u64, (u128::from_le_bytes(*listed) >> 64) as u64)
}

/// Appends those of the packed `elements` that are wanted.
pub fn copy_elements(elements: &[u8], out: &mut Vec<u8>, is_wanted: impl Fn(&Element<'_>) -> bool) {
    packed::elements(elements).filter(is_wanted).for_each(|it| packed::push(&Change::Put(it), out));
}

impl EntryView<'_> {
    /// Appends about `bytes_max` bytes of the packed elements whose sort keys are in `from..until`. Returns the sort key at which
    /// the range continues.
    fn read_range(
        &self,
        from: &[u8],
        until: Option<&[u8]>,
        bytes_max: usize,
        out: &mut Vec<u8>,
    ) -> Option<SortKey> {
        let (order, end) = (self.value.kind().order(), out.len() + bytes_max);
        let is_before_end = |key: &[u8]| until.is_none_or(|until| key < until);
        let is_inside = |element: &Element<'_>| is_before_end(&order.read_key(element));
        let Some(elements) = self.value.large_collection() else {
            copy_elements(self.value.bytes, out, |it| *order.read_key(it) >= *from && is_inside(it));
            return None;
        };
        let (mut next, mut part): (SortKey, Vec<u8>) = (SortKey::from(from), Vec::new());
        loop {
            part.clear();
            let (after, _) =
                elements.read(&next, ScanLimit { count: usize::MAX, bytes: RANGE_BYTES / 4 }, &mut part);
            match after.filter(|after| is_before_end(after)) {
                Some(after) => next = after,
                None => {
                    copy_elements(&part, out, is_inside);
                    return None;
                }
            }
            out.extend_from_slice(&part);
            if out.len() >= end {
                return Some(next);
            }
        }
    }

    /// The record that adds `changes` to this collection, and sets its version and expiry.
    fn record_with(&self, changes: &[u8]) -> Blob {
        let (EntryView { map, key, expire_at_ms, version, .. }, kind) = (*self, self.value.kind());
        encoded(&Effect::Change { map, key, changes, kind, expire_at_ms, version })
    }
}

fn encoded(effect: &Effect<'_>) -> Blob {
    let mut record: Vec<u8> = Vec::new();
    record::encode(effect, &mut record);
    Blob(record)
}

impl Shard {
    /// Compares the entries in a range with an observer's, until about `bytes_max` bytes differ.
    pub fn differing_keys(&self, arena: &Arena, range: &KeyRange, bytes_max: usize) -> KeysPart {
        let held: Vec<(u64, u64)> =
            range.manifest.as_chunks().0.iter().take(LISTED_MAX).map(decode_listed).collect();
        let (mut is_present, until) = (vec![false; held.len()], range.until.min(Shard::CURSOR_END));
        let (mut part, mut group) = (KeysPart { next: range.from, ..KeysPart::default() }, Vec::new());
        let (mut bytes, mut visited): (usize, usize) = (0, 0);
        while part.next < until && bytes < bytes_max && visited < LISTED_MAX.max(bytes_max / 64) {
            let limit = ScanLimit { count: 64, bytes: bytes_max - bytes };
            let (cursors, KeysPart { groups, large, .. }) = (part.next..until, &mut part);
            part.next = self.scan_ahead(arena, cursors, limit, !held.is_empty(), |entry| {
                visited += 1;
                let key = || KeyRef::new(entry.map, entry.key);
                let index =
                    held.first().and_then(|_| held.binary_search_by_key(&key().hash, |&(hash, _)| hash).ok());
                index.into_iter().for_each(|index| is_present[index] = true);
                if entry.map == MapId::TRANSACTIONS
                    || index.is_some_and(|index| self.digest_of(arena, key()) == Some(held[index].1))
                {
                    return;
                }
                let whole_bytes_max =
                    if index.is_some() { COMPARED_BYTES_MIN } else { COMPARED_BYTES_MIN.max(bytes_max) };
                if entry.value.is_large_collection() && entry.value.len() > whole_bytes_max {
                    bytes += entry.key.len();
                    return large.push(LargeValue {
                        map: entry.map,
                        key: entry.key.into(),
                        kind: entry.value.kind().number(),
                    });
                }
                let before: usize = group.len();
                entry.each_effect(|effect| record::encode(effect, &mut group));
                bytes += group.len() - before;
                if group.len() >= GROUP_BYTES {
                    groups.push(Blob(std::mem::take(&mut group)));
                }
            });
        }
        part.groups.extend((!group.is_empty()).then_some(Blob(group)));
        let is_absent = |&index: &usize| !is_present[index] && held[index].0 >> 32 < part.next;
        part.absent = (0..held.len()).filter(is_absent).map(|index| index as u32).collect();
        part
    }

    /// Compares the ranges of a value with an observer's, until about `bytes_max` bytes differ. If the observer has a value of
    /// another kind, the result describes the value from its beginning. `clock` is the partition's.
    pub fn differing_elements(
        &self,
        arena: &Arena,
        range: &ValueRange,
        bytes_max: usize,
        clock: Version,
    ) -> ValuePart {
        let (map, key): (MapId, &[u8]) = (range.map, &range.key);
        let entry = match self.get(arena, KeyRef::new(map, key)) {
            Some(entry) if entry.value.kind().is_collection() => entry,
            other => {
                let effect =
                    other.as_ref().map_or(Effect::Delete { map, key, version: clock }, EntryView::effect);
                return ValuePart { record: encoded(&effect), ..ValuePart::default() };
            }
        };
        let is_same_kind: bool = range.kind == Some(entry.value.kind().number());
        let nothing: &[RangeDigest] = &[RangeDigest { until: None, digest: 0 }];
        let digests: &[RangeDigest] =
            if is_same_kind && !range.digests.is_empty() { &range.digests } else { nothing };
        let mut next: Option<Blob> = Some(if is_same_kind { range.from.clone() } else { Blob::default() });
        let (mut changes, mut differing, mut read_bytes) = (Vec::new(), Vec::new(), 0);
        for (index, RangeDigest { until, digest }) in (0..).zip(digests) {
            let Some(from) = next.take() else { break };
            let (start, limit) =
                (changes.len(), bytes_max.saturating_sub(changes.len()).max(4 * RANGE_BYTES));
            let rest: Option<SortKey> = entry.read_range(&from, until.as_deref(), limit, &mut changes);
            read_bytes += changes.len() - start + RANGE_BYTES / 4;
            match !std::ptr::eq(digests, nothing) && packed::digest(&changes[start..]) == *digest {
                true => changes.truncate(start),
                false => differing.push(index),
            }
            next = rest.as_deref().map(Blob::from).or_else(|| until.clone());
            if rest.is_some() || changes.len() >= bytes_max || read_bytes >= 2 * READ_BYTES {
                break;
            }
        }
        let last = entry.value.large_collection().and_then(|elements| elements.last_sort_key());
        ValuePart {
            record: entry.record_with(&changes),
            differing,
            next,
            last: last.as_deref().map(Blob::from),
        }
    }

    /// Reads a part of a value, from the sort key `from` on.
    pub fn elements_from(&self, arena: &Arena, key: KeyRef<'_>, from: &[u8]) -> Elements {
        match self.get(arena, key) {
            None => Elements::default(),
            Some(entry) if entry.value.kind().is_collection() => {
                let mut changes: Vec<u8> = Vec::new();
                let next: Option<SortKey> = entry.read_range(from, None, READ_BYTES / 2, &mut changes);
                Elements { record: entry.record_with(&changes), next: next.as_deref().map(Blob::from) }
            }
            Some(entry) => Elements { record: encoded(&entry.effect()), next: None },
        }
    }

    /// Visits about `count` entries from the scan cursor `from` on, and lists those that these `groups` put in the slots.
    pub fn list_slots(
        &self,
        arena: &Arena,
        (first, last): (Slot, Slot),
        groups: &KeyGroups,
        from: u64,
        count: usize,
    ) -> Listing {
        let (mut entries, mut until): (Vec<Held>, u64) = (Vec::new(), from);
        let (mut visited, mut key_bytes): (usize, usize) = (0, 0);
        while until < Shard::CURSOR_END && visited < count.clamp(1, LISTED_MAX) && key_bytes < READ_BYTES {
            let limit = ScanLimit { count: 64, bytes: usize::MAX };
            until = self.scan_ahead(arena, until..Shard::CURSOR_END, limit, true, |entry| {
                visited += 1;
                if entry.map != MapId::TRANSACTIONS
                    && (first..=last).contains(&home_slot(groups, entry.map, entry.key))
                {
                    let key = KeyRef::new(entry.map, entry.key);
                    let (digest, kind) =
                        (self.digest_of(arena, key).unwrap_or_default(), entry.value.kind().number());
                    key_bytes += key.key.len();
                    entries.push(Held { hash: key.hash, digest, map: key.map, key: key.key.into(), kind });
                }
            });
        }
        Listing { entries, until: until.min(Shard::CURSOR_END) }
    }
}

impl Keyspace<'_> {
    /// Applies and logs an effect of another cluster. An entry keeps the version that it has there.
    ///
    /// Deletes get new versions, so that they are later than every entry of this partition. A key whose version would fall is
    /// deleted first, so that no learner takes the key's earlier value for the newer one.
    pub fn apply_foreign(&mut self, effect: &Effect<'_>) {
        self.hlc.observe(effect.version());
        let key: KeyRef<'_> = match (*effect, effect.key_ref()) {
            (Effect::Clear { map, .. }, _) => return self.clear(map),
            (Effect::Delete { .. }, _) => return self.apply_stored(*effect),
            (_, Some(key)) => key,
            (_, None) => return,
        };
        let replaces: bool = matches!(effect, Effect::Put { .. } | Effect::Share { .. });
        if replaces && self.shard.get(self.arena, key).is_some_and(|held| held.version > effect.version()) {
            self.apply_stored(Effect::Delete { map: key.map, key: key.key, version: Version(0) });
        }
        self.shard.apply(self.arena, effect, self.context.now);
        let is_expanded: bool =
            matches!(effect, Effect::Share { .. }) && !self.log.may_share() && !self.log.counts_only();
        match self.shard.get(self.arena, key) {
            Some(entry) if is_expanded => {
                entry.each_effect(|effect| self.log.push_hashed(effect, Some(key.hash)))
            }
            None if is_expanded => {
                self.apply_stored(Effect::Delete { map: key.map, key: key.key, version: Version(0) })
            }
            _ => self.log.push_hashed(effect, Some(key.hash)),
        }
    }

    /// Deletes the entries of a map whose keys `is_meant`, whether or not they have expired.
    pub fn delete_where(&mut self, map: MapId, is_meant: impl Fn(&[u8]) -> bool) {
        let entries = self.shard.entries_of(self.arena, map);
        let keys: Vec<Box<[u8]>> =
            entries.map(|entry| entry.key).filter(|key| is_meant(key)).map(Box::from).collect();
        keys.iter().for_each(|key| self.apply_stored(Effect::Delete { map, key, version: Version(0) }));
    }

    /// Makes all later versions higher than `version`. The other replicas learn of that with the next record.
    pub fn raise_clock(&mut self, version: Version) {
        self.hlc.observe(version);
    }
}
