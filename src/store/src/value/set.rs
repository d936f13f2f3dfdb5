//! Sets: elements without values. See [`elements`](crate::elements).

use super::{Traits, Value};
use crate::elements::Order;
use crate::rdb::{Codec, Pack, RdbType, batches, push_string};
use ringdove_core::number::parse_integer;

/// The most integers that Redis stores as a sorted array.
const INTEGERS_MAX: usize = 512;

pub(super) const TRAITS: Traits =
    Traits { name: "set", is_guarded: false, order: Some(Order::Hash), encoding, rdb: Some(RDB) };

fn encoding(value: &Value<'_>) -> &'static str {
    let are_integers = value.collection(value.kind).is_some_and(|set| {
        set.len() <= INTEGERS_MAX && set.iter().all(|member| parse_integer(member.name).is_some())
    });
    if are_integers { "intset" } else { "hashtable" }
}

const RDB_SET: u8 = 2;
const RDB_SET_INTSET: u8 = 11;
const RDB_SET_LISTPACK: u8 = 20;

/// A decoded set has one item per member.
const RDB: Codec = Codec {
    types: &[
        RdbType {
            number: RDB_SET,
            decode: |dump, items| dump.strings(1, items),
            scan: |file| file.strings(1),
        },
        RdbType {
            number: RDB_SET_INTSET,
            decode: |dump, items| dump.pack(Pack::Intset, items),
            scan: |file| file.string(),
        },
        RdbType {
            number: RDB_SET_LISTPACK,
            decode: |dump, items| dump.pack(Pack::Listpack, items),
            scan: |file| file.string(),
        },
    ],
    is_valid: |items| items.are_unique_elements(1),
    encode: |value, chunk, out| {
        chunk.push_elements(value, &[RDB_SET], out, |member, out| push_string(member.name, out))
    },
    commands: Some(|items, key| batches::split_items("SADD", key, items)),
};
