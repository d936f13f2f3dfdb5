//! Scalable Bloom filters, with the commands and the bits of RedisBloom.
//!
//! A filter is a series of *layers*. Items are added to the last layer, and a full layer is followed by a larger one with half the
//! error rate. `header.rs` describes the layers, `filter.rs` stores their bits, and `insertion.rs` adds items.
//! `patch.rs` brings the copy of a filter at another server up to date.

mod commands;
mod filter;
mod header;
mod insertion;
mod patch;
mod rdb;
#[cfg(test)]
mod tests;

pub use filter::Filter;
pub use patch::Patch;

use crate::DataType;
use ringdove_commands::command::Group;
use ringdove_core::notifications::Classes;
use ringdove_store::elements::Order;
use ringdove_store::{EntryKind, Shape};

/// The kind of Bloom filters.
pub const BLOOM: EntryKind = EntryKind::new(9);
const G: Group = Group::of_type("bf", "@bloom", Classes::MODULE, &[BLOOM]);

pub(crate) const TYPE: DataType = DataType {
    name: "MBbloom--",
    kind: BLOOM,
    shape: Shape::Elements(Order::Name),
    group: G,
    encoding: |_| "raw",
    rdb: Some(&rdb::RDB),
    commands: &[commands::SPECS],
    example_writes: "BF.INSERT $key CAPACITY 10 EXPANSION 9 ERROR 0.0001 ITEMS $n $n$text a$n; BF.ADD $key b$n",
    example_read: "BF.DEBUG $key",
};
