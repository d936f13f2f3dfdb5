//! Trials: an undo log for the keyspace. The changes that commands make during a trial are either kept or rolled back
//! completely. Scripts will need this; until then only tests use it.
//!
//! During a trial, the inverse of every change is recorded. Replaced or deleted entries leave the index but stay in the
//! arena until the trial ends, so nothing is copied and their memory still counts as used. Effects go to a separate
//! log, so that none is replicated before the trial is complete.

use crate::arena::EntryId;
use crate::entry;
use crate::index::{IndexShape, Place};
use crate::keyspace::Keyspace;
use crate::record::RecordLog;
use crate::shard::TakenOut;
use ringdove_core::hlc::Hlc;
use ringdove_core::ids::{MapId, Version};
use ringdove_core::key::KeyRef;
use ringdove_core::notifications::Event;
use ringdove_core::token::FencingToken;

/// A trial in progress, with the means to undo it: see [`Keyspace::begin_trial`].
#[derive(Debug)]
pub struct Trial {
    /// How to undo each change, oldest first.
    inverses: Vec<Inverse>,
    /// The keys that the inverses refer to, concatenated.
    keys: Vec<u8>,
    /// Bytes of the entries that were taken out.
    out_bytes: u64,
    /// The trial's effects while it is paused. While it runs, this field is swapped with the keyspace's log. Copied
    /// collections are logged in full, because the set of receiving replicas may change before the trial is kept.
    log: RecordLog,
    /// The trial's keyspace notifications, while it is paused.
    events: Vec<Event>,
    /// The number of notifications that were queued before the trial started or resumed.
    events_before: usize,
    hlc: Hlc,
    token: FencingToken,
    lookups_and_hits: (u64, u64),
}

#[derive(Debug)]
enum Inverse {
    /// The key had no entry.
    Remove(KeyEnd, IndexShape),
    /// The entry was taken out and has to be put back. The `u64` is the hash of its key.
    PutBack(EntryId, u64, IndexShape),
    /// The entry's expiry, version or last use changed.
    Reset(KeyEnd, Head, IndexShape),
    /// All entries were taken out.
    PutAllBack(Box<TakenOut>),
}

/// Identifies a key in [`Trial::keys`] by its length. Inverses are undone in reverse order, so the key is always at the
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

impl Trial {
    fn note_key(&mut self, key: &KeyRef<'_>) -> KeyEnd {
        self.keys.extend_from_slice(key.key);
        KeyEnd { map: key.map, hash: key.hash, bytes: key.key.len() }
    }
}

