//! Lists the entries of the maps that make up a small part of a shard.
//!
//! All maps of a partition share one index. Without a listing, `KEYS`, `SCAN` or `FLUSHDB` in a database of ten keys
//! would visit the millions of keys of the database beside it. A *listing* is the set of the hash prefixes at which a
//! map has entries.
//!
//! A map whose first entry arrives in a large shard is listed from the start. A map that becomes small later is listed
//! by a *pass* over the index, which [`Shard::tidy`] makes in steps. [`MapId::TRANSACTIONS`] is always listed, so that a
//! new primary finds the open transactions without a scan.

use super::{ScanLimit, Shard};
use crate::arena::{Arena, EntryId};
use crate::entry::{self, EntryView};
use ringdove_core::ids::MapId;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

/// A map gets a listing if the shard has at least this many times as many entries, and loses it at half that ratio.
const RATIO_MIN: usize = 32;
/// The average memory that a `BTreeSet` takes for one prefix.
const PREFIX_BYTES: u64 = 8;

/// The listings of one shard.
#[derive(Debug, Default)]
pub(super) struct Listings {
    by_map: BTreeMap<MapId, Listing>,
    /// The prefix at which the pass continues, if one is in progress.
    pass_from: Option<u32>,
    /// The number of prefixes in all listings.
    len: usize,
}

#[derive(Debug)]
struct Listing {
    prefixes: BTreeSet<u32>,
    /// False while the listing lacks entries that the pass has not reached yet.
    is_complete: bool,
}

impl Listings {
    /// Notes a new entry. The map has `map_len` entries with it, and the shard has `shard_len`.
    pub fn add(&mut self, map: MapId, prefix: u32, map_len: usize, shard_len: usize) {
        if map_len == 1 && deserves_listing(map, map_len, shard_len) {
            self.by_map.insert(map, Listing { prefixes: BTreeSet::new(), is_complete: true });
        }
        if let Some(listing) = self.by_map.get_mut(&map) {
            self.len += usize::from(listing.prefixes.insert(prefix));
            if !deserves_listing(map, map_len, 2 * shard_len) {
                self.end(map);
            }
        }
    }

    /// Notes the removal of an entry. `is_shared` tells whether another entry of the map has the same prefix.
    pub fn remove(&mut self, map: MapId, prefix: u32, map_len: usize, is_shared: impl FnOnce() -> bool) {
        match self.by_map.get_mut(&map) {
            Some(_) if map_len == 0 => self.end(map),
            Some(listing) if !is_shared() => self.len -= usize::from(listing.prefixes.remove(&prefix)),
            _ => {}
        }
    }

    fn end(&mut self, map: MapId) {
        self.len -= self.by_map.remove(&map).map_or(0, |listing| listing.prefixes.len());
    }

    /// The memory that the listings take.
    pub fn bytes(&self) -> u64 {
        self.len as u64 * PREFIX_BYTES
    }

    /// Ends the listings of maps that are no longer small, and begins a pass if a small map has no listing. Does nothing
    /// during a pass.
    fn plan(&mut self, maps: impl Iterator<Item = (MapId, usize)>, shard_len: usize) {
        if self.pass_from.is_some() {
            return;
        }
        for (map, len) in maps.filter(|&(_, len)| len > 0) {
            if !deserves_listing(map, len, 2 * shard_len) {
                self.end(map);
            } else if deserves_listing(map, len, shard_len) && !self.by_map.contains_key(&map) {
                self.by_map.insert(map, Listing { prefixes: BTreeSet::new(), is_complete: false });
                self.pass_from = Some(0);
            }
        }
    }

    /// Adds the entries of one step of the pass, which continues at `next`.
    fn advance(&mut self, entries: impl Iterator<Item = (MapId, u32)>, next: Option<u32>) {
        for (map, prefix) in entries {
            if let Some(listing) = self.by_map.get_mut(&map) {
                self.len += usize::from(listing.prefixes.insert(prefix));
            }
        }
        self.pass_from = next;
        if next.is_none() {
            self.by_map.values_mut().for_each(|listing| listing.is_complete = true);
        }
    }
}

fn deserves_listing(map: MapId, map_len: usize, shard_len: usize) -> bool {
    map == MapId::TRANSACTIONS || map_len <= shard_len / RATIO_MIN
}

impl Shard {
    fn listing(&self, map: MapId) -> Option<&BTreeSet<u32>> {
        let listing: &Listing = self.named.listings()?.by_map.get(&map)?;
        listing.is_complete.then_some(&listing.prefixes)
    }

    /// Whether [`scan_map`](Shard::scan_map) visits only the entries of this map.
    pub fn is_listed(&self, map: MapId) -> bool {
        self.len_of(map) == 0 || self.listing(map).is_some()
    }

    /// Like [`scan_range`](Shard::scan_range), for a caller that needs only the entries of `map`. Unless the map
    /// [is listed](Shard::is_listed), the entries of other maps are visited too.
    pub fn scan_map<'a>(
        &self,
        arena: &'a Arena,
        map: MapId,
        range: Range<u64>,
        count: usize,
        mut visit: impl FnMut(&EntryView<'a>),
    ) -> u64 {
        self.assert_not_paused();
        if !self.is_listed(map) {
            return self.scan_range(arena, range, ScanLimit { count, bytes: usize::MAX }, visit);
        }
        let (Some(listing), Ok(first)) = (self.listing(map), u32::try_from(range.start)) else {
            return range.end;
        };
        let prefixes = listing.range(first..).take_while(|&&prefix| u64::from(prefix) < range.end);
        for (visited, &prefix) in prefixes.enumerate() {
            if visited >= count.max(1) {
                return u64::from(prefix);
            }
            let entries = self.index.with_prefix(prefix).map(|id| arena.view(id));
            entries.filter(|entry| entry.map == map).for_each(|entry| visit(&entry));
        }
        range.end
    }

    /// All entries of one map, including expired ones.
    pub fn entries_of<'a>(
        &self,
        arena: &'a Arena,
        map: MapId,
    ) -> impl Iterator<Item = EntryView<'a>> + use<'a> {
        self.ids_of(arena, map).into_iter().map(|id| arena.view(id))
    }

    /// The ids of all entries of one map.
    pub(crate) fn ids_of(&self, arena: &Arena, map: MapId) -> Vec<EntryId> {
        self.assert_not_paused();
        let mut ids: Vec<EntryId> = if self.is_listed(map) {
            let prefixes = self.listing(map).into_iter().flatten();
            prefixes.flat_map(|&prefix| self.index.with_prefix(prefix)).collect()
        } else {
            self.index.positions_from(0, usize::MAX).0.into_iter().map(|(_, id)| id).collect()
        };
        ids.retain(|&id| entry::map(arena.bytes(id)) == map);
        ids
    }

    /// Takes one step of the pass, which visits about `count` entries. Returns true if no pass remains in progress.
    pub(super) fn list_small_maps(&mut self, arena: &mut Arena, count: usize) -> bool {
        let len: usize = self.len();
        let Some((listings, maps)) = self.named.listings_and_maps(len) else { return true };
        listings.plan(maps, len);
        if let Some(from) = listings.pass_from {
            let (positions, next) = self.index.positions_from(from, count.max(1));
            let entries = positions.into_iter().filter_map(|(position, _)| self.index.get(position));
            listings.advance(entries.map(|(prefix, id)| (entry::map(arena.bytes(id)), prefix)), next);
        }
        let is_done: bool = listings.pass_from.is_none();
        self.note_index(arena);
        is_done
    }
}
