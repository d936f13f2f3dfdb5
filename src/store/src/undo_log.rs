//! The undo log of the keyspace. The changes that commands make during a transaction are either committed or rolled
//! back completely. Only tests use the undo log so far; `MULTI` and `EXEC` never roll back.
//!
//! During a transaction, the inverse of every change is recorded. Replaced or deleted entries leave the index but stay
//! in the arena until the transaction ends, so nothing is copied and their memory still counts as used. Effects go to a
//! separate log, so that none is replicated before the transaction is complete.

use crate::arena::EntryId;
use crate::entry;
use crate::index::{IndexPosition, IndexShape};
use crate::keyspace::Keyspace;
use crate::record::RecordLog;
use crate::shard::TakenOut;
use ringdove_core::hlc::Hlc;
use ringdove_core::ids::{MapId, Version};
use ringdove_core::key::KeyRef;
use ringdove_core::notifications::Event;
use ringdove_core::token::FencingToken;

/// The information that is needed to roll back a transaction; see [`Keyspace::begin_transaction`].
#[derive(Debug)]
pub struct UndoLog {
    /// How to undo each change, oldest first.
    inverses: Vec<Inverse>,
    /// The keys that the inverses refer to, concatenated.
    keys: Vec<u8>,
    /// The size in bytes of the entries that were taken out of the index but are still in the arena.
    out_bytes: u64,
    /// The transaction's effects while it is paused. While the transaction runs, this field is swapped with the
    /// keyspace's log. Copied collections are logged in full, because the set of receiving replicas may change before
    /// the transaction is committed.
    log: RecordLog,
    /// The transaction's keyspace notifications, while it is paused.
    events: Vec<Event>,
    /// The number of notifications that were queued before the transaction started or resumed.
    events_before: usize,
    hlc: Hlc,
    token: FencingToken,
    lookups_and_hits: (u64, u64),
}

#[derive(Debug)]
enum Inverse {
    /// The key had no entry.
    Remove(KeyEnd, IndexShape),
    /// The entry was taken out of the index and has to be put back. The `u64` is the hash of its key.
    PutBack(EntryId, u64, IndexShape),
    /// The entry's expiry, version or last use changed.
    Reset(KeyEnd, Head, IndexShape),
    /// All entries were taken out of the index.
    PutAllBack(Box<TakenOut>),
}

/// Identifies a key in [`UndoLog::keys`] by its length. Inverses are undone in reverse order, so the key is always at the
/// end of that buffer when it is needed.
#[derive(Debug)]
struct KeyEnd {
    map: MapId,
    hash: u64,
    bytes: usize,
}

#[derive(Debug)]
struct Head {
    expire_at_ms: u64,
    version: Version,
    accessed_s: u32,
    frequency: u8,
}

impl UndoLog {
    fn note_key(&mut self, key: &KeyRef<'_>) -> KeyEnd {
        self.keys.extend_from_slice(key.key);
        KeyEnd { map: key.map, hash: key.hash, bytes: key.key.len() }
    }
}

