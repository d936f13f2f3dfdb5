//! The Redis data types that ringdove doesn't support. Their values are skipped when an RDB file is loaded.

use crate::rdb::file::FileError;
use crate::rdb::{Scan, Scanner};
use std::io::Read;

const RDB_MODULE: u8 = 7;
const RDB_STREAM: u8 = 15;
const RDB_STREAM_SINCE_7: u8 = 19;
const RDB_STREAM_SINCE_7_2: u8 = 21;

/// Looks up an RDB type byte. Returns a description for the user, and the function that skips such a value.
pub(crate) fn find(number: u8) -> Option<(&'static str, Scan)> {
    match number {
        RDB_MODULE => Some(("values of modules", |file| file.module())),
        RDB_STREAM => Some(("streams", |file| scan_stream(file, false, false))),
        RDB_STREAM_SINCE_7 => Some(("streams", |file| scan_stream(file, true, false))),
        RDB_STREAM_SINCE_7_2 => Some(("streams", |file| scan_stream(file, true, true))),
        _ => None,
    }
}

/// Skips a stream: its entries, and its consumer groups with their consumers.
fn scan_stream(file: &mut Scanner<dyn Read + '_>, since_7: bool, since_7_2: bool) -> Result<(), FileError> {
    const ID_BYTES: u64 = 16;
    file.strings(2)?;
    file.counts(if since_7 { 8 } else { 3 })?;
    for _ in 0..file.count()? {
        file.string()?;
        file.counts(if since_7 { 3 } else { 2 })?;
        for _ in 0..file.count()? {
            file.take(ID_BYTES + 8)?;
            file.counts(1)?;
        }
        for _ in 0..file.count()? {
            file.string()?;
            file.take(if since_7_2 { 16 } else { 8 })?;
            for _ in 0..file.count()? {
                file.take(ID_BYTES)?;
            }
        }
    }
    Ok(())
}
