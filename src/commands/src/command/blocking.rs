//! Helpers for blocking commands such as BLPOP and RD.LOCKWAIT: which keys they wait for, and for how long. The waiting
//! itself is implemented in `partition/primary/blocked.rs`.

use super::error::CommandError;
use super::spec::{CommandSpec, Flags, Group};
use ringdove_core::key::KeyRef;
use ringdove_core::timeout::{Timeout, parse_millis, parse_seconds};
use ringdove_store::EntryKind;

/// The keys among its arguments from which a blocking pop may take elements. The pop treats its other keys as absent,
/// whatever their type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sources {
    /// All keys, because the command has just arrived.
    All,
    /// All keys, and the command must not block, because it is part of a transaction.
    AllAtOnce,
    /// Only the key with this [hash](KeyRef::hash), which has woken the command.
    Only(u64),
    /// No keys, because other blocked pops are ahead of this one, or because it has timed out.
    None,
}

impl Sources {
    pub(super) fn has(self, key: &KeyRef<'_>) -> bool {
        match self {
            Sources::All | Sources::AllAtOnce => true,
            Sources::Only(hash) => hash == key.hash,
            Sources::None => false,
        }
    }
}

/// How long a command may wait for its keys, in milliseconds. Returns 0 if the command doesn't block or its timeout is
/// invalid.
#[cold]
pub fn wait_ms(spec: &CommandSpec, args: &[&[u8]]) -> u64 {
    timeout_of(spec).map_or(0, |timeout| timeout.wait_ms(args))
}

/// The timeout argument of a blocking command.
pub fn timeout_of(spec: &CommandSpec) -> Option<Timeout> {
    match spec.name {
        "rd.lockwait" => Some(Timeout::Millis(4)),
        "blmpop" | "bzmpop" => Some(Timeout::Seconds(1)),
        _ => spec.flags.has(Flags::BLOCKING).then_some(Timeout::SecondsLast),
    }
}

/// The kind of collection that a blocking command pops from; `None` if it waits for a lock.
pub fn pops_from(spec: &CommandSpec) -> Option<EntryKind> {
    match spec.group {
        group if group == Group::LIST => Some(EntryKind::List),
        group if group == Group::SORTED_SET => Some(EntryKind::SortedSet),
        _ => None,
    }
}

/// The keys that a blocking command waits for: all but the destination of a move.
pub fn awaited_keys<'a>(spec: &CommandSpec, args: &'a [&'a [u8]]) -> impl Iterator<Item = &'a [u8]> {
    let count = if matches!(spec.name, "blmove" | "brpoplpush") { 1 } else { usize::MAX };
    spec.keys.of(args).take(count)
}

/// Parses the timeout of RD.LOCKWAIT, in milliseconds. Returns 0 for RD.LOCK, which has no such argument.
pub(super) fn lock_wait_ms(args: &[&[u8]]) -> Result<u64, CommandError> {
    let Some(wait_ms) = args.get(4) else { return Ok(0) };
    parse_millis(wait_ms).ok_or(CommandError::NotInteger)
}

/// Parses a timeout in seconds, which may have a fraction, and returns it in milliseconds. A timeout of 0 means
/// forever, and is returned as `u64::MAX`.
pub(super) fn timeout_ms(text: &[u8]) -> Result<u64, CommandError> {
    parse_seconds(text).map_err(CommandError::err)
}
