//! Runs after the journal replay: determines how complete the data directory is (its `Condition`), and loads its Raft
//! log.

use super::{LogOrder, NodeCore};
use crate::journal::Directory;
use crate::raft::{FILE_NAME, Loaded};
use ringdove_engine::journal::{Condition, Position};
use ringdove_engine::node::Arrival;

/// The results of reading the journal, and the operator's `--data-moved` flag.
#[derive(Clone, Copy, Debug)]
pub(super) struct Findings {
    /// Whether damaged parts of the journal were skipped.
    pub is_damaged: bool,
    /// Whether the last write was incomplete.
    pub is_torn: bool,
    /// Whether the node was started with `--data-moved`.
    pub is_moved: bool,
    /// The end of the journal.
    pub end: Position,
}

impl NodeCore {
    /// Examines a directory whose journal has been read, and reads its Raft log.
    ///
    /// # Errors
    /// The reason why the Raft log can't be used.
    pub(super) async fn examine(&self, directory: &Directory, findings: Findings) -> Result<Arrival, String> {
        let Findings { is_damaged, is_torn, is_moved, end } = findings;
        let is_copy = directory.previous_use().is_copy || self.inspect(|engine, _| engine.is_copied());
        let condition = match () {
            () if is_damaged || (is_copy && !is_moved) => Condition::Copied,
            // A torn last write can't be distinguished from a corrupted one, so the journal may be incomplete.
            () if directory.previous_use().is_same_boot && !is_torn => Condition::Whole,
            () => Condition::AfterBoot,
        };
        let failed = |error| {
            format!("{}: cannot use the Raft log: {error}", directory.path().join(FILE_NAME).display())
        };
        let loaded = Loaded::read(directory.path()).await.map_err(failed)?;
        let log = loaded.as_ref().and_then(Loaded::summary);
        if let Some(loaded) = loaded {
            self.order(LogOrder::Keep(Box::new(loaded)));
        }
        Ok(Arrival { condition, end, log, is_moved })
    }
}
