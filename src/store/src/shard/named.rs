//! Counts a shard's entries by map. All entries that are not counted here belong to the unnamed map.

use ringdove_core::ids::MapId;
use std::collections::{BTreeMap, BTreeSet};

/// The entries outside the unnamed map. Most shards have none, so the counts are only allocated when they are needed.
#[derive(Debug, Default)]
pub(super) struct NamedEntries(Option<Box<Counts>>);

#[derive(Debug, Default)]
struct Counts {
    by_map: BTreeMap<MapId, usize>,
    transaction_hashes: BTreeSet<u64>,
}

impl NamedEntries {
    /// Counts an entry, whose key has this hash.
    pub fn add(&mut self, map: MapId, hash: u64) {
        let counts: &mut Counts = self.0.get_or_insert_default();
        *counts.by_map.entry(map).or_default() += 1;
        if map == MapId::TRANSACTIONS {
            counts.transaction_hashes.insert(hash);
        }
    }

    /// The inverse of [`NamedEntries::add`].
    pub fn remove(&mut self, map: MapId, hash: u64) {
        let Some(counts) = &mut self.0 else { return };
        if map == MapId::TRANSACTIONS {
            counts.transaction_hashes.remove(&hash);
        }
        match counts.by_map.get_mut(&map) {
            Some(len @ 2..) => *len -= 1,
            _ => drop(counts.by_map.remove(&map)),
        }
    }

    /// The number of entries in one map.
    pub fn len_of(&self, map: MapId) -> usize {
        self.0.as_ref().and_then(|counts| counts.by_map.get(&map)).copied().unwrap_or(0)
    }

    /// Each map that has entries, with their number.
    pub fn maps(&self) -> impl Iterator<Item = (MapId, usize)> {
        self.0.iter().flat_map(|counts| &counts.by_map).map(|(&map, &len)| (map, len))
    }

    /// The key hashes of the entries in [`MapId::TRANSACTIONS`], with which a new primary finds them without a scan.
    pub fn transaction_hashes(&self) -> impl Iterator<Item = u64> {
        self.0.iter().flat_map(|counts| &counts.transaction_hashes).copied()
    }
}
