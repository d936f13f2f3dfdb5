//! Opens a journal read-only. The journal is either in the data directory of a stopped node, or was *set aside*:
//! preserved for the operator when a node discarded its data.

use super::aside::Set;
use super::directory::{self, DirectoryError, STORE, failed};
use super::fingerprint::PreviousUse;
use super::lock::Lock;
use super::reader::Source;
use std::fs;
use std::path::Path;

/// A journal that is open for reading only.
#[derive(Debug)]
pub struct ReadOnlyJournal {
    /// The journal's files.
    pub source: Source,
    /// The description of a journal that was set aside; `None` for the current journal of a data directory.
    pub set: Option<Set>,
    /// Prevents nodes from starting on the directory while it is being read.
    _lock: Option<Lock>,
}

impl ReadOnlyJournal {
    /// Opens a directory. Returns `None` if it is neither a data directory nor data that was set aside.
    ///
    /// # Errors
    /// See [`DirectoryError`]. It is [`DirectoryError::InUse`] for the directory of a running node. Data that such a node has set
    /// aside can be read.
    pub fn open(path: &Path) -> Result<Option<ReadOnlyJournal>, DirectoryError> {
        fs::read_dir(path).map_err(failed(path, "read this directory"))?;
        if let Some(set) = Set::open(path)? {
            return Ok(Some(ReadOnlyJournal { source: set.source(), set: Some(set), _lock: None }));
        }
        let store_path = path.join(STORE);
        if !store_path.try_exists().map_err(failed(&store_path, "read"))? {
            return Ok(None);
        }
        let lock = Lock::shared(path)?;
        let source = Source::of(path, directory::read(path, &store_path)?, &PreviousUse::read(path))?;
        Ok(Some(ReadOnlyJournal { source, set: None, _lock: lock }))
    }
}
