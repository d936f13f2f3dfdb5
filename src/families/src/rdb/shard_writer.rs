//! Writes the entries of shards to a backup file.

use super::file::{FileWriter, NamedMap, push_entry};
use ringdove_core::ids::MapId;
use ringdove_core::table::Table;
use ringdove_store::{Arena, EntryView, ScanLimit, Shard};
use std::collections::BTreeMap;
use std::io::{self, Write};

/// How much is written in one step.
const STEP: ScanLimit = ScanLimit { count: 1_000, bytes: 1 << 20 };

/// Writes the entries of shards to a backup file.
pub struct ShardWriter {
    /// Defines the maps of the entries.
    table: Table,
    /// The cluster's time, in milliseconds.
    now_ms: u64,
    /// The database number that the backup file uses for each map seen so far.
    databases: BTreeMap<MapId, u16>,
    keys: u64,
}

impl ShardWriter {
    /// A writer for the shards of a cluster with this table, as they are at the time `now_ms`.
    pub fn new(table: Table, now_ms: u64) -> ShardWriter {
        ShardWriter { table, now_ms, databases: BTreeMap::new(), keys: 0 }
    }

    /// The keys written so far.
    pub fn keys(&self) -> u64 {
        self.keys
    }

    /// Writes some entries from a scan cursor on, and returns the next cursor, or [`Shard::CURSOR_END`]. Locks, expired entries
    /// and the entries of destroyed maps are left out.
    ///
    /// # Errors
    /// If writing to the file fails.
    pub fn write<W: Write>(
        &mut self,
        shard: &Shard,
        arena: &Arena,
        cursor: u64,
        file: &mut FileWriter<W>,
    ) -> io::Result<u64> {
        let mut records: Vec<(u16, Vec<u8>)> = Vec::new();
        let visit = |entry: &EntryView<'_>| {
            let mut record = Vec::new();
            if entry.map == MapId::TRANSACTIONS
                || self.table.is_destroyed(entry.map)
                || entry.has_expired(self.now_ms)
                || !push_entry(entry, self.now_ms, &mut record)
            {
                return;
            }
            let database = *self.databases.entry(entry.map).or_insert_with(|| {
                self.table.places.number_of(entry.map).unwrap_or_else(|| {
                    let map = NamedMap::new(entry.map, &self.table.maps);
                    records.push((map.database, map.record().split_off(size_of::<u16>())));
                    map.database
                })
            });
            records.push((database, record));
            self.keys += 1;
        };
        let next: u64 = shard.scan_range(arena, cursor..Shard::CURSOR_END, STEP, visit);
        // The sort is stable, so the definition of a map stays before its entries.
        records.sort_by_key(|(database, _)| *database);
        records.iter().try_for_each(|(database, record)| file.entry(*database, record))?;
        Ok(next)
    }
}
