//! The Redis data types that ringdove doesn't support. Their values are skipped when an RDB file is loaded.

use super::file::FileError;
use super::{RDB_MODULE, Scan, Scanner};
use std::io::Read;

/// The sparse array of Redis 8.8.
const RDB_ARRAY: u8 = 28;

/// Looks up an RDB type byte. Returns a description for the user, and the function that skips such a value.
pub(crate) fn find(number: u8) -> Option<(&'static str, Scan)> {
    match number {
        RDB_MODULE => Some(("values of modules", |file| file.discard_module_values())),
        RDB_ARRAY => Some(("arrays", scan_array)),
        _ => None,
    }
}

/// Skips the number of elements, an optional insertion index, and then the index, type tag and value of each element.
fn scan_array(file: &mut Scanner<dyn Read + '_>) -> Result<(), FileError> {
    let (count, has_index) = (file.count()?, file.count()? != 0);
    file.counts(has_index.into())?;
    for _ in 0..count {
        file.counts(1)?;
        match file.count()? {
            // A long or a short string.
            0 | 3 => file.string()?,
            // An integer or a floating-point number.
            1 | 2 => file.take(8)?,
            _ => return Err(file.damaged()),
        }
    }
    Ok(())
}
