//! Stores the journal in a data directory. `engine::journal` defines the format; this module manages the files and the
//! threads that read and sync them.
//!
//! - [`folder`] opens and locks the directory. [`place`] detects copies and reboots.
//! - [`segments`] names and creates the segment files. [`segment_file`] writes to one of them.
//! - [`reading`] reads the journal at startup, through a buffered `segment_reader`.
//! - [`replaying`] tracks the progress of the replay. [`preparing`] preallocates memory for the replay.
//! - [`writing`] writes the engine's changes before their replies are sent. `appending` reserves disk space for those
//!   writes.
//! - `compacting` decides when to compact, based on the disk's `budget`. [`compaction`] keeps statistics.
//! - [`syncing`] runs blocking disk operations on a thread. [`synced_mark`] records how far the journal is synced.
//! - [`aside`] preserves data that the node would otherwise discard. `giving_way` decides when to keep and delete that
//!   data.
//! - [`inspecting`] opens a directory read-only for a backup.
//! - [`disk`] reports free disk space.

mod appending;
pub mod aside;
mod budget;
mod compacting;
pub mod compaction;
pub mod disk;
pub mod folder;
mod giving_way;
pub mod inspecting;
pub mod place;
pub mod preparing;
pub mod reading;
pub mod replaying;
pub mod segment_file;
mod segment_reader;
pub mod segments;
pub mod synced_mark;
pub mod syncing;
#[cfg(test)]
mod tests;
pub mod writing;

pub use folder::{Folder, FolderError};
pub use writing::Journal;

/// When the journal is synced, that is, flushed from the page cache to the disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SyncPolicy {
    /// Before the reply to a write.
    Always,
    /// Once a second.
    #[default]
    EverySecond,
    /// Whenever the operating system chooses to.
    Never,
}

impl SyncPolicy {
    /// The value of the setting, which is also Redis's name for it.
    pub fn as_str(self) -> &'static str {
        match self {
            SyncPolicy::Always => "always",
            SyncPolicy::EverySecond => "everysec",
            SyncPolicy::Never => "no",
        }
    }
}
