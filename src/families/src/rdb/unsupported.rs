//! The data types of Redis and Valkey that ringdove doesn't support. Their values are skipped when an RDB file is loaded.

use super::file::FileError;
use super::{Dialect, RDB_MODULE, Scan, Scanner};
use std::io::Read;

/// The sparse array of Redis 8.8.
const RDB_ARRAY: u8 = 28;
/// The path hash of Valkey 9.2, which holds fields and values for each of its paths.
const RDB_PATH_HASH: u8 = 23;

/// Looks up an RDB type byte. Returns a description for the user, and the function that skips such a value.
pub(crate) fn find(number: u8, dialect: Dialect) -> Option<(&'static str, Scan)> {
    match (number, dialect) {
        (RDB_MODULE, _) => Some(("values of modules", |file| file.discard_module_values())),
        (RDB_ARRAY, Dialect::Redis) => Some(("arrays", scan_array)),
        (RDB_PATH_HASH, Dialect::Valkey) => Some(("path hashes", |file| {
            (0..file.count()?).try_for_each(|_| file.string().and_then(|()| file.strings(2)))
        })),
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
