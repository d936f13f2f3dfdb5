//! The journal: a node's data on disk, stored as an append-only sequence of changes.
//!
//! The engine appends changes to [`Buffer`]s. The `journal` module of `ringdove-server` writes those bytes to disk
//! unchanged, and passes them back after a restart. The files are called *segments* and are read in order. A
//! segment consists of a header followed by *frames*. Each frame has a checksum and contains *items* ([`Item`]):
//! the records of operations, partition tables, and parts of partitions.
//!
//! Compaction keeps the journal from growing forever. It appends the full contents of each partition in turn, in
//! small steps between the records of operations ([`Compaction`]). Once every partition has been rewritten after
//! some position, the segments before that position are no longer needed. There is no separate snapshot file, and
//! the data is never copied all at once.
//!
//! Reading the journal in order rebuilds the state at its end ([`Replay`]). Early in the replay, the state may lack
//! data that was written to segments that have since been removed, but it never contains data that did not exist.
//! The missing data arrives later, where compaction rewrote its partition.
//!
//! - [`frame`]: headers and checksums of segments and frames.
//! - [`item`]: the contents of frames.
//! - `tables`: partition tables and their catalogs.
//! - [`buffer`]: items that are waiting to be written.
//! - [`marks`]: how far a directory's journal reaches, which lets other nodes detect a stale directory.
//! - [`ancestry`]: the earlier runs of a directory, which reveal a stale directory after it has restarted.
//! - [`compaction`]: compaction of the journal. `interrupted` continues a rewrite after a restart.
//! - [`replay`]: rebuilds the partitions at startup. `learner` rebuilds the records that the node received as a
//!   learner.
//! - [`export`]: turns a journal into a backup file.

pub mod ancestry;
pub mod buffer;
pub mod compaction;
pub mod export;
pub mod frame;
mod interrupted;
pub mod item;
mod learner;
pub mod marks;
pub mod replay;
pub(crate) mod tables;
mod tail;
#[cfg(test)]
mod tests;

/// How complete a data directory is when its node restarts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// The directory has everything that the node wrote.
    Whole,
    /// The machine has rebooted, or the journal ends in a torn write. The latest writes may be missing, unless the node
    /// shut down cleanly.
    AfterBoot,
    /// The directory may be outdated: it is damaged, or it is a copy that was opened without `--data-moved`.
    Copied,
}

pub use buffer::Buffer;
pub use compaction::Compaction;
pub use frame::{Frame, FrameFault, Position, SegmentHead, StoreId};
pub use item::{Item, ItemError};
pub(crate) use replay::Replayed;
pub use replay::{Replay, ReplayError};