impl Keyspace<'_> {
    /// Starts a trial: from now on all changes can be undone, until the trial is [kept](Keyspace::keep_trial) or
    /// [undone](Keyspace::undo_trial). One of the two must follow, or the memory of deleted entries leaks.
    ///
    /// Only one trial is possible at a time. No entry may be evicted or swept during it: that would free nothing.
    pub fn begin_trial(&mut self) {
        self.resume_trial(Box::new(Trial {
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

    /// Pauses the trial, to resume it in another keyspace of the same partition. Until then the partition's entries
    /// must not change. `None` if there is no trial.
    pub fn pause_trial(&mut self) -> Option<Box<Trial>> {
        let mut trial = self.trial.take()?;
        std::mem::swap(self.log, &mut trial.log);
        if let Some(notifications) = &mut self.notifications {
            trial.events = notifications.take_from(trial.events_before);
        }
        Some(trial)
    }

    /// Resumes a paused trial.
    pub fn resume_trial(&mut self, mut trial: Box<Trial>) {
        debug_assert!(self.trial.is_none(), "one trial at a time");
        std::mem::swap(self.log, &mut trial.log);
        let events = std::mem::take(&mut trial.events);
        if let Some(notifications) = &mut self.notifications {
            trial.events_before = notifications.len();
            notifications.put(events, 0);
        }
        (trial.token, trial.lookups_and_hits) = (self.context.token, self.lookups_and_hits());
        // Locks taken from here on get later tokens than those that the trial has already taken.
        self.advance_token(self.log.count());
        self.trial = Some(trial);
    }

    /// Ends the trial and keeps its changes: its effects are in the log as if there had been no trial.
    pub fn keep_trial(&mut self) {
        let Some(trial) = self.pause_trial() else { return };
        self.log.append(&trial.log);
        if let Some(notifications) = &mut self.notifications {
            notifications.put(trial.events, self.log.count());
        }
        for inverse in trial.inverses {
            match inverse {
                Inverse::Remove(..) | Inverse::Reset(..) => {}
                Inverse::PutBack(id, ..) => {
                    self.shard.free(self.arena, id);
                }
                Inverse::PutAllBack(taken) => self.shard.discard(self.arena, *taken),
            }
        }
    }

    /// Ends the trial and undoes all its changes. Returns the effects that it would have had.
    pub fn undo_trial(&mut self) -> RecordLog {
        let Some(trial) = self.pause_trial() else { return RecordLog::new() };
        let Trial { inverses, mut keys, log, hlc, token, lookups_and_hits, .. } = *trial;
        for inverse in inverses.into_iter().rev() {
            self.take_back(inverse, &mut keys);
        }
        *self.hlc = hlc;
        self.context.token = token;
        self.count_as(lookups_and_hits);
        log
    }

    fn take_back(&mut self, inverse: Inverse, keys: &mut Vec<u8>) {
        let (hash, shape) = match inverse {
            Inverse::Remove(end, shape) => {
                if let Some((place, _)) = self.find_last(&end, keys) {
                    self.shard.remove(self.arena, place, end.hash);
                }
                (end.hash, shape)
            }
            Inverse::PutBack(id, hash, shape) => {
                self.shard.put_back(self.arena, id, hash);
                (hash, shape)
            }
            Inverse::Reset(end, head, shape) => {
                let Head { expire_at_ms, version, accessed_s, frequency } = head;
                if let Some((place, id)) = self.find_last(&end, keys) {
                    if entry::version(self.arena.bytes(id)) != version {
                        self.shard.set_expiry(self.arena, place, end.hash, expire_at_ms, version);
                    }
                    self.arena.set_used(self.shard.id(place), accessed_s, frequency);
                }
                (end.hash, shape)
            }
            Inverse::PutAllBack(taken) => return self.shard.put_all_back(self.arena, *taken),
        };
        self.shard.restore_shape(self.arena, hash, shape);
    }

    /// Removes the last key from the list. Returns the place and id of its entry.
    fn find_last(&self, end: &KeyEnd, keys: &mut Vec<u8>) -> Option<(Place, EntryId)> {
        let at = keys.len() - end.bytes;
        let found = self.shard.find(self.arena, &KeyRef { map: end.map, key: &keys[at..], hash: end.hash });
        debug_assert!(found.is_some(), "what a trial changed is there until that is taken back");
        keys.truncate(at);
        found
    }

    /// Prepares a put during a trial by taking any existing entry out. Always returns `None`, so the put inserts a new
    /// entry.
    #[cold]
    pub(crate) fn put_on_trial(
        &mut self,
        found: Option<(Place, EntryId)>,
        key: &KeyRef<'_>,
    ) -> Option<(Place, EntryId)> {
        if let Some((place, _)) = found {
            self.take_out_on_trial(place, key.hash);
        }
        let shape = self.shard.shape(key.hash);
        let trial = self.trial.as_mut()?;
        let end = trial.note_key(key);
        trial.inverses.push(Inverse::Remove(end, shape));
        None
    }

    /// Takes an entry out, and records how to put it back.
    #[cold]
    pub(crate) fn take_out_on_trial(&mut self, place: Place, hash: u64) {
        if self.shard.len() == 1 {
            // Removing the last entry also resets the index.
            return self.take_all_out();
        }
        let shape = self.shard.shape(hash);
        let id = self.shard.take_out(self.arena, place, hash);
        if let Some(trial) = &mut self.trial {
            trial.out_bytes += self.arena.size(id);
            trial.inverses.push(Inverse::PutBack(id, hash, shape));
        }
    }

    /// Records expiry, version and last use of an entry, which are about to change.
    #[cold]
    pub(crate) fn change_on_trial(&mut self, id: EntryId, key: &KeyRef<'_>) {
        let bytes = self.arena.bytes(id);
        let head = Head {
            expire_at_ms: entry::expire_at_ms(bytes),
            version: entry::version(bytes),
            accessed_s: entry::accessed_s(bytes),
            frequency: entry::frequency(bytes),
        };
        let shape = self.shard.shape(key.hash);
        if let Some(trial) = &mut self.trial {
            let end = trial.note_key(key);
            trial.inverses.push(Inverse::Reset(end, head, shape));
        }
    }

    /// Takes all entries of a map out.
    #[cold]
    pub(crate) fn clear_on_trial(&mut self, map: MapId) {
        if self.shard.len_of(map) == self.shard.len() {
            return self.take_all_out();
        }
        let (places, _) = self.shard.index().places_from(0, usize::MAX);
        for (_, id) in places {
            if entry::map(self.arena.bytes(id)) == map {
                let key = KeyRef::new(map, self.arena.view(id).key);
                let (hash, found) = (key.hash, self.shard.find(self.arena, &key));
                if let Some((place, _)) = found {
                    self.take_out_on_trial(place, hash);
                }
            }
        }
    }

    fn take_all_out(&mut self) {
        if let Some(trial) = &mut self.trial {
            let taken = self.shard.take_all(trial.out_bytes);
            trial.out_bytes += taken.bytes;
            trial.inverses.push(Inverse::PutAllBack(Box::new(taken)));
        }
    }
}
