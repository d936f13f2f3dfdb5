//! The storage engine: one [`Arena`] per node for the bytes, one [`Shard`] per partition for the
//! index, and the [`Keyspace`] that commands see.
//!
//! - [`Arena`] holds every entry (header, key and value in one piece) in pages of equal slots, with 16 slot sizes per
//!   doubling. Beyond 62 KiB the value has its own allocation, a [`LongValue`].
//! - A shard's index is a linear-probing table of 64-bit slots (32 bits of hash, 32 bits of arena position), *kept in
//!   hash order* and split into segments of a few thousand. So growing moves a bounded number of slots, and a scan by
//!   hash prefix is a sequential walk.
//! - Collections are changed element by element (`change.rs`); [`elements`] keeps them.
//! - A [`Value`] has an [`EntryKind`]. Each kind has a file in `value/`; no other code depends on the kind.
//! - [`Keyspace`] decides expiry and eviction (the primary's decisions) and turns every change into a record. Backups
//!   apply those records with [`Shard::apply`].
//!
//! **Architecture Invariant:** key bytes are always compared; a hash alone never identifies a key.

mod arena;
mod block;
mod change;
mod cut;
mod digest;
mod due;
pub mod elements;
mod entry;
mod eviction;
mod expiry;
mod index;
mod keyspace;
mod long;
mod segment;
mod shard;
#[cfg(test)]
mod tests;
mod token;
mod trial;
pub mod value;

pub use arena::{ARENA_BYTES_MAX, Arena, PREFETCHED_MAX};
pub use block::PreparedBlock;
pub use entry::{EntryView, KeyRef, prefetch as prefetch_entry};
pub use eviction::Eviction;
pub use expiry::Swept;
pub use keyspace::{Keyspace, KeyspaceContext, ShownLen};
pub use long::{LongInput, LongValue};
pub use shard::{ScanLimit, Shard};
pub use token::FencingToken;
pub use trial::Trial;
pub use value::{EntryKind, Value, ValueBuf};
