//! Commands that work on keys of any type, or on the whole keyspace.
//!
//! `basic.rs` deletes, renames and inspects keys, `expiry.rs` sets their expiry, and `scan.rs` iterates over them.
//! `sort.rs` has SORT. `dump.rs` and `backup.rs` serialize values.

pub(super) mod backup;
pub(super) mod basic;
pub(super) mod dump;
pub(super) mod events;
pub(super) mod expiry;
pub(super) mod scan;
pub(super) mod sort;
