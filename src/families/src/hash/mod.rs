//! Commands on hashes. `basic.rs` reads and writes fields, and `expiry.rs` handles the expiry of individual fields.

pub(super) mod basic;
mod events;
pub(super) mod expiry;
pub(super) mod rdb;

use crate::DataType;
use crate::collections::is_listpack;
use ringdove_commands::command::{ElementArg, Group};
use ringdove_core::notifications::Classes;
use ringdove_store::elements::Order;
use ringdove_store::{EntryKind, Shape};

/// The kind of hashes.
pub const HASH: EntryKind = EntryKind::new(2);
const G: Group = Group::of_type("hash", "@hash", Classes::HASH, &[HASH]).with_element(ElementArg::AfterKey);

pub(crate) const TYPE: DataType = DataType {
    name: "hash",
    kind: HASH,
    shape: Shape::Elements(Order::Hash),
    group: G,
    encoding: |value| if is_listpack(value) { "listpack" } else { "hashtable" },
    rdb: Some(&rdb::RDB),
    commands: &[basic::SPECS, expiry::SPECS],
    example_writes: "HSET $key a$n $text b$n 1 c 2 d$text$n 3; HEXPIRE $key 100000 FIELDS 1 b$n; HDEL $key c",
    example_read: "HGETALL $key",
};
