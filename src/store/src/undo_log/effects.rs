//! The records of a transaction, which are appended to the partition's log at the commit.

use super::elements::free_clone;
use crate::arena::Arena;
use crate::entry::EntryView;
use crate::keyspace::Keyspace;
use crate::record::{self, Effect, RecordLog};
use crate::usage::Usage;
use crate::value::{Value, ValueBuf};
use ringdove_core::key::KeyRef;

/// The record of a shorter value is kept even if the next record replaces the value.
const SUPERSEDED_BYTES_MIN: usize = 256;

/// Whether a record in this log may refer to the source of a copied value.
pub(super) fn accepts_references(log: &RecordLog) -> bool {
    log.may_share() || log.counts_only()
}

/// A clone of the value that each [`Effect::Share`] of the transaction stands for. A learner, which cannot apply
/// such a record, may be added while the transaction is paused. The commit then logs the value instead.
#[derive(Debug, Default)]
pub(super) struct Copies(Vec<ValueBuf>);

impl Copies {
    /// Appends the transaction's `effects` to the partition's `log`.
    pub fn append(&self, effects: &RecordLog, log: &mut RecordLog) {
        if self.0.is_empty() || accepts_references(log) {
            return log.append(effects);
        }
        let (mut records, mut copies) = (effects.records(), self.0.iter());
        while let Ok(effect) = record::decode(&mut records) {
            if let Effect::Share { map, key, expire_at_ms, version, .. } = effect
                && let Some(value) = copies.next().map(Value::from)
            {
                let view = EntryView { map, key, value, expire_at_ms, version, usage: Usage::default() };
                view.each_effect(|effect| log.push(effect));
            } else {
                log.push(&effect);
            }
        }
        debug_assert!(records.is_empty(), "the keyspace logs only valid records");
    }

    pub fn free(&mut self, arena: &mut Arena) {
        self.0.drain(..).filter_map(ValueBuf::into_elements).for_each(|elements| free_clone(elements, arena));
    }
}

impl Keyspace<'_> {
    /// Notes that the next record refers to the source of `value`. Does nothing outside a transaction.
    pub(crate) fn note_copy(&mut self, value: &Value<'_>) {
        if let Some(undo_log) = &mut self.undo_log {
            undo_log.saved_bytes += value.elements.map_or(0, |elements| elements.clone_bytes());
            undo_log.copies.0.push(value.to_buf());
        }
    }

    /// Prepares the transaction's log for a new value of `key`. If the last record holds an earlier value of that key,
    /// the record becomes a short deletion, so a loop of `SETBIT` or `APPEND` logs a whole string only once. Neither the
    /// number of records nor their total size ever falls.
    #[cold]
    pub(crate) fn supersede_last_record(&mut self, key: &KeyRef<'_>, new: &Value<'_>) {
        if new.bytes.len() >= SUPERSEDED_BYTES_MIN
            && let Some(last) = self.log.count().checked_sub(1)
            && self.log.hashes_since(last).eq([Some(key.hash)])
            && let Ok(Effect::Put { map, key: logged, value, version, .. }) =
                record::decode(&mut self.log.records_since(last))
            && (map, logged) == (key.map, key.key)
            && (SUPERSEDED_BYTES_MIN..=new.bytes.len()).contains(&value.len())
        {
            self.log.pop();
            self.log.push_hashed(&Effect::Delete { map, key: key.key, version }, Some(key.hash));
        }
    }
}
