//! The journal on disk: a data folder, its segments, and the threads that read and sync them.
//!
//! - [`folder`]: the folder, its lock and its id, and [`place`]: its last use.
//! - [`segments`]: the files in it, and [`segment_file`]: one of them.
//! - [`reading`]: passes everything to the engine at the start, through the buffer of a `segment_reader`.
//! - [`replaying`]: the progress of that, and [`preparing`]: memory for it.
//! - [`writing`]: writes what the engine has done, before any reply to it leaves, and `appending`: reserves space for that.
//! - `compacting`: decides when to compact, by the `budget` of the disk, and [`compaction`]: its figures.
//! - [`syncing`]: a thread for everything that waits for the disk, and [`synced_mark`]: how far it has come.
//! - [`aside`]: data that is kept for an operator, and `giving_way`: when it is kept and given up.
//! - [`inspecting`]: opens a directory for a backup.
//! - [`disk`]: the room on it.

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
