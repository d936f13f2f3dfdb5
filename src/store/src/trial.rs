//! Trials, in which a distributed transaction learns the effects of its commands without changing anything.
//!
//! A trial is a [transaction of the keyspace](crate::undo_log) that is always rolled back. Its records are stored, and
//! are [applied](Keyspace::apply_stored) later if the distributed transaction commits. The keys stay locked meanwhile,
//! so the records still fit.

use crate::idle::{Touch, Touched};
use crate::record::{self, Effect, RecordError, RecordLog};
use crate::{Keyspace, Usage, Value};
use ringdove_core::ids::{MapId, Version};
use ringdove_core::key::KeyRef;
use ringdove_core::mutants::Mutant;
use ringdove_core::notifications::Notice;

impl Keyspace<'_> {
    /// Starts a trial. The caller must end it with [`Keyspace::end_trial`].
    pub fn begin_trial(&mut self) {
        self.begin_transaction();
        // The records may be applied in another partition, which lacks the source of a copied collection.
        self.log.set_sharing(false);
    }

    /// Adds values that other partitions have lent to the trial. `records` creates those values. The trial's first
    /// [`logged`](Keyspace::logged) records then describe the borrowed values.
    ///
    /// # Errors
    /// Fails if `records` is malformed, or has an effect that does not create a value.
    pub fn borrow(&mut self, mut records: &[u8]) -> Result<(), RecordError> {
        debug_assert!(self.undo_log.is_some(), "borrowed values must be rolled back");
        while let Some(&operation) = records.first() {
            match record::decode(&mut records)? {
                Effect::Put { map, key, value, kind, expire_at_ms, .. } if !kind.is_collection() => {
                    self.put(KeyRef::new(map, key), Value::new(kind, value), expire_at_ms);
                }
                Effect::Put { map, key, value: changes, kind, expire_at_ms, .. }
                | Effect::Change { map, key, changes, kind, expire_at_ms, .. } => {
                    let key = KeyRef::new(map, key);
                    let found = self.shard.find(self.arena, &key);
                    if found.is_some_and(|(_, id)| self.arena.view(id).value.kind() != kind) {
                        return Err(RecordError::UnknownKind(kind.number()));
                    }
                    self.change_at(found, key, kind, changes, expire_at_ms, Usage::new(self.now_ms()));
                }
                _ => return Err(RecordError::UnknownOperation(operation)),
            }
        }
        Ok(())
    }

    /// Ends the trial and undoes all its changes. The keys that the trial has used still begin their idle times anew.
    /// Returns the trial's records and keyspace notifications.
    pub fn end_trial(&mut self) -> (RecordLog, Vec<Notice>) {
        let (events, touched) = (self.take_transaction_events(), self.touched.take());
        touched.iter().for_each(|touched| touched.log_chosen_deadlines(self));
        let log: RecordLog = self.roll_back_with(self.mutation);
        touched.iter().for_each(|touched| touched.keep_uses(self));
        (log, events)
    }

    /// Applies and logs an effect that was computed earlier, possibly on another node. The effect gets a new version,
    /// because the versions of a partition must grow in the order of its log.
    ///
    /// As on a follower, the effect applies even if the key has expired meanwhile.
    pub fn apply_stored(&mut self, mut effect: Effect<'_>) {
        debug_assert!(self.undo_log.is_none(), "stored effects cannot be undone");
        let (ran_ms, new): (u64, Version) = (effect.version().wall_ms(), self.hlc.tick(self.now_ms()));
        let keeps_version: bool =
            self.mutation.is(Mutant::KeepTrialVersions) && effect.version() != Version(0);
        match effect {
            Effect::Share { .. } | Effect::Remember(_) => return,
            Effect::Put { map: MapId::DEADLINES, key, value, kind, .. } => {
                return Touched::adopt_deadlines(self, key, &Value::new(kind, value));
            }
            _ if keeps_version => {}
            _ => effect = effect.with_version(new),
        }
        let key: Option<KeyRef<'_>> = effect.key_ref();
        let usage: Option<Usage> = key.and_then(|key| self.shard.get(self.arena, key)).map(|view| view.usage);
        self.log.push_hashed(&effect, key.map(|key| key.hash));
        self.shard.apply(self.arena, &effect, self.context.now);
        let Some(key) = key else { return };
        match self.shard.find(self.arena, &key) {
            Some((_, id)) => {
                let usage: Usage = self.usage_after_write(usage, &key);
                self.arena.set_used(id, usage);
                self.touch(key.map, key.key, Touch::WrittenAt(ran_ms));
            }
            None => self.touch(key.map, key.key, Touch::Removed),
        }
    }
}
