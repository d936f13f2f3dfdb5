//! Keeps the records of a backup in a temporary file, and assembles one partition at a time from them.

use ringdove_core::ids::PartitionId;
use ringdove_core::time::Now;
use ringdove_observer::{Error, Piece, Sink};
use ringdove_store::{Arena, Shard, record};
use std::cell::{Cell, RefCell};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;

/// The records of all partitions, in the order of their arrival.
pub struct Spool {
    file: File,
    len: Cell<u64>,
    /// The ranges of the file that hold each partition's records.
    ranges: RefCell<Vec<Vec<Range<u64>>>>,
}

impl Spool {
    pub fn new(file: File, partitions: u16) -> Spool {
        Spool { file, len: Cell::new(0), ranges: RefCell::new(vec![Vec::new(); partitions.into()]) }
    }

    /// Applies the records of a partition to a new shard. Yields in between, so that a signal can interrupt the backup.
    pub async fn assemble(&self, partition: PartitionId, arena: &mut Arena, now: Now) -> io::Result<Shard> {
        let (mut shard, mut records): (Shard, Vec<u8>) = (Shard::new(), Vec::new());
        let ranges: Vec<Range<u64>> = std::mem::take(&mut self.ranges.borrow_mut()[partition.index()]);
        for range in ranges {
            records.resize((range.end - range.start) as usize, 0);
            self.file.read_exact_at(&mut records, range.start)?;
            let mut rest: &[u8] = &records;
            while !rest.is_empty() {
                shard.apply(arena, &record::decode(&mut rest).map_err(io::Error::other)?, now);
            }
            while shard.lazy_free_step(arena) || arena.free_some(1_024) {}
            shard.free_some(arena, usize::MAX);
            tokio::task::yield_now().await;
        }
        Ok(shard)
    }
}

impl Sink for Spool {
    fn begin(&self, partition: PartitionId) {
        self.ranges.borrow_mut()[partition.index()].clear();
    }

    async fn write(&self, partition: PartitionId, pieces: Vec<Piece>) -> Result<(), Error> {
        for Piece { records, .. } in pieces {
            let start: u64 = self.len.replace(self.len.get() + records.len() as u64);
            let written: io::Result<()> = self.file.write_all_at(&records, start);
            written.map_err(|error| {
                Error::Failed(format!("cannot write the temporary file (see --temp-dir): {error}"))
            })?;
            self.ranges.borrow_mut()[partition.index()].push(start..self.len.get());
        }
        Ok(())
    }
}
