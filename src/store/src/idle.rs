//! Ends the keys of a map that have not been used for the map's idle time.
//!
//! **Invariant:** only a key's *deadline* decides that the key has been idle for too long. The deadline is at least the idle time
//! after the last use, and at most a quarter of the idle time later. An operation that moves a deadline logs it with its other
//! records, and no reply to a use leaves before that record is committed.
//!
//! Deadlines are ordinary entries (`deadlines.rs`), so they are replicated, copied and journaled like keys. Moving a deadline
//! leaves the key's own entry, and therefore its version and its expiry, unchanged.
//!
//! Commands only note the keys that they *touch*. [`Keyspace::settle`] updates the deadlines of those keys when the operation has
//! ended, so no transaction ever has to undo a deadline.
//!
//! A key has no deadline below [`Level::IDLE_DEADLINES`], and from then on until it is used or a sweep finds it. The primary then
//! relies on the uses that it has seen itself. It cannot know which reads an earlier primary has answered, so it counts the idle
//! time from its own promotion at the earliest.

mod deadlines;
mod search;

pub(crate) use deadlines::due_s_of;
pub(crate) use search::Search;

use crate::index::IndexPosition;
use crate::keyspace::Keyspace;
use crate::record::Effect;
use crate::usage::{TICK_MS_MAX, Usage};
use crate::{EntryKind, EntryView, Value};
use deadlines::Deadlines;
use ringdove_core::ids::{Level, MapId};
use ringdove_core::key::KeyRef;
use ringdove_core::mutants::Mutant;
use ringdove_core::notifications::Classes;
use std::collections::BTreeMap;

/// A map's idle time in milliseconds, which is not 0.
///
/// A use sets the deadline to 19/16 of the idle time, unless more than 17/16 are left. A busy key thus has eight records per
/// idle time, and a sixteenth remains at each bound for the difference between the clocks of two primaries.
#[derive(Clone, Copy, Debug)]
struct IdleTime(u64);

impl IdleTime {
    /// The idle time and some sixteenths of it after `used_ms`. A use may lie at the end of its millisecond.
    fn after(self, used_ms: u64, sixteenths: u64) -> u64 {
        let further_ms = (u128::from(self.0) * u128::from(sixteenths) / 16) as u64;
        used_ms.saturating_add(self.0).saturating_add(further_ms.max(1))
    }

    fn earliest_deadline(self, used_ms: u64) -> u64 {
        self.after(used_ms, 1)
    }

    fn new_deadline(self, used_ms: u64) -> u64 {
        self.after(used_ms, 3)
    }

    fn latest_deadline(self, used_ms: u64) -> u64 {
        self.after(used_ms, 4)
    }

    /// Whether a use at `used_ms` can leave this deadline as it is.
    fn is_covered(self, used_ms: u64, deadline_ms: u64) -> bool {
        (self.earliest_deadline(used_ms)..=self.latest_deadline(used_ms)).contains(&deadline_ms)
    }

    /// Whether two times are in the same eighth of the idle time.
    fn is_same_step(self, one_ms: u64, other_ms: u64) -> bool {
        let step_ms: u64 = (self.0 / 8).max(1);
        one_ms / step_ms == other_ms / step_ms
    }
}

/// The last thing that an operation has done to a key of a map with an idle time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Touch {
    Read,
    /// Below level 7, a read that needs no record, but whose only other trace a rollback would erase.
    Seen,
    Written,
    /// A distributed transaction has committed a write that it had run at this wall time.
    WrittenAt(u64),
    Removed,
    /// The operation has chosen the key's deadline, in wall milliseconds.
    Until(u64),
}

/// The keys whose deadlines are not [settled](Keyspace::settle) yet.
#[derive(Clone, Debug, Default)]
pub(crate) struct Touched(BTreeMap<(MapId, Box<[u8]>), Touch>);

