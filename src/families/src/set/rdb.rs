//! Sets in Redis's RDB format.

use super::SET;
use crate::collections::{Changes, restore};
use crate::rdb::{Codec, Pack, RdbType, batches, push_string};
use ringdove_store::elements::Element;

const RDB_SET: u8 = 2;
const RDB_SET_INTSET: u8 = 11;
const RDB_SET_LISTPACK: u8 = 20;

/// A decoded set has one item per member.
pub(super) const RDB: Codec = Codec {
    types: &[
        RdbType::strings::<1>(RDB_SET),
        RdbType::string(RDB_SET_INTSET, |dump, items| Pack::Intset.decode(dump, items)),
        RdbType::string(RDB_SET_LISTPACK, |dump, items| Pack::Listpack.decode(dump, items)),
    ],
    is_valid: Some(|items| items.are_unique_elements(1)),
    encode: |value, chunk, out| {
        chunk.push_elements(value, &[RDB_SET], out, |member, out| push_string(member.name, out))
    },
    walked_bytes: None,
    restore: |e, items, _| {
        restore(e, SET, items, |e| Changes::of(e, items.iter().map(|name| Element::new(name, b""))))
    },
    commands: |items, key| batches::split_items("SADD", key, items),
};
