//! The journal on disk: a data folder, its segments, and the threads that read and sync them.
//!
//! - [`folder`]: the folder, its lock and its id, and [`place`]: its last use.
//! - [`segments`]: the files in it, and [`segment_file`]: one of them.
//! - [`reading`]: passes everything to the engine at the start.
//! - [`replaying`]: the progress of that, and [`preparing`]: memory for it.
//! - [`writing`]: appends what the engine has done, before any reply to it leaves.
//! - [`compaction`]: its figures.
//! - [`syncing`]: a thread for everything that waits for the disk, and [`synced_mark`]: how far it has come.
//! - [`disk`]: the room on it.

pub mod compaction;
pub mod disk;
pub mod folder;
pub mod place;
pub mod preparing;
pub mod reading;
pub mod replaying;
pub mod segment_file;
pub mod segments;
pub mod synced_mark;
pub mod syncing;
#[cfg(test)]
mod tests;
pub mod writing;

pub use folder::{Folder, FolderError};
pub use writing::Journal;

/// When data is synced: forced from the system's memory to the disk.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum SyncPolicy {
    /// Before the reply to a write.
    Always,
    /// Once a second.
    #[default]
    EverySecond,
    /// When the system does it.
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
