//! Commands on sets. `basic.rs` has the commands. `algebra.rs` computes unions, intersections and differences, for
//! sorted sets as well.

pub(super) mod algebra;
pub(super) mod basic;
mod events;
pub(super) mod order;
mod rdb;

use crate::DataType;
use ringdove_commands::command::{ElementArg, Group};
use ringdove_core::notifications::Classes;
use ringdove_store::elements::Order;
use ringdove_store::{EntryKind, Shape};

/// The kind of sets.
pub const SET: EntryKind = EntryKind::new(3);
const G: Group = Group::of_type("set", "@set", Classes::SET, &[SET]).with_element(ElementArg::AfterKey);

pub(crate) const TYPE: DataType = DataType {
    name: "set",
    kind: SET,
    shape: Shape::Elements(Order::Hash),
    group: G,
    encoding: |value| {
        value.collection(SET).filter(order::is_small_integer_set).map_or("hashtable", |_| "intset")
    },
    rdb: Some(&rdb::RDB),
    commands: &[basic::SPECS],
    example_writes: "SADD $key $n$text a; SREM $key a",
    example_read: "SMEMBERS $key",
};
