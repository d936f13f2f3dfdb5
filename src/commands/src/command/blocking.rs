//! Describes blocking commands such as BLPOP and RD.LOCKWAIT: which keys they wait for, and for how long. The engine
//! implements the waiting itself, in `partition/primary/blocked.rs`.

use super::error::CommandError;
use super::spec::CommandSpec;
use ringdove_core::key::KeyRef;
use ringdove_core::timeout::{Timeout, parse_seconds};
use ringdove_store::EntryKind;

/// How a command blocks. Its function calls [`Keyspace::wait`](ringdove_store::Keyspace::wait) when it has to wait, and
/// the primary runs the function again after a write to an awaited key.
#[derive(Clone, Copy, Debug)]
pub(super) struct Blocking {
    pub timeout: Timeout,
    pub keys: AwaitedKeys,
    pub until: Until,
}

/// Which of its keys a blocking command waits for.
#[derive(Clone, Copy, Debug)]
pub(super) enum AwaitedKeys {
    /// A write to any of the keys may wake the command.
    All,
    /// Only the first key, because the other key is a destination.
    First,
}

/// The condition that ends the wait of a blocking command.
#[derive(Clone, Copy, Debug)]
pub(super) enum Until {
    /// A key holds a collection of this kind, from which the command pops elements.
    Elements(EntryKind),
    /// The lock at the key is released, or its lease ends.
    Released,
}

/// The keys among its arguments from which a blocking pop may take elements. The pop treats its other keys as absent,
/// whatever their type.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sources {
    /// All keys, because the command has just arrived.
    All,
    /// All keys, and the command must not block, because it is part of a transaction.
    NonBlocking,
    /// Only the key with this [hash](KeyRef::hash), because a write to that key has woken the command.
    Only(u64),
    /// No keys, because other blocked pops are ahead of this one, or because it has timed out.
    None,
}

impl Sources {
    pub(super) fn has(self, key: &KeyRef<'_>) -> bool {
        match self {
            Sources::All | Sources::NonBlocking => true,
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
    spec.blocking.map(|blocking| blocking.timeout)
}

/// The kind of collection that a blocking command pops from; `None` if it waits for a lock.
pub fn pops_from(spec: &CommandSpec) -> Option<EntryKind> {
    match spec.blocking?.until {
        Until::Elements(kind) => Some(kind),
        Until::Released => None,
    }
}

/// The keys that a blocking command waits for.
pub fn awaited_keys<'a>(spec: &CommandSpec, args: &'a [&'a [u8]]) -> impl Iterator<Item = &'a [u8]> {
    let count = match spec.blocking.map(|blocking| blocking.keys) {
        Some(AwaitedKeys::All) => usize::MAX,
        Some(AwaitedKeys::First) => 1,
        None => 0,
    };
    spec.keys.of(args).take(count)
}

/// Parses a timeout in seconds, which may have a fraction, and returns it in milliseconds. A timeout of 0 means
/// forever, and is returned as `u64::MAX`.
pub(super) fn timeout_ms(text: &[u8]) -> Result<u64, CommandError> {
    parse_seconds(text).map_err(CommandError::err)
}
