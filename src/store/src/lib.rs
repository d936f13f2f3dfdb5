//! The in-memory storage engine. An [`Arena`] stores the bytes of entries, each partition has a [`Shard`] that indexes
//! its entries, and commands access both through a [`Keyspace`].
//!
//! - The [`Arena`] stores each entry (header, key and value) contiguously, in a page of equally sized slots. There are
//!   16 slot sizes per doubling. If an entry exceeds 62 KiB, its value gets a separate allocation, a [`LongValue`].
//! - A shard's index is a linear-probing table of 64-bit slots (32 bits of hash, 32 bits of arena position). The table
//!   is *kept in hash order* and split into segments of a few thousand entries. Growing it therefore moves a bounded
//!   number of slots, and a scan by hash prefix is a sequential walk.
//! - Collections are changed element by element (`change.rs`). The [`elements`] module stores their elements.
//! - Every [`Value`] has an [`EntryKind`], and each kind has its own file in `value/`.
//! - The [`Keyspace`] runs on the primary. It decides which entries expire or are evicted, and logs every change as a
//!   record. The other replicas apply those records with [`Shard::apply`].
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
