//! Measures the databases: their keys, their expiring keys and their memory. Each node measures the partitions that it
//! is the primary of, and learns the other figures from its peers.

use super::database_limits::PrimaryDatabase;
use super::{Engine, EngineView};
use crate::message::DatabaseLoad;
use crate::partition::Partition;
use ringdove_core::database::DATABASES;
use ringdove_core::ids::{MapId, NodeId};
use ringdove_store::{Arena, EntryView, Shard};
use std::collections::BTreeMap;

/// The totals of one map over the partitions of this node.
#[derive(Clone, Copy, Default)]
struct Count {
    /// Keys in the partitions that the node is the primary of.
    led: u64,
    /// Keys in all replicas on this node.
    held: u64,
    /// Index bytes for the keys counted in `led`.
    index_bytes: u64,
}

/// How many entries of a partition are sampled to divide its expiring keys among its databases.
const SAMPLE_ENTRIES: usize = 1_024;

/// A property of keys for which a shard keeps a total.
#[derive(Clone, Copy)]
struct Property {
    total: fn(&Shard) -> usize,
    holds: fn(&EntryView<'_>) -> bool,
}

/// Counts the keys of `map` that have a property. A shard only keeps the total for all its maps. If the shard has
/// other maps and more than [`SAMPLE_ENTRIES`] entries, the result is an estimate, clamped to the range that the total
/// allows.
fn count_in(shard: &Shard, arena: &Arena, map: MapId, property: Property) -> u64 {
    let (keys, all) = (shard.len_of(map), (property.total)(shard));
    let (least, most) = (all.saturating_sub(shard.len() - keys), all.min(keys));
    if least >= most {
        return most as u64;
    }
    let (mut seen, mut found) = (0, 0);
    shard.scan(arena, 0, SAMPLE_ENTRIES, |entry| {
        seen += usize::from(entry.map == map);
        found += usize::from(entry.map == map && (property.holds)(entry));
    });
    (keys * found / seen.max(1)).clamp(least, most) as u64
}

impl Engine {
    /// Measures the databases in the partitions that this node is the primary of, if a measurement is due.
    pub(super) fn measure_databases(&mut self) {
        if !self.lanes.has_busy() && self.databases.take_measurement_due(&self.node.cx.view) {
            let led = self.view().primary_databases();
            self.databases.update(&mut self.node.cx, led);
            self.databases.large_partition.update(&self.node.cx.view, &self.lanes);
        }
    }
}

impl<'a> EngineView<'a> {
    /// The number of keys and the bytes of each map that has keys in the partitions that this node is the primary of.
    pub fn primary_maps(&self) -> Vec<(MapId, u64, u64)> {
        let mut counts = BTreeMap::<MapId, Count>::new();
        let mut entry_bytes = 0;
        for partition in self.lanes.iter() {
            let (Some(replica), is_led) = (&partition.replica, partition.is_primary()) else { continue };
            let shard = &replica.shard;
            for map in shard.named_maps().chain([MapId(0), MapId::DEADLINES]) {
                let (count, keys) = (counts.entry(map).or_default(), shard.len_of(map) as u64);
                count.held += keys;
                if is_led && keys > 0 {
                    count.led += keys;
                    // Entries that are still being freed must not count as index bytes.
                    let index_bytes = shard.bytes().saturating_sub(shard.entry_bytes());
                    count.index_bytes += index_bytes * keys / shard.len() as u64;
                }
            }
            entry_bytes += if is_led { shard.entry_bytes() } else { 0 };
        }
        // The arena only knows a named map's bytes for all replicas together, so they are divided in proportion to the
        // keys. The bytes that belong to no named map belong to map 0.
        let bytes_of = |map: MapId, count: &Count| {
            let bytes = self.lanes.sum(|lane| lane.state.memory.arena.map_bytes(map));
            (u128::from(bytes) * u128::from(count.led) / u128::from(count.held.max(1))) as u64
        };
        let named = counts.iter().filter(|(map, _)| **map != MapId(0));
        let named_bytes: u64 = named.map(|(map, count)| bytes_of(*map, count)).sum();
        let size = |(&map, count): (&MapId, &Count)| {
            let bytes: u64 =
                if map == MapId(0) { entry_bytes.saturating_sub(named_bytes) } else { bytes_of(map, count) };
            (map, count.led, bytes + count.index_bytes)
        };
        counts.iter().filter(|(map, count)| count.led > 0 && !map.is_reserved()).map(size).collect()
    }

