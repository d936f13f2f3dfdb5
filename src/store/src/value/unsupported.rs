//! The Redis data types that ringdove doesn't support. Their values are skipped when an RDB file is loaded.

use crate::rdb::Scan;

const RDB_MODULE: u8 = 7;

/// Looks up an RDB type byte. Returns a description for the user, and the function that skips such a value.
pub(crate) fn find(number: u8) -> Option<(&'static str, Scan)> {
    match number {
        RDB_MODULE => Some(("values of modules", |file| file.module())),
        _ => None,
    }
}
