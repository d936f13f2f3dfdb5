//! The journal: a node's data on disk, as a sequence of changes.
//!
//! A driver writes what the engine appends to [`Buffer`]s, byte by byte, and passes it back after a restart. The files
//! are *segments*, which are read one after the other. A segment consists of a head and of *frames*; a frame has a
//! checksum and contains *items* ([`Item`]): the records of operations, partition tables, and parts of partitions.
//!
//! Records alone would grow for ever. So each partition is written again from time to time, in small steps between the
//! records of operations ([`Rewriting`]). Once all partitions have been written since some position, the segments
//! before it are no longer needed. There is no other file with data, and no moment at which everything is copied.
//!
//! Reading the journal in order gives the state at its end ([`Replay`]). While the first segments are read, a part of it
//! may be missing, as it was written before them; nothing is ever there that was not. Each missing part comes later, when
//! its partition was written again.
//!
//! - [`frame`]: heads and checksums of segments and frames.
//! - [`item`]: the contents of frames.
//! - [`buffer`]: items that are to be written.
//! - [`marks`]: how far a directory has come, by which other nodes recognise an old one.
//! - [`rewriting`]: writes partitions again.
//! - [`replay`]: rebuilds the partitions at the start of a node, and `learning` the records of learners.
//! - [`export`]: turns a journal into a backup file.

pub mod buffer;
pub mod export;
pub mod frame;
pub mod item;
mod learning;
pub mod marks;
pub mod replay;
pub mod rewriting;
#[cfg(test)]
mod tests;

/// The condition of a data folder whose node starts again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Condition {
    /// It has everything that the node wrote.
    Whole,
    /// The machine has started since, or the journal's end is torn: unless the node stopped by itself, the last moments may be missing.
    AfterBoot,
    /// It is a copy, perhaps an old one.
    Copied,
}

pub use buffer::Buffer;
pub use frame::{Frame, FrameFault, Position, SegmentHead, StoreId};
pub use item::{Item, ItemError};
pub use replay::{Replay, ReplayError};
pub use rewriting::Rewriting;
