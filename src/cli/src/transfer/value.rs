//! Checks a serialized value against the limits of a cluster, and converts it to the commands that store it.

use super::scratch::Scratch;
use super::skipped::Reason;
use super::target::safe_bytes;
use super::{Command, command};
use ringdove_families::rdb::{self, Dumped};
use ringdove_store::record::Limits;

/// A value of more bytes than this is not stored with a single `RESTORE`.
const RESTORE_BYTES_MAX: usize = 64 << 10;
pub const OVERSIZED: &str = "keys whose name, value or member exceeds the cluster's size limits";
const UNDECODABLE: &str = "values that cannot be decoded";

/// A key with a decoded value.
pub struct Decoded<'a> {
    key: &'a [u8],
    dump: &'a [u8],
    dumped: Dumped,
    /// The absolute expiry in milliseconds; 0 is never.
    expire_at_ms: u64,
}

impl<'a> Decoded<'a> {
    /// Decodes a payload of `DUMP`.
    pub fn new(key: &'a [u8], dump: &'a [u8], expire_at_ms: u64) -> Result<Decoded<'a>, Reason> {
        let dumped = rdb::decode(dump, usize::MAX).map_err(|_| UNDECODABLE)?;
        Ok(Decoded { key, dump, dumped, expire_at_ms: expire_at_ms.min(i64::MAX as u64) })
    }

    /// Checks that the cluster will accept the value.
    pub fn check(&self, limits: Limits) -> Result<(), Reason> {
        if self.key.len() > limits.key_bytes_max as usize {
            return Err(OVERSIZED.into());
        }
        // A value that might be refused is first stored locally, by the same code that a node runs.
        let has_long_items = self.dumped.items.iter().any(|item| item.len() > safe_bytes(limits));
        if !self.dumped.is_checked() || has_long_items {
            let mut scratch = Scratch::new(limits);
            if self.commands().any(|command| scratch.run(0, &command).is_err()) {
                return Err(if has_long_items { OVERSIZED } else { UNDECODABLE }.into());
            }
        }
        Ok(())
    }

    /// The size of the value's contents.
    pub fn bytes(&self) -> usize {
        self.dump.len().max(self.dumped.items.iter().map(<[u8]>::len).sum())
    }

    /// The canonical commands that replace the key. Every expiry is an argument of one of them.
    pub fn commands(&self) -> Box<dyn Iterator<Item = Command> + '_> {
        let (items, expiry) = (&self.dumped.items, self.expire_at_ms.to_string());
        if self.bytes() <= RESTORE_BYTES_MAX
            && (0..items.len()).all(|element| items.expire_at_ms(element) == 0)
        {
            let restore = command!["RESTORE", self.key, expiry, self.dump, "REPLACE", "ABSTTL"];
            return Box::new(std::iter::once(restore));
        }
        let first = self.dumped.kind.is_collection().then(|| command!["DEL", self.key]);
        let elements = self.dumped.commands(self.key);
        let elements = elements.map(|command| command.into_iter().map(Into::into).collect());
        let last = (self.expire_at_ms != 0).then(|| command!["PEXPIREAT", self.key, expiry]);
        Box::new(first.into_iter().chain(elements).chain(last))
    }
}
