//! Lists. Each item is an element whose name is an ordinal (8 bytes, big-endian). Gaps between the ordinals leave room
//! for insertions.

use super::Traits;
use crate::elements::Order;
use crate::rdb::file::FileError;
use crate::rdb::{Codec, DumpError, Items, Pack, RdbType, Reader, Scanner, batches, push_string};
use std::io::Read;

pub(super) const TRAITS: Traits = Traits {
    name: "list",
    is_guarded: false,
    order: Some(Order::Name),
    encoding: |_| "quicklist",
    rdb: Some(RDB),
};

const RDB_LIST: u8 = 1;
const RDB_LIST_ZIPLIST: u8 = 10;
const RDB_LIST_QUICKLIST: u8 = 14;
const RDB_LIST_QUICKLIST_2: u8 = 18;

/// A decoded list has one item per element.
const RDB: Codec = Codec {
    types: &[
        RdbType {
            number: RDB_LIST,
            decode: |dump, items| dump.strings(1, items),
            scan: |file| file.strings(1),
        },
        RdbType {
            number: RDB_LIST_ZIPLIST,
            decode: |dump, items| dump.pack(Pack::Ziplist, items),
            scan: |file| file.string(),
        },
        RdbType { number: RDB_LIST_QUICKLIST, decode: decode_quicklist, scan: |file| file.strings(1) },
        RdbType { number: RDB_LIST_QUICKLIST_2, decode: decode_quicklist_2, scan: scan_quicklist_2 },
    ],
    is_valid: |items| !items.is_empty(),
    encode: |value, chunk, out| {
        chunk.push_elements(value, &[RDB_LIST], out, |item, out| push_string(item.value, out))
    },
    commands: Some(|items, key| batches::split_items("RPUSH", key, items)),
};

/// Decodes a quicklist whose nodes are all ziplists.
fn decode_quicklist(dump: &mut Reader<'_>, items: &mut Items) -> Result<(), DumpError> {
    (0..dump.count()?).try_for_each(|_| dump.pack(Pack::Ziplist, items))
}

/// Decodes a quicklist in which each node starts with a tag: 1 for a single item, or 2 for a listpack.
fn decode_quicklist_2(dump: &mut Reader<'_>, items: &mut Items) -> Result<(), DumpError> {
    for _ in 0..dump.count()? {
        let (tag, node) = (dump.count()?, dump.string(items)?);
        match tag {
            1 => items.push(&node)?,
            2 => Pack::Listpack.read(&node, items)?,
            _ => return Err(DumpError::Format),
        }
    }
    Ok(())
}

fn scan_quicklist_2(file: &mut Scanner<dyn Read + '_>) -> Result<(), FileError> {
    for _ in 0..file.count()? {
        file.count()?;
        file.string()?;
    }
    Ok(())
}
