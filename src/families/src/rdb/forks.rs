//! What KeyDB and Dragonfly add to the RDB format. Both write the version of Redis 6, and mark their additions with
//! auxiliary fields.

use super::file::{Entry, Part};
use super::{Scan, decode, seal};
use crate::hash::{self, HASH};
use std::collections::BTreeMap;

/// The auxiliary field with which Dragonfly marks its files.
pub(super) const DRAGONFLY_VERSION: &[u8] = b"df-ver";
/// The lowest number of Dragonfly's own types and opcodes.
pub(super) const DRAGONFLY_TYPE_MIN: u8 = 30;
/// The type of a JSON document, which is one string of text.
pub(super) const DRAGONFLY_JSON: u8 = 30;
/// The opcode for the flags of Dragonfly's next key, and the flag that announces four bytes of Memcached's flags.
pub(super) const DRAGONFLY_FLAGS: u8 = 220;
pub(super) const HAS_MEMCACHED_FLAGS: u32 = 2;
/// For each member with an expiry, KeyDB writes these two auxiliary fields after the entry.
pub(super) const KEYDB_MEMBER: &[u8] = b"keydb-subexpire-key";
pub(super) const KEYDB_EXPIRY: &[u8] = b"keydb-subexpire-when";

/// Looks up a type byte of a fork. Returns a description for the user, and the function that skips such a value.
pub(super) fn find(number: u8, is_of_dragonfly: bool) -> Option<(&'static str, Scan)> {
    match (number, is_of_dragonfly) {
        (31, true) => Some(("hashes with Dragonfly's expiries of fields", |file| file.strings(3))),
        (32, true) => Some(("sets with Dragonfly's expiries of members", |file| file.strings(2))),
        // The fields are the script, the start time and the interval, the keys, and the arguments.
        (64, false) => Some(("cron jobs of KeyDB", |file| {
            file.string()?;
            file.take(16)?;
            file.strings(1)?;
            file.strings(1)
        })),
        _ => None,
    }
}

/// Gives the members of an entry their expiries, in wall milliseconds. Only the fields of a hash can expire, so any other
/// entry with such expiries is unsupported.
pub(super) fn with_member_expiries(entry: Entry, expiries: &BTreeMap<Vec<u8>, i64>) -> Part {
    if expiries.is_empty() {
        return Part::Entry(entry);
    }
    match decode(&seal(&entry.value), usize::MAX) {
        Ok(dumped) if dumped.kind == HASH => {
            let value = hash::rdb::with_expiries(&dumped.items, |field| expiries.get(field).copied());
            Part::Entry(Entry { value, ..entry })
        }
        Ok(_) => Part::Unsupported {
            database: entry.database,
            key: entry.key,
            what: "sets and sorted sets with KeyDB's expiries of members",
        },
        Err(_) => Part::Entry(entry),
    }
}
