//! Commands that work on keys of any type.
//!
//! `basic.rs` deletes, renames and inspects keys, and `expiry.rs` sets their expiry.
//! `sort.rs` has SORT. `dump.rs` and `backup.rs` serialize values.

pub(super) mod backup;
pub(super) mod basic;
pub(super) mod dump;
pub(super) mod events;
pub(super) mod expiry;
pub(super) mod sort;
