//! Reads the Raft log of a data directory at the start of a node.

use super::disk::{Disk, FILE_NAME, Saved};
use super::state_machine::TableMachine;
use crate::journal::disk::is_full;
use ringdove_engine::node::recovery::StoredLog;
use std::io;
use std::path::Path;

/// The Raft log of a data directory, before the node takes part in Raft.
#[derive(Debug)]
pub struct Loaded {
    pub(super) disk: Disk,
    pub(super) saved: Saved,
}

impl Loaded {
    /// Reads the Raft log in `directory`, or creates an empty one. A damaged log is replaced by an empty one, and the
    /// node then votes under a new id. Returns `None` if the disk has no space for a new log.
    ///
    /// # Errors
    /// If the system refuses to read or write the file.
    pub async fn read(directory: &Path) -> io::Result<Option<Loaded>> {
        let path = directory.join(FILE_NAME);
        let mut opened = open(&path).await;
        if let Err(error) = &opened
            && error.kind() == io::ErrorKind::InvalidData
        {
            tracing::warn!(path = %path.display(), %error, "the Raft log is damaged, and is replaced by an empty one");
            std::fs::remove_file(&path)?;
            opened = open(&path).await;
        }
        match opened {
            Err(error) if is_full(&error) => {
                tracing::warn!(
                    path = %path.display(),
                    "the disk has no space for the Raft log: this node keeps its vote in memory only. \
                     Free some space, and restart the node"
                );
                Ok(None)
            }
            opened => opened.map(Some),
        }
    }

    /// The handle on the file.
    pub fn disk(&self) -> &Disk {
        &self.disk
    }

    /// A summary of the stored log for the engine; `None` if no voter has used the log.
    pub fn summary(&self) -> Option<StoredLog> {
        let Saved { voter, writes, group, log, snapshot, .. } = &self.saved;
        let (table, voters) = TableMachine::outcome(snapshot.as_ref(), log.entries.values());
        let incarnation = group.map(|group| group.incarnation).unwrap_or_default();
        Some(StoredLog { voter: (*voter)?, incarnation, table, voters, writes: *writes })
    }
}

async fn open(path: &Path) -> io::Result<Loaded> {
    let path = path.to_owned();
    // The database may panic on a damaged file.
    let opened = tokio::task::spawn_blocking(move || Disk::open(&path)).await;
    let (disk, saved) = opened.map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error))??;
    Ok(Loaded { disk, saved })
}
