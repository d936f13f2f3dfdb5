//! The reading side of `ringdove export --follow`: the production observer, which accepts stubs, with a sink in memory.

use super::wire::Port;
use ringdove_core::ids::{MapId, PartitionId};
use ringdove_core::observer::{Elements, Listing};
use ringdove_observer::{Entries, Error, Observer, Pace, Piece, Sink};
use ringdove_store::{KeyRef, Shard, record};
use std::cell::{Cell, RefCell};

/// An export's copy of its source.
#[derive(Default)]
pub struct Mirror {
    entries: RefCell<Entries>,
    /// Whether the export reads all values in every round, as it does before a switch.
    pub is_finishing: Cell<bool>,
    /// The number of cuts that the mirror has reached.
    pub cuts: Cell<u64>,
}

impl Mirror {
    /// Whether database 0 has this key.
    pub fn contains(&self, key: &str) -> bool {
        let (Entries { arena, shards }, key) =
            (&*self.entries.borrow(), KeyRef::new(MapId(0), key.as_bytes()));
        shards.iter().any(|shard| shard.get(arena, key).is_some())
    }

    /// The digest of all entries.
    pub fn digest(&self) -> u64 {
        self.entries.borrow().shards.iter().map(Shard::digest).fold(0, u64::wrapping_add)
    }

    /// Follows the source until an error is permanent. A real export repairs a difference, which would hide its cause.
    pub(super) async fn follow(&self, source: &Port) -> Result<(), Error> {
        let (mut observer, mut pace) = (Observer::new(source, source).await?, Pace::default());
        self.entries.borrow_mut().shards.resize_with(observer.partitions().into(), Shard::new);
        loop {
            pace.wait(source).await;
            match pace.round(&mut observer, self, !self.is_finishing.get()).await {
                Ok(true) if self.entries.borrow().matches(observer.latest().0) => {
                    self.cuts.set(self.cuts.get() + 1)
                }
                Ok(true) => return Err(Error::Failed("the mirror differs from its cut".to_owned())),
                Ok(false) | Err(Error::Unavailable(_)) => {}
                Err(error) => return Err(error),
            }
        }
    }
}

impl Sink for Mirror {
    async fn list(&self, partition: PartitionId, from: u64) -> Result<Listing, Error> {
        Ok(self.entries.borrow().list(partition, from))
    }

    async fn read_staged(&self, key: &[u8], from: &[u8]) -> Result<Elements, Error> {
        Ok(self.entries.borrow().read_staged(key, from))
    }

    async fn write(&self, partition: PartitionId, pieces: Vec<Piece>) -> Result<(), Error> {
        let mut entries = self.entries.borrow_mut();
        for effect in pieces.iter().flat_map(|piece| record::effects(&piece.records)) {
            entries.apply(partition, &effect);
        }
        entries.free(partition);
        Ok(())
    }
}