impl Keyspace<'_> {
    #[inline]
    fn idle_time(&self, map: MapId) -> Option<IdleTime> {
        Some(self.context.map_defaults(map).idle_ms).filter(|&idle_ms| idle_ms > 0).map(IdleTime)
    }

    fn keeps_deadlines(&self) -> bool {
        self.context.level >= Level::IDLE_DEADLINES && !self.mutation.is(Mutant::IgnoreDeadlines)
    }

    fn deadline_ms(&self, map: MapId, key: &[u8]) -> Option<u64> {
        self.keeps_deadlines().then(|| self.shard.idle_deadline_ms(self.arena, map, key))?
    }

    /// The deadline for a key that has none, and of which this primary has seen this `usage`.
    fn assumed_deadline_ms(&self, idle: IdleTime, usage: Usage) -> u64 {
        let used_ms: u64 = self.now_ms() - usage.idle_ms(self.now_ms()) + TICK_MS_MAX;
        let is_trusted: bool = self.mutation.is(Mutant::TrustOwnUses);
        idle.earliest_deadline(if is_trusted { used_ms } else { used_ms.max(self.shard.serving_since_ms()) })
    }

    /// Whether a key has been idle for longer than its map allows. A lock never has, because its holder relies on the lease.
    #[inline]
    pub(crate) fn is_idle(&self, map: MapId, key: &[u8], kind: EntryKind, usage: Usage) -> bool {
        map != MapId(0)
            && kind != EntryKind::LOCK
            && self.idle_time(map).is_some_and(|idle| self.has_ended(idle, (map, key), usage))
    }

    #[inline(never)]
    fn has_ended(&self, idle: IdleTime, (map, key): (MapId, &[u8]), usage: Usage) -> bool {
        let deadline_ms: u64 = match self.touched.as_ref().and_then(|all| all.0.get(&(map, key.into()))) {
            Some(Touch::Read | Touch::Seen | Touch::Written | Touch::WrittenAt(_)) => return false,
            Some(&Touch::Until(deadline_ms)) => deadline_ms,
            Some(Touch::Removed) | None => match self.deadline_ms(map, key) {
                Some(deadline_ms) => deadline_ms,
                // A standby has not seen the reads of its source.
                None if !self.may_expire => return false,
                None => self.assumed_deadline_ms(idle, usage),
            },
        };
        deadline_ms <= self.now_ms()
    }

    /// Notes what the operation has done to a key.
    #[inline(always)]
    pub(crate) fn touch(&mut self, map: MapId, key: &[u8], touch: Touch) {
        if map != MapId(0) && self.idle_time(map).is_some() {
            self.note_touch(map, key, touch);
        }
    }

    #[inline(never)]
    fn note_touch(&mut self, map: MapId, key: &[u8], touch: Touch) {
        if self.may_expire {
            self.touched.get_or_insert_default().0.insert((map, key.into()), touch);
        }
    }

    /// Notes that the entry at `position` is about to be deleted.
    pub(crate) fn touch_by_removal(&mut self, position: IndexPosition) {
        let EntryView { map, key, .. } = self.arena.view(self.shard.id(position));
        if self.idle_time(map).is_some() {
            let key: Vec<u8> = key.to_vec();
            self.note_touch(map, &key, Touch::Removed);
        }
    }

    /// Notes the read of a live key that had this `usage` before, unless the read needs no record.
    #[inline(never)]
    pub(crate) fn touch_by_read(&mut self, key: &KeyRef<'_>, usage: Usage) {
        let Some(idle) = self.idle_time(key.map) else { return };
        let now_ms: u64 = self.now_ms();
        let is_recorded: bool = if self.keeps_deadlines() {
            self.touched.is_none()
                && self.deadline_ms(key.map, key.key).is_some_and(|at_ms| idle.is_covered(now_ms, at_ms))
        } else {
            // Both times are rounded to the ticks in which uses are counted.
            let [used_ms, read_ms] = [usage, Usage::new(now_ms)].map(|it| now_ms - it.idle_ms(now_ms));
            used_ms == read_ms
                || (used_ms > self.shard.serving_since_ms() && idle.is_same_step(used_ms, read_ms))
        };
        // The bug measures from the previous use instead of the previous record.
        let is_skipped: bool = self.mutation.is(Mutant::SkipBusyKeys) && usage.idle_ms(now_ms) <= idle.0 / 4;
        if !is_recorded && !is_skipped {
            self.note_touch(key.map, key.key, Touch::Read);
        } else if self.undo_log.is_some() && self.may_expire && !self.keeps_deadlines() {
            self.touched.get_or_insert_default().0.entry((key.map, key.key.into())).or_insert(Touch::Seen);
        }
    }

    /// Lets a live key end at the wall time `deadline_ms` unless it is used before. The deadline is at most that of a key that is
    /// used now. Does nothing in a map without an idle time.
    pub fn set_idle_deadline(&mut self, key: KeyRef<'_>, deadline_ms: u64) {
        if let Some(idle) = self.idle_time(key.map) {
            let deadline_ms: u64 = deadline_ms.min(idle.new_deadline(self.now_ms()));
            self.note_touch(key.map, key.key, Touch::Until(deadline_ms));
        }
    }

    /// Gives a live key the deadline of a last use at the wall time `used_ms`.
    pub(crate) fn set_last_use(&mut self, key: KeyRef<'_>, used_ms: u64) {
        if let Some(idle) = self.idle_time(key.map) {
            self.set_idle_deadline(key, idle.new_deadline(used_ms));
        }
    }

    /// Adds the deadlines that the commands of a trial have chosen to its records, for [`Keyspace::adopt_deadlines`].
    pub(crate) fn log_chosen_deadlines(&mut self, touched: &Touched) {
        for ((map, key), &touch) in &touched.0 {
            if let (Touch::Until(deadline_ms), true) = (touch, self.keeps_deadlines()) {
                let (deadlines, version) =
                    (Deadlines::default().with(*map, Some(deadline_ms)), self.hlc.tick(self.now_ms()));
                self.log.push(&deadlines.entry(key, version).effect());
            }
        }
    }

    /// Takes over the deadlines in a record of a trial. Keys of the same name in other maps keep theirs.
    pub(crate) fn adopt_deadlines(&mut self, name: &[u8], value: &Value<'_>) {
        for (map, deadline_ms) in Deadlines::of_value(value).iter() {
            self.touch(map, name, Touch::Until(deadline_ms));
        }
    }

    /// Counts the keys that a rolled-back trial has `touched` as used, because its client may get the replies.
    pub(crate) fn keep_uses(&mut self, touched: &Touched) {
        let counts_uses: bool = std::mem::replace(&mut self.counts_uses, true);
        for ((map, key), _) in touched.0.iter().filter(|(_, touch)| **touch != Touch::Removed) {
            // If the trial has overwritten a key that had ended, this deletes the key, whose deadline is not that of the new value.
            self.get(KeyRef::new(*map, key));
        }
        self.counts_uses = counts_uses;
    }

    /// Updates and logs the deadlines of the keys that have been used or deleted. A primary must call this after each operation,
    /// and must treat the records as those of the operation.
    #[inline(always)]
    pub fn settle(&mut self) {
        if let Some(touched) = self.touched.take() {
            self.settle_all(&touched);
        }
    }

    #[inline(never)]
    fn settle_all(&mut self, touched: &Touched) {
        debug_assert!(self.undo_log.is_none(), "deadlines cannot be undone");
        let now_ms: u64 = self.now_ms();
        for ((map, key), touch) in &touched.0 {
            let key = KeyRef::new(*map, key);
            let entry = self.shard.get(self.arena, key).filter(|entry| entry.value.kind() != EntryKind::LOCK);
            let deadline_ms: Option<u64> = match (entry.zip(self.idle_time(key.map)), *touch) {
                (None, _) => None,
                (Some((EntryView { map, expire_at_ms, version, .. }, _)), Touch::Read)
                    if !self.keeps_deadlines() =>
                {
                    // An earlier build learns of reads only from these records.
                    let effect = Effect::Expire { map, key: key.key, expire_at_ms, version };
                    self.log.push_hashed(&effect, Some(key.hash));
                    None
                }
                _ if !self.keeps_deadlines() => None,
                (_, Touch::Until(deadline_ms)) => Some(deadline_ms),
                (Some((_, idle)), _) => {
                    let used_ms: u64 =
                        if let Touch::WrittenAt(at_ms) = *touch { at_ms.min(now_ms) } else { now_ms };
                    let kept =
                        self.deadline_ms(key.map, key.key).filter(|&at_ms| idle.is_covered(used_ms, at_ms));
                    Some(kept.unwrap_or(idle.new_deadline(used_ms)))
                }
            };
            self.store_deadline(&key, deadline_ms);
        }
    }

    /// Sets or removes the deadline of a key.
    fn store_deadline(&mut self, key: &KeyRef<'_>, deadline_ms: Option<u64>) {
        let old: Deadlines = self.shard.deadlines(self.arena, key.key);
        if old.of(key.map) != deadline_ms {
            let is_unrelated: bool = self.mutation.is(Mutant::ReadAheadOfDeadline);
            self.store_deadlines(
                key.key,
                &old.with(key.map, deadline_ms),
                key.hash ^ u64::from(is_unrelated),
            );
        }
    }

    /// Deletes the keys whose deadlines in the entry at `position` have passed.
    pub(crate) fn end_idle_keys(&mut self, position: IndexPosition) {
        let name: Vec<u8> = self.arena.view(self.shard.id(position)).key.to_vec();
        let (deadlines, now_ms) = (self.shard.deadlines(self.arena, &name), self.now_ms());
        if deadlines.is_empty() {
            return self.store_deadlines(&name, &deadlines, KeyRef::new(MapId::DEADLINES, &name).hash);
        }
        for (map, _) in deadlines.iter().filter(|&(_, deadline_ms)| deadline_ms <= now_ms) {
            let key = KeyRef::new(map, &name);
            self.remove_if_idle(&key);
            self.store_deadline(&key, None);
        }
    }

    fn remove_if_idle(&mut self, key: &KeyRef<'_>) -> bool {
        let Some((position, id)) = self.shard.find(self.arena, key) else { return false };
        let EntryView { value, usage, .. } = self.arena.view(id);
        let is_idle: bool = self.is_idle(key.map, key.key, value.kind(), usage);
        if is_idle {
            self.expired += 1;
            self.remove_as(Classes::EXPIRED, "expired", position);
        }
        is_idle
    }

    /// Deals with the keys that have no deadline, and with the deadlines that have no key because their map was cleared. Each call
    /// checks the next entries in hash order, and continues as long as it finds many of them.
    pub(crate) fn sweep_idle(&mut self, budget: usize, is_spared: &dyn Fn(&[u8]) -> bool) {
        const STEP: usize = 128;
        const FOUND_MIN: usize = 8;
        if !self.shard.has_deadlines() && !self.shard.named_maps().any(|map| self.idle_time(map).is_some()) {
            return;
        }
        let mut found: usize = 0;
        while found < budget
            && let Some(from) = self.shard.idle_search_mut().begin_step()
        {
            let (positions, next) = self.shard.index().positions_from(from, STEP);
            let mut keys: Vec<(MapId, Vec<u8>)> = Vec::new();
            for view in positions.into_iter().map(|(_, id)| self.arena.view(id)) {
                self.find_unpaired(&view, |map| keys.push((map, view.key.to_vec())));
            }
            self.shard.idle_search_mut().end_step(next, !keys.is_empty());
            keys.retain(|(_, key)| !is_spared(key));
            let count: usize = keys.iter().filter(|(map, key)| self.repair(&KeyRef::new(*map, key))).count();
            found += count;
            if count < FOUND_MIN || next.is_none() {
                break;
            }
        }
    }

    /// Visits the maps in which the entry's name has only one of a key and a deadline.
    fn find_unpaired(&self, view: &EntryView<'_>, mut visit: impl FnMut(MapId)) {
        if view.map == MapId::DEADLINES {
            let is_missing =
                |&map: &MapId| self.shard.find(self.arena, &KeyRef::new(map, view.key)).is_none();
            Deadlines::of_value(&view.value).iter().map(|(map, _)| map).filter(is_missing).for_each(visit);
        } else if self.idle_time(view.map).is_some()
            && view.value.kind() != EntryKind::LOCK
            && self.deadline_ms(view.map, view.key).is_none()
        {
            visit(view.map);
        }
    }

    /// Deletes a key without a deadline if it is idle, and otherwise gives it one if there is room. Removes the deadline of a missing key. Returns
    /// whether anything has changed.
    fn repair(&mut self, key: &KeyRef<'_>) -> bool {
        let logged: usize = self.log.count();
        if self.remove_if_idle(key) {
            return true;
        }
        let entry =
            self.shard.get(self.arena, *key).filter(|_| self.keeps_deadlines() && self.room_bytes() > 0);
        let known = entry.zip(self.idle_time(key.map));
        self.store_deadline(key, known.map(|(entry, idle)| self.assumed_deadline_ms(idle, entry.usage)));
        self.log.count() > logged
    }
}
