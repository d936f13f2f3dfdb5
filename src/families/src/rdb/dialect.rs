//! The two dialects of RDB. Redis and Valkey share the format of Redis 7.2, and have extended it independently since.

use super::{VALKEY_VERSION, VERSION};

/// The highest type byte of Valkey that a [`Codec`](super::Codec) reads. No release of Redis writes this byte.
const VALKEY_TYPE_MAX: u8 = 22;

/// Determines the meaning of the newer type bytes and opcodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Dialect {
    /// The format of Redis, and of Valkey before version 9.
    Redis,
    /// The format of Valkey 9 and later.
    Valkey,
}

impl Dialect {
    /// The dialect of a dump with this format version.
    pub(super) fn of_dump(version: u16) -> Dialect {
        if version < VALKEY_VERSION { Dialect::Redis } else { Dialect::Valkey }
    }

    /// The dialect and the format version that the header of a file states.
    pub(super) fn of_header(header: &[u8]) -> Option<(Dialect, u16)> {
        let header: &str = str::from_utf8(header).ok()?;
        let (dialect, digits) = match header.strip_prefix("VALKEY") {
            Some(digits) => (Dialect::Valkey, digits),
            None => (Dialect::Redis, header.strip_prefix("REDIS")?),
        };
        Some((dialect, digits.parse().ok()?))
    }

    /// The header of the files that ringdove writes.
    pub(super) fn header(self) -> String {
        match self {
            Dialect::Redis => format!("REDIS{VERSION:04}"),
            Dialect::Valkey => format!("VALKEY{VALKEY_VERSION:03}"),
        }
    }

    /// The newest format version of which ringdove knows all types and opcodes: that of Redis 8.10 or of Valkey 9.1.
    pub(super) fn known_version(self) -> u16 {
        match self {
            Dialect::Redis => 15,
            Dialect::Valkey => VALKEY_VERSION,
        }
    }

    /// Whether a type byte means the same in this dialect as in the codecs.
    pub(super) fn shares_type(self, number: u8) -> bool {
        self == Dialect::Redis || number <= VALKEY_TYPE_MAX
    }
}
