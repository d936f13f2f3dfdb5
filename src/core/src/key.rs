//! Keys with their hashes.

use crate::ids::MapId;
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A key of a map with its hash, which is computed once.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct KeyRef<'a> {
    /// The map.
    pub map: MapId,
    /// The key's bytes.
    pub key: &'a [u8],
    /// XXH3-64 of the key, seeded by the map: the same on every node.
    pub hash: u64,
}

impl<'a> KeyRef<'a> {
    /// Hashes a key.
    #[inline]
    pub fn new(map: MapId, key: &'a [u8]) -> KeyRef<'a> {
        KeyRef { map, key, hash: xxh3_64_with_seed(key, u64::from(map.0)) }
    }

    /// The upper 32 bits of the hash. The index is sorted by this prefix, and scans use it as their cursor.
    #[inline]
    pub fn prefix(&self) -> u32 {
        (self.hash >> 32) as u32
    }
}

/// The hash that the keys of one name have in all maps.
#[inline]
pub fn name_hash(key: &[u8]) -> u64 {
    KeyRef::new(MapId(0), key).hash
}