impl Keyspace<'_> {
    /// Starts a transaction, whose changes can be undone. The caller must end it with [`commit`](Keyspace::commit) or
    /// [`roll_back`](Keyspace::roll_back), or the memory of deleted entries leaks.
    ///
    /// Transactions can't be nested. Eviction and expiry sweeps must not run during a transaction, because they would
    /// free no memory.
    pub fn begin_transaction(&mut self) {
        self.resume_transaction(Box::new(UndoLog {
            inverses: Vec::new(),
            keys: Vec::new(),
            out_bytes: 0,
            log: RecordLog::new(),
            events: Vec::new(),
            events_before: 0,
            hlc: *self.hlc,
            token: self.context.token,
            lookups_and_hits: self.lookups_and_hits(),
        }));
    }

    /// Pauses the transaction, to resume it in another keyspace of the same partition. Until then the partition's
    /// entries must not change. `None` if there is no transaction.
    pub fn pause_transaction(&mut self) -> Option<Box<UndoLog>> {
        let mut undo_log = self.undo_log.take()?;
        std::mem::swap(self.log, &mut undo_log.log);
        if let Some(notifications) = &mut self.notifications {
            undo_log.events = notifications.take_from(undo_log.events_before);
        }
        Some(undo_log)
    }

    /// Resumes a paused transaction.
    pub fn resume_transaction(&mut self, mut undo_log: Box<UndoLog>) {
        debug_assert!(self.undo_log.is_none(), "transactions cannot be nested");
        std::mem::swap(self.log, &mut undo_log.log);
        let events = std::mem::take(&mut undo_log.events);
        if let Some(notifications) = &mut self.notifications {
            undo_log.events_before = notifications.len();
            notifications.put(events, 0);
        }
        (undo_log.token, undo_log.lookups_and_hits) = (self.context.token, self.lookups_and_hits());
        // Locks taken from here on get later tokens than those that the transaction has already taken.
        self.advance_token(self.log.count());
        self.undo_log = Some(undo_log);
    }

    /// Ends the transaction, keeps its changes, and appends its effects to the log.
    pub fn commit(&mut self) {
        let Some(undo_log) = self.pause_transaction() else { return };
        self.log.append(&undo_log.log);
        if let Some(notifications) = &mut self.notifications {
            notifications.put(undo_log.events, self.log.count());
        }
        for inverse in undo_log.inverses {
            match inverse {
                Inverse::Remove(..) | Inverse::Reset(..) => {}
                Inverse::PutBack(id, ..) => {
                    self.shard.free(self.arena, id);
                }
                Inverse::PutAllBack(taken) => self.shard.discard(self.arena, *taken),
            }
        }
    }

    /// Ends the transaction and undoes all its changes. Returns the effects that it would have had.
    pub fn roll_back(&mut self) -> RecordLog {
        let Some(undo_log) = self.pause_transaction() else { return RecordLog::new() };
        let UndoLog { inverses, mut keys, log, hlc, token, lookups_and_hits, .. } = *undo_log;
        for inverse in inverses.into_iter().rev() {
            self.apply_inverse(inverse, &mut keys);
        }
        *self.hlc = hlc;
        self.context.token = token;
        self.set_lookups_and_hits(lookups_and_hits);
        log
    }

    fn apply_inverse(&mut self, inverse: Inverse, keys: &mut Vec<u8>) {
        let (hash, shape) = match inverse {
            Inverse::Remove(end, shape) => {
                if let Some((position, _)) = self.find_last(&end, keys) {
                    self.shard.remove(self.arena, position, end.hash);
                }
                (end.hash, shape)
            }
            Inverse::PutBack(id, hash, shape) => {
                self.shard.put_back(self.arena, id, hash);
                (hash, shape)
            }
            Inverse::Reset(end, head, shape) => {
                let Head { expire_at_ms, version, accessed_s, frequency } = head;
                if let Some((position, id)) = self.find_last(&end, keys) {
                    if entry::version(self.arena.bytes(id)) != version {
                        self.shard.set_expiry(self.arena, position, end.hash, expire_at_ms, version);
                    }
                    self.arena.set_used(self.shard.id(position), accessed_s, frequency);
                }
                (end.hash, shape)
            }
            Inverse::PutAllBack(taken) => return self.shard.put_all_back(self.arena, *taken),
        };
        self.shard.restore_shape(self.arena, hash, shape);
    }

    /// Removes the last key from `keys`, and returns the position and id of that key's entry.
    fn find_last(&self, end: &KeyEnd, keys: &mut Vec<u8>) -> Option<(IndexPosition, EntryId)> {
        let at = keys.len() - end.bytes;
        let found = self.shard.find(self.arena, &KeyRef { map: end.map, key: &keys[at..], hash: end.hash });
        debug_assert!(found.is_some(), "a changed entry exists until its change is undone");
        keys.truncate(at);
        found
    }

    /// Prepares a put during a transaction by taking any existing entry out of the index. Always returns `None`, so the
    /// put inserts a new entry.
    #[cold]
    pub(crate) fn put_with_undo(
        &mut self,
        found: Option<(IndexPosition, EntryId)>,
        key: &KeyRef<'_>,
    ) -> Option<(IndexPosition, EntryId)> {
        if let Some((position, _)) = found {
            self.take_out_with_undo(position, key.hash);
        }
        let shape = self.shard.shape(key.hash);
        let undo_log = self.undo_log.as_mut()?;
        let end = undo_log.note_key(key);
        undo_log.inverses.push(Inverse::Remove(end, shape));
        None
    }

    /// Takes an entry out of the index, and records how to put it back.
    #[cold]
    pub(crate) fn take_out_with_undo(&mut self, position: IndexPosition, hash: u64) {
        if self.shard.len() == 1 {
            // Removing the last entry also resets the index.
            return self.take_all_out();
        }
        let shape = self.shard.shape(hash);
        let id = self.shard.take_out(self.arena, position, hash);
        if let Some(undo_log) = &mut self.undo_log {
            undo_log.out_bytes += self.arena.size(id);
            undo_log.inverses.push(Inverse::PutBack(id, hash, shape));
        }
    }

    /// Records expiry, version and last use of an entry, which are about to change.
    #[cold]
    pub(crate) fn change_with_undo(&mut self, id: EntryId, key: &KeyRef<'_>) {
        let bytes = self.arena.bytes(id);
        let head = Head {
            expire_at_ms: entry::expire_at_ms(bytes),
            version: entry::version(bytes),
            accessed_s: entry::accessed_s(bytes),
            frequency: entry::frequency(bytes),
        };
        let shape = self.shard.shape(key.hash);
        if let Some(undo_log) = &mut self.undo_log {
            let end = undo_log.note_key(key);
            undo_log.inverses.push(Inverse::Reset(end, head, shape));
        }
    }

    /// Takes all entries of a map out of the index, and records how to put them back.
    #[cold]
    pub(crate) fn clear_with_undo(&mut self, map: MapId) {
        if self.shard.len_of(map) == self.shard.len() {
            return self.take_all_out();
        }
        let (positions, _) = self.shard.index().positions_from(0, usize::MAX);
        for (_, id) in positions {
            if entry::map(self.arena.bytes(id)) == map {
                let key = KeyRef::new(map, self.arena.view(id).key);
                let (hash, found) = (key.hash, self.shard.find(self.arena, &key));
                if let Some((position, _)) = found {
                    self.take_out_with_undo(position, hash);
                }
            }
        }
    }

    fn take_all_out(&mut self) {
        if let Some(undo_log) = &mut self.undo_log {
            let taken = self.shard.take_all(undo_log.out_bytes);
            undo_log.out_bytes += taken.bytes;
            undo_log.inverses.push(Inverse::PutAllBack(Box::new(taken)));
        }
    }
}