    /// The databases with keys in the partitions that this node is the primary of.
    fn primary_databases(&self) -> Vec<PrimaryDatabase> {
        let maps = self.primary_maps().into_iter();
        maps.filter_map(|(map, keys, bytes)| {
            Some((map, self.table().places.number_of(map)? as u8, keys, bytes))
        })
        .map(|(map, number, keys, bytes)| {
            let spread = self.table().spread_of(map);
            let together = spread.together().map(|slot| {
                let partition = slot.partition(spread.partitions);
                let replica =
                    self.lanes.get(partition.index()).and_then(|partition| partition.replica.as_ref());
                (partition, replica.map_or(0, |replica| replica.shard.bytes()))
            });
            PrimaryDatabase { map, load: DatabaseLoad { number, keys, bytes, room: None }, together }
        })
        .collect()
    }

    /// For each database, the number of keys with an expiry time in the partitions that this node is the primary of.
    /// Keys of named maps count towards database 0.
    pub fn expiring_of_databases(&self) -> [u64; DATABASES as usize] {
        self.count_by_database(Property { total: Shard::expiring, holds: |entry| entry.expire_at_ms != 0 })
    }

    /// As [`EngineView::expiring_of_databases`], for the hashes in which some field has an expiry time.
    pub fn subexpiring_of_databases(&self) -> [u64; DATABASES as usize] {
        let holds = |entry: &EntryView<'_>| entry.value.has_expiring_elements();
        self.count_by_database(Property { total: Shard::with_expiring_elements, holds })
    }

    fn count_by_database(&self, property: Property) -> [u64; DATABASES as usize] {
        let (mut counts, mut total) = ([0; DATABASES as usize], 0);
        for lane in self.lanes.lanes() {
            for shard in lane.shards(Partition::is_primary) {
                total += (property.total)(shard) as u64;
                for map in shard.named_maps() {
                    if let Some(number) = self.table().places.number_of(map) {
                        counts[usize::from(number)] +=
                            count_in(shard, &lane.state.memory.arena, map, property);
                    }
                }
            }
        }
        counts[0] = total.saturating_sub(counts.iter().sum());
        counts
    }

    /// The sizes of the databases that this node is the primary of. For database 0, only the partitions that this node
    /// is the primary of are counted.
    pub fn own_databases(&self) -> &'a [DatabaseLoad] {
        self.node.cx.peers.own_databases()
    }

    /// The sizes of all databases that have keys, as last reported by their primaries. A database that is stored in a
    /// single partition comes with its primary.
    pub fn databases(&self) -> Vec<(DatabaseLoad, Option<NodeId>)> {
        let mut all = BTreeMap::<u8, (DatabaseLoad, Option<NodeId>)>::new();
        let table = self.table();
        let others = self.peers().links().filter(|(node, _)| table.is_live(*node));
        let own = self.own_databases().iter().map(|load| (self.me(), load));
        for (node, load) in
            others.flat_map(|(node, peer)| peer.databases.iter().map(move |load| (node, load))).chain(own)
        {
            let spread = table.spread_of(table.places.map_of(load.number.into()));
            let Some(slot) = spread.together() else {
                let (sum, _) =
                    all.entry(load.number).or_insert((DatabaseLoad { keys: 0, bytes: 0, ..*load }, None));
                sum.keys += load.keys;
                sum.bytes += load.bytes;
                continue;
            };
            // After a failover, two nodes may briefly report the same database.
            if table.assignment(table.partition_of(slot)).is_some_and(|assignment| assignment.primary == node)
            {
                all.insert(load.number, (*load, Some(node)));
            }
        }
        all.into_values().collect()
    }
}
