//! How far the start of a node has read its journal.

use super::folder::{Folder, FolderError, failed};
use super::segments;
use crate::engine::journal::Position;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The reading of a journal, from its beginning on.
#[derive(Clone, Debug)]
pub struct Replaying {
    path: PathBuf,
    began: Instant,
    /// The length of all segments.
    bytes: u64,
    /// The position of the first frame.
    first: Option<Position>,
    read_bytes: u64,
    took: Option<Duration>,
}

impl Replaying {
    /// The journal of this folder is about to be read.
    ///
    /// # Errors
    /// If the system refuses to list its segments.
    pub fn begin(folder: &Folder) -> Result<Replaying, FolderError> {
        let mut bytes = 0;
        for number in segments::numbers(&folder.journal())? {
            let path = segments::path_of(&folder.journal(), number);
            bytes += fs::metadata(&path).map_err(failed(&path, "read"))?.len();
        }
        let path = folder.path().to_owned();
        Ok(Replaying { path, began: Instant::now(), bytes, first: None, read_bytes: 0, took: None })
    }

    /// A frame with this many bytes has been replayed.
    pub fn has_replayed(&mut self, at: Position, bytes: usize) {
        let first = *self.first.get_or_insert(at);
        self.read_bytes = at.after(bytes).0 - first.0;
    }

    /// Everything has been read.
    pub fn end(&mut self) {
        self.took = Some(self.began.elapsed());
        // The last segments had room that was not used.
        self.bytes = self.read_bytes;
    }

    /// The data folder.
    pub fn path(&self) -> &Path {
        &self.path
    }

    /// Whether everything has been read.
    pub fn has_ended(&self) -> bool {
        self.took.is_some()
    }

    /// Bytes to read. While it is read, unused room in the last segments counts, too.
    pub fn bytes(&self) -> u64 {
        self.bytes
    }

    /// Bytes that have been read.
    pub fn read_bytes(&self) -> u64 {
        self.read_bytes.min(self.bytes)
    }

    /// How long it has taken so far, or did take.
    pub fn duration(&self) -> Duration {
        self.took.unwrap_or_else(|| self.began.elapsed())
    }
}
