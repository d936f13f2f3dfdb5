//! Counts a shard's entries by map. All entries that are not counted here belong to the unnamed map.

use super::listings::Listings;
use ringdove_core::ids::MapId;
use std::collections::BTreeMap;

/// The entries outside the unnamed map. Most shards have none, so the counts are only allocated when they are needed.
#[derive(Debug, Default)]
pub(super) struct NamedEntries(Option<Box<Counts>>);

#[derive(Debug, Default)]
struct Counts {
    by_map: BTreeMap<MapId, usize>,
    /// The sum of `by_map`.
    total: usize,
    listings: Listings,
}

impl NamedEntries {
    /// Counts an entry whose key has this hash prefix. With that entry, the shard has `shard_len` entries.
    #[inline]
    pub fn add(&mut self, map: MapId, prefix: u32, shard_len: usize) {
        if map != MapId(0) || self.0.is_some() {
            self.0.get_or_insert_default().add(map, prefix, shard_len);
        }
    }

    /// The inverse of [`NamedEntries::add`], where `shard_len` excludes the entry. `is_shared` tells whether another
    /// entry of the map has the same prefix.
    #[inline]
    pub fn remove(&mut self, map: MapId, prefix: u32, shard_len: usize, is_shared: impl FnOnce() -> bool) {
        let Some(counts) = &mut self.0 else { return };
        if map != MapId(0) {
            counts.total -= 1;
            match counts.by_map.get_mut(&map) {
                Some(len @ 2..) => *len -= 1,
                _ => drop(counts.by_map.remove(&map)),
            }
        }
        let map_len: usize = counts.len_of(map, shard_len);
        counts.listings.remove(map, prefix, map_len, is_shared);
    }

    /// The number of entries in one map, in a shard of `shard_len` entries.
    pub fn len_of(&self, map: MapId, shard_len: usize) -> usize {
        let without_counts: usize = if map == MapId(0) { shard_len } else { 0 };
        self.0.as_ref().map_or(without_counts, |counts| counts.len_of(map, shard_len))
    }

    /// The maps that have entries, except the unnamed map.
    pub fn maps(&self) -> impl Iterator<Item = MapId> {
        self.0.iter().flat_map(|counts| counts.by_map.keys().copied())
    }

    /// The listings of small maps. A shard that has only had the unnamed map has none.
    pub fn listings(&self) -> Option<&Listings> {
        self.0.as_ref().map(|counts| &counts.listings)
    }

    /// The listings for a change, and the number of entries in each map, including the unnamed one.
    pub fn listings_and_maps(
        &mut self,
        shard_len: usize,
    ) -> Option<(&mut Listings, impl Iterator<Item = (MapId, usize)>)> {
        let Counts { by_map, total, listings } = self.0.as_deref_mut()?;
        Some((listings, by_map.iter().map(|(&map, &len)| (map, len)).chain([(MapId(0), shard_len - *total)])))
    }
}

impl Counts {
    fn add(&mut self, map: MapId, prefix: u32, shard_len: usize) {
        if map != MapId(0) {
            self.total += 1;
            *self.by_map.entry(map).or_default() += 1;
        }
        let map_len: usize = self.len_of(map, shard_len);
        self.listings.add(map, prefix, map_len, shard_len);
    }

    fn len_of(&self, map: MapId, shard_len: usize) -> usize {
        match map {
            MapId(0) => shard_len - self.total,
            _ => self.by_map.get(&map).copied().unwrap_or(0),
        }
    }
}
