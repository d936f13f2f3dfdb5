//! Streams in Redis's RDB format. A value consists of these sections:
//!
//! 1. The entries, in *nodes*. A node is a base ID and a listpack. The listpack begins with the numbers of live and of
//!    deleted entries, and with field names that its entries may share.
//! 2. The number of entries, the last ID, and further counters.
//! 3. The groups. Each group lists its pending entries, and then its consumers with the IDs that they own.
//!
//! `decode.rs` converts a value into *parts* (`part.rs`), from which `loader.rs` builds a stream. RESTORE loads all parts
//! at once, and RD.XRESTORE loads a few at a time.

mod decode;
mod encode;
mod loader;
mod part;
#[cfg(test)]
mod tests;
mod valkey;

pub use loader::load_parts;

use crate::rdb::file::FileError;
use crate::rdb::{Codec, RdbType, Scanner, batches};
use std::io::Read;

/// The type of Redis 5. Each later type extends the previous one.
const RDB_STREAM: u8 = 15;
/// Redis 7.0 adds the counters from which the lag of a group is computed.
const WITH_COUNTERS: u8 = 19;
/// Redis 7.2 adds the active time of each consumer. Valkey also writes this type.
const WITH_ACTIVE_TIMES: u8 = 21;
/// Redis 8.6 appends the state of idempotent producers, which ringdove drops.
const WITH_PRODUCERS: u8 = 26;
/// Redis 8.8 adds to each group the IDs that XNACK has released.
const WITH_RELEASED: u8 = 27;

/// The flag of an entry in a node that XDEL or trimming has deleted.
const DELETED: i64 = 1;
/// The flag of an entry that has the field names of its node.
const SAME_FIELDS: i64 = 2;

/// Each item of a decoded stream is an encoded part.
pub(in crate::stream) const RDB: Codec = Codec {
    types: &[
        rdb_type::<RDB_STREAM>(),
        rdb_type::<WITH_COUNTERS>(),
        rdb_type::<WITH_ACTIVE_TIMES>(),
        rdb_type::<WITH_PRODUCERS>(),
        RdbType { to_valkey: Some(valkey::without_released), ..rdb_type::<WITH_RELEASED>() },
    ],
    // The loader checks how the parts relate to each other.
    is_valid: None,
    encode: encode::encode,
    walked_bytes: None,
    restore: |e, items, _| crate::stream::restore::whole(e, items),
    commands: |items, key| batches::split_items("RD.XRESTORE", key, items),
};

const fn rdb_type<const NUMBER: u8>() -> RdbType {
    RdbType::new(NUMBER, |dump, items| decode::decode(NUMBER, dump, items), |file| scan(NUMBER, file))
}

fn scan(number: u8, file: &mut Scanner<dyn Read + '_>) -> Result<(), FileError> {
    const ID_BYTES: u64 = 16;
    let scan_ids =
        |file: &mut Scanner<dyn Read + '_>| (0..file.count()?).try_for_each(|_| file.take(ID_BYTES));
    file.strings(2)?;
    file.counts(if number >= WITH_COUNTERS { 8 } else { 3 })?;
    for _ in 0..file.count()? {
        file.string()?;
        file.counts(if number >= WITH_COUNTERS { 3 } else { 2 })?;
        for _ in 0..file.count()? {
            file.take(ID_BYTES + 8)?;
            file.counts(1)?;
        }
        for _ in 0..file.count()? {
            file.string()?;
            file.take(if number >= WITH_ACTIVE_TIMES { 16 } else { 8 })?;
            scan_ids(file)?;
        }
        if number >= WITH_RELEASED {
            scan_ids(file)?;
        }
    }
    if number >= WITH_PRODUCERS {
        file.counts(2)?;
        for _ in 0..file.count()? {
            file.string()?;
            for _ in 0..file.count()? {
                file.string()?;
                file.counts(2)?;
            }
        }
        file.counts(2)?;
    }
    Ok(())
}
