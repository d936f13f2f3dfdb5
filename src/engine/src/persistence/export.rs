//! Turns a journal into a backup file, without a node or a cluster.

use super::{ReplayError, ReplayState, Replayed};
use crate::config::EngineConfig;
use crate::journal::Position;
use crate::lane::Lanes;
use ringdove_core::ids::{MapId, NodeId, PartitionId};
use ringdove_core::table::Table;
use ringdove_core::time::Now;
use ringdove_store::rdb::file::{FileWriter, NamedMap, push_entry};
use ringdove_store::{Arena, EntryView, ScanLimit, Shard};
use std::collections::BTreeMap;
use std::io::{self, Write};

/// How much is written in one step.
const STEP: ScanLimit = ScanLimit { count: 1_000, bytes: 1 << 20 };

/// Rebuilds the partitions of a journal in memory.
pub struct ExportBuilder {
    lanes: Lanes,
    replay: ReplayState,
    /// The machine's wall clock, in milliseconds.
    wall_ms: u64,
}

/// How much of its cluster's data a journal has.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Coverage {
    /// The number of partitions in the cluster.
    pub partitions: usize,
    /// The number of partitions for which the journal has a complete replica.
    pub held: usize,
    /// The number of complete replicas that were not in sync, and so may lack later writes.
    pub stale: usize,
    /// Replicas that were still being copied from another node. They are left out.
    pub incomplete: usize,
    /// The number of complete replicas in which a distributed transaction had not finished. Its writes may be missing.
    pub unfinished: usize,
}

/// Writes the complete replicas of a journal, step by step.
pub struct Export {
    lanes: Lanes,
    /// The partitions that remain to be written. The export continues with the last one in the list, at `cursor`.
    shards: Vec<(PartitionId, Shard)>,
    cursor: u64,
    writer: ShardWriter,
    coverage: Coverage,
}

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

impl ExportBuilder {
    /// Starts with no data. With `accepts_gaps`, the replay tolerates missing parts of the journal.
    pub fn new(wall_ms: u64, accepts_gaps: bool) -> ExportBuilder {
        let mut replay = ReplayState::default();
        replay.accepts_gaps = accepts_gaps;
        ExportBuilder { lanes: Lanes::new(NodeId(0), EngineConfig::default(), 0), replay, wall_ms }
    }

    /// Applies the items of the journal's next frame, which is at this position.
    ///
    /// # Errors
    /// See [`ReplayError`].
    pub fn apply(&mut self, at: Position, items: &[u8]) -> Result<(), ReplayError> {
        self.replay.apply(&mut self.lanes, Now { mono_us: 0, wall_ms: self.wall_ms }, at, items)?;
        for lane in self.lanes.lanes_mut() {
            while lane.state.memory.free_some() {}
        }
        Ok(())
    }

    /// True if segments that are still needed are missing, given that the first existing segment begins at `first`.
    pub fn lacks_segments(&self, first: Position) -> bool {
        self.replay.removed_before.is_some_and(|before| first > before)
    }

    /// Starts the export after the whole journal has been applied. Returns `None` if the journal has no partition table
    /// of a cluster.
    pub fn finish(self) -> Option<Export> {
        let ExportBuilder { mut lanes, mut replay, wall_ms } = self;
        let table = replay.table.take().filter(|table| !table.partitions.is_empty())?;
        let now_ms = wall_ms.saturating_add_signed(replay.ahead_ms).max(replay.latest_ms());
        let processes = [&replay.originals[..], &replay.processes].concat();
        let mut coverage = Coverage { partitions: table.partitions.len(), ..Coverage::default() };
        let mut shards = Vec::new();
        for Replayed { id, replica, is_whole, .. } in replay.into_replicas(&mut lanes) {
            if is_whole {
                let in_sync = table.assignment(id).map(|assignment| &assignment.isr[..]).unwrap_or_default();
                coverage.held += 1;
                coverage.stale += usize::from(!in_sync.iter().any(|node| processes.contains(node)));
                coverage.unfinished += usize::from(replica.transaction_entries(lanes.arena_of(id)) > 0);
                shards.push((id, replica.shard));
            } else {
                coverage.incomplete += usize::from(!replica.shard.is_empty());
            }
        }
        Some(Export { lanes, shards, cursor: 0, writer: ShardWriter::new(table, now_ms), coverage })
    }
}

impl Export {
    /// How much of its cluster's data the journal has.
    pub fn coverage(&self) -> Coverage {
        self.coverage
    }

    /// The source code of each function library.
    pub fn libraries(&self) -> impl Iterator<Item = &[u8]> {
        self.writer.table.catalog.libraries().map(|library| &library.code[..])
    }

    /// The encodings of the named maps.
    pub fn encodings(&self) -> ringdove_core::catalog::Encodings {
        self.writer.table.catalog.encodings()
    }

    /// The keys written so far.
    pub fn keys(&self) -> u64 {
        self.writer.keys
    }

    /// The partitions that are not completely written yet.
    pub fn partitions_left(&self) -> usize {
        self.shards.len()
    }

    /// Writes some more entries.
    ///
    /// # Errors
    /// If writing to the file fails.
    pub fn step<W: Write>(&mut self, file: &mut FileWriter<W>) -> io::Result<()> {
        let Some((id, shard)) = self.shards.last() else { return Ok(()) };
        self.cursor = self.writer.write(shard, self.lanes.arena_of(*id), self.cursor, file)?;
        if self.cursor == Shard::CURSOR_END {
            self.shards.pop();
            self.cursor = 0;
        }
        Ok(())
    }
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
