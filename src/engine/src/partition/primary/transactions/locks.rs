//! The locks of the transactions that a partition has prepared. Only the primary has them, and a new primary rebuilds
//! them from the prepared entries.
//!
//! A lock is exclusive, and covers the keys of one name in all maps of the partition. A command such as MOVE therefore
//! cannot reach a locked key in another database.

use super::step::TransactionId;
use crate::partition::primary::Context;
use crate::partition::{Partition, Role};
use crate::waiting::CallId;
use ringdove_commands::command::distributed::LockSet;
use ringdove_commands::command::{self, Flags};
use ringdove_commands::op::Op;
use ringdove_core::hashed_map::HashedMap;
use ringdove_core::ids::MapId;
use ringdove_core::key::KeyRef;
use std::collections::BTreeMap;

/// The locks of one transaction.
#[derive(Debug)]
pub(super) struct Held {
    /// The hash of each key's name, and the [`KeyRef::hash`] of the key in its map.
    keys: Vec<(u64, u64)>,
    is_whole: bool,
    /// When this primary took or rebuilt the locks.
    pub since_us: u64,
    /// When to ask the coordinator for the outcome.
    pub ask_at_us: u64,
    /// The question that awaits its answer.
    pub asking: Option<CallId>,
    /// Whether the locks are part of [`Locks::stuck`].
    pub is_stuck: bool,
}

fn name_hash(key: &[u8]) -> u64 {
    KeyRef::new(MapId(0), key).hash
}

impl Held {
    pub fn new(set: &LockSet<'_>, now_us: u64) -> Held {
        let keys = set.keys.iter().map(|&(map, key)| (name_hash(key), KeyRef::new(map, key).hash)).collect();
        let ask_at_us: u64 = now_us + super::AGAIN_US;
        Held { keys, is_whole: set.is_whole, since_us: now_us, ask_at_us, asking: None, is_stuck: false }
    }

    /// The [`KeyRef::hash`] of each locked key, or only `None` if all keys are locked.
    pub fn hashes(&self) -> impl Iterator<Item = Option<u64>> {
        let named = self.keys.iter().filter(|_| !self.is_whole).map(|&(_, hash)| Some(hash));
        named.chain(self.is_whole.then_some(None))
    }
}

/// The keys that some transactions have locked.
#[derive(Debug, Default)]
pub(in crate::partition::primary) struct LockedKeys {
    /// The number of locks on each name. After a recovery from a former primary, a transaction that never voted may hold
    /// a lock together with another transaction.
    counts: HashedMap<usize>,
    /// The number of locks on the whole partition.
    whole: usize,
}

impl LockedKeys {
    pub(super) fn add(&mut self, held: &Held) {
        held.keys.iter().for_each(|&(name, _)| *self.counts.entry(name).or_default() += 1);
        self.whole += usize::from(held.is_whole);
    }

    fn remove(&mut self, held: &Held) {
        for (name, _) in &held.keys {
            match self.counts.get_mut(name) {
                Some(count @ 2..) => *count -= 1,
                _ => drop(self.counts.remove(name)),
            }
        }
        self.whole -= usize::from(held.is_whole);
    }

    fn is_empty(&self) -> bool {
        self.whole == 0 && self.counts.is_empty()
    }

    /// Whether a key is locked.
    pub fn covers(&self, key: &[u8]) -> bool {
        self.whole > 0 || self.counts.contains_key(&name_hash(key))
    }

    /// Whether another transaction has to wait for these locks.
    pub(super) fn conflict_with(&self, set: &LockSet<'_>) -> bool {
        (set.is_whole && !self.is_empty()) || set.keys.iter().any(|(_, key)| self.covers(key))
    }

    /// Whether an ordinary operation has to wait for these locks. An operation that may use keys without naming them,
    /// such as SCAN or a script, waits for all locks.
    #[cold]
    pub fn hold_up(&self, op: &Op<'_>) -> bool {
        if self.is_empty() {
            return false;
        }
        let mut keys = op.spec.keys.of(op.args).peekable();
        match op.spec.flags.has(Flags::TRANSACTION) {
            true => {
                command::has_unnamed_keys(op.args)
                    || command::transaction_keys(op.args).any(|key| self.covers(key))
            }
            false => {
                op.spec.flags.has(Flags::ANY_KEY) || keys.peek().is_none() || keys.any(|key| self.covers(key))
            }
        }
    }
}

/// The locks of a partition. A primary without locks has no `Locks`.
#[derive(Debug, Default)]
pub(in crate::partition::primary) struct Locks {
    pub(super) held: BTreeMap<TransactionId, Held>,
    pub all: LockedKeys,
    /// The locks that are older than the timeout of operations, usually because another partition is offline. An operation
    /// that needs one of them is refused at once, because it would hold up the other operations of the partition.
    pub stuck: LockedKeys,
}

impl Locks {
    pub(super) fn insert(&mut self, id: TransactionId, held: Held) {
        self.remove(id);
        self.all.add(&held);
        self.held.insert(id, held);
    }

    pub(super) fn remove(&mut self, id: TransactionId) -> Option<Held> {
        let held: Held = self.held.remove(&id)?;
        self.all.remove(&held);
        if held.is_stuck {
            self.stuck.remove(&held);
        }
        Some(held)
    }

    /// Whether a sweep of expired entries might change a locked key now.
    #[cold]
    pub fn may_expire(&self, cx: &Context<'_>) -> bool {
        let (view, mut is_due) = (&cx.lane.view, self.all.whole > 0);
        for hash in self.held.values().flat_map(Held::hashes).flatten() {
            cx.replica.shard.with_hash(&cx.lane.memory.arena, hash, |entry| {
                is_due |= entry.has_expired(view.now.wall_ms)
                    || entry.value.has_expiring_elements()
                    || view.table.map_defaults(entry.map).idle_ms > 0;
            });
        }
        is_due
    }
}

/// The locks of one partition, for status pages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LockFigures {
    /// The number of transactions that hold locks.
    pub transactions: u64,
    /// When the oldest lock was taken or rebuilt, on the boot-time clock.
    pub oldest_since_us: u64,
}

impl Partition {
    /// Describes the locks of prepared transactions; `None` if there are none, or if this node is not the primary.
    pub fn lock_figures(&self) -> Option<LockFigures> {
        let Role::Primary(primary) = &self.role else { return None };
        let held = &primary.locks.as_ref()?.held;
        let oldest_since_us: u64 = held.values().map(|held| held.since_us).min()?;
        Some(LockFigures { transactions: held.len() as u64, oldest_since_us })
    }
}
