//! Deletes idle keys that no command looks up, and pairs the remaining keys with deadlines.

use super::IdleMap;
use super::deadlines::Deadlines;
use crate::index::IndexPosition;
use crate::keyspace::Keyspace;
use crate::{EntryKind, EntryView};
use ringdove_core::ids::MapId;
use ringdove_core::key::KeyRef;
use ringdove_core::notifications::Classes;

/// A primary's background work on the idle keys of one partition.
pub(crate) struct Sweep<'a, 'k> {
    pub keys: &'a mut Keyspace<'k>,
}

impl Sweep<'_, '_> {
    /// Deletes the keys whose deadlines in the entry at `position` have passed.
    pub fn end_keys(&mut self, position: IndexPosition) {
        let name: Vec<u8> = self.keys.arena.view(self.keys.shard.id(position)).key.to_vec();
        let (deadlines, now_ms) = (self.keys.shard.deadlines(self.keys.arena, &name), self.keys.now_ms());
        if deadlines.is_empty() {
            return deadlines.store(self.keys, &name, KeyRef::new(MapId::DEADLINES, &name).hash);
        }
        for (map, _) in deadlines.iter().filter(|&(_, deadline_ms)| deadline_ms <= now_ms) {
            let key = KeyRef::new(map, &name);
            self.remove_if_idle(&key);
            Deadlines::set(self.keys, &key, None);
        }
    }

    fn remove_if_idle(&mut self, key: &KeyRef<'_>) -> bool {
        let Some((position, id)) = self.keys.shard.find(self.keys.arena, key) else { return false };
        let EntryView { value, usage, .. } = self.keys.arena.view(id);
        let is_idle: bool = self.keys.is_idle(key.map, key.key, value.kind(), usage);
        if is_idle {
            self.keys.expired += 1;
            self.keys.remove_as(Classes::EXPIRED, "expired", position);
        }
        is_idle
    }

    /// Deals with the keys that have no deadline, and with the deadlines that have no key because their map was cleared. Each call
    /// checks the next entries in hash order, and continues as long as it finds many of them.
    pub fn search(&mut self, budget: usize, is_spared: &dyn Fn(&[u8]) -> bool) {
        const STEP: usize = 128;
        const FOUND_MIN: usize = 8;
        let has_idle_time = |map: MapId| IdleMap::of(self.keys, map).is_some();
        if !self.keys.shard.has_deadlines() && !self.keys.shard.named_maps().any(has_idle_time) {
            return;
        }
        let mut found: usize = 0;
        while found < budget
            && let Some(from) = self.keys.shard.idle_search_mut().begin_step()
        {
            let (positions, next) = self.keys.shard.index().positions_from(from, STEP);
            let mut unpaired: Vec<(MapId, Vec<u8>)> = Vec::new();
            for view in positions.into_iter().map(|(_, id)| self.keys.arena.view(id)) {
                self.find_unpaired(&view, |map| unpaired.push((map, view.key.to_vec())));
            }
            self.keys.shard.idle_search_mut().end_step(next, !unpaired.is_empty());
            unpaired.retain(|(_, key)| !is_spared(key));
            let count: usize =
                unpaired.iter().filter(|(map, key)| self.repair(&KeyRef::new(*map, key))).count();
            found += count;
            if count < FOUND_MIN || next.is_none() {
                break;
            }
        }
    }

    /// Visits the maps in which the entry's name has only one of a key and a deadline.
    fn find_unpaired(&self, view: &EntryView<'_>, mut visit: impl FnMut(MapId)) {
        let keys: &Keyspace<'_> = self.keys;
        if view.map == MapId::DEADLINES {
            let is_missing =
                |&map: &MapId| keys.shard.find(keys.arena, &KeyRef::new(map, view.key)).is_none();
            Deadlines::of_value(&view.value).iter().map(|(map, _)| map).filter(is_missing).for_each(visit);
        } else if view.value.kind() != EntryKind::LOCK
            && IdleMap::of(keys, view.map).is_some_and(|map| map.deadline_ms(view.key).is_none())
        {
            visit(view.map);
        }
    }

    /// Deletes a key without a deadline if it is idle, and otherwise gives it one if there is room. Removes the deadline of a
    /// missing key. Returns whether anything has changed.
    fn repair(&mut self, key: &KeyRef<'_>) -> bool {
        let logged: usize = self.keys.log.count();
        if self.remove_if_idle(key) {
            return true;
        }
        let keys: &Keyspace<'_> = self.keys;
        let entry = keys.shard.get(keys.arena, *key).filter(|_| keys.room_bytes() > 0);
        let known = entry.zip(IdleMap::of(keys, key.map));
        let deadline_ms: Option<u64> = known.map(|(entry, map)| map.assumed_deadline_ms(entry.usage));
        Deadlines::set(self.keys, key, deadline_ms);
        self.keys.log.count() > logged
    }
}
