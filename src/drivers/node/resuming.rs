//! Decides in which condition the data directory is, and continues with the cluster in it.

use super::NodeCore;
use crate::drivers::journal::Folder;
use crate::engine::journal::Condition;

/// What reading the journal has shown, and what the operator has said about the directory.
#[derive(Clone, Copy, Debug)]
pub(super) struct Findings {
    /// Whether damaged parts of the journal were skipped.
    pub is_damaged: bool,
    /// Whether the last write was incomplete.
    pub is_torn: bool,
    /// Whether the node was started with `--data-moved`.
    pub is_moved: bool,
}

impl NodeCore {
    /// Examines a directory whose journal has been read.
    pub(super) async fn examine(&self, folder: &Folder, findings: Findings) -> Result<Condition, String> {
        let Findings { is_damaged, is_torn, is_moved } = findings;
        let is_copy = folder.past().is_copy || self.look(|engine, _| engine.is_copied());
        if is_copy && is_moved {
            self.with(|engine, _| engine.folder_was_moved());
        }
        Ok(match () {
            () if is_damaged || (is_copy && !is_moved) => Condition::Copied,
            // A torn end can't be told from a damaged last write.
            () if folder.past().is_same_boot && !is_torn => Condition::Whole,
            () => Condition::AfterBoot,
        })
    }

    /// Continues with the cluster in the directory. Returns whether the directory had one.
    pub(super) async fn resume(&self, condition: Condition) -> Result<bool, String> {
        Ok(self.with(|engine, now| engine.resume(now, condition)))
    }
}
