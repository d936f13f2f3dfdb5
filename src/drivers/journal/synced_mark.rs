//! How far the journal was synced, in a file of its own.
//!
//! Frames reveal damage before them, but nothing in the journal reveals that its end is missing: a deleted or shortened last
//! segment, or segments that were restored without the rest of the folder. The mark does. It is written after a sync, so it
//! is never ahead of the disk; it may be behind, or missing.

use super::folder::Folder;
use crate::engine::journal::{Position, StoreId};
use std::fs::File;
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

const NAME: &str = "synced";
/// A position and a checksum.
const BYTES: usize = 12;

/// The file with the mark.
#[derive(Debug)]
pub struct SyncedMark {
    file: File,
    store: StoreId,
}

impl SyncedMark {
    /// The mark of a folder; `None` if it has none and none can be made, as on a full disk.
    pub fn open(folder: &Folder) -> Option<SyncedMark> {
        let mut options = File::options();
        options.read(true).write(true).create(true).truncate(false).mode(0o600);
        Some(SyncedMark { file: options.open(folder.path().join(NAME)).ok()?, store: folder.store() })
    }

    /// The position in the mark of a data directory, which is not changed; `None` if it has no valid mark.
    pub fn read(path: &Path, store: StoreId) -> Option<Position> {
        SyncedMark { file: File::open(path.join(NAME)).ok()?, store }.get()
    }

    fn encode(&self, position: Position) -> [u8; BYTES] {
        let position = position.0.to_le_bytes();
        let crc = crc32fast::hash(&[position, self.store.0.to_le_bytes()].concat());
        let mut bytes = [0; BYTES];
        bytes[..position.len()].copy_from_slice(&position);
        bytes[position.len()..].copy_from_slice(&crc.to_le_bytes());
        bytes
    }

    /// Everything before this position was on the disk; `None` if the file doesn't say.
    pub fn get(&self) -> Option<Position> {
        let mut bytes = [0; BYTES];
        self.file.read_exact_at(&mut bytes, 0).ok()?;
        let position = Position(u64::from_le_bytes(*bytes.first_chunk()?));
        (bytes == self.encode(position)).then_some(position)
    }

    /// Everything before this position is on the disk.
    pub fn advance(&self, position: Position) {
        // A mark that stays behind is still true.
        let _behind = self.file.write_all_at(&self.encode(position), 0);
    }

    /// The journal is about to be cut at this position.
    ///
    /// # Errors
    /// The system's. The journal must not be cut then.
    pub fn cut(&self, position: Position) -> io::Result<()> {
        if self.get().is_some_and(|synced| synced > position) {
            self.file.write_all_at(&self.encode(position), 0)?;
            self.file.sync_data()?;
        }
        Ok(())
    }
}
