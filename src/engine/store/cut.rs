//! Cuts: many neighbouring elements of a list or a sorted set are removed at once, with one short record. Each replica frees
//! their memory later, in steps that change nothing that clients or other replicas see.

use super::arena::Arena;
use super::elements::{Change, Elements, packed};
use super::entry::{EntryView, KeyRef};
use super::keyspace::Keyspace;
use super::shard::{FREQUENCY_NEW, Shard, now_s};
use super::value::Value;
use crate::engine::ids::{MapId, Version};
use crate::engine::record::Effect;
use crate::engine::time::Now;
use std::collections::BTreeSet;
use std::ops::Range;

pub(super) type CutKeys = BTreeSet<(MapId, Box<[u8]>)>;

impl Shard {
    /// Removes the elements at a range of places from the collection at a key, if there is one.
    pub(super) fn cut(
        &mut self,
        arena: &mut Arena,
        key: KeyRef<'_>,
        places: Range<&[u8]>,
        version: Version,
        now: Now,
    ) {
        let Some((place, id)) = self.find(arena, &key) else { return };
        let EntryView { value: Value { kind, bytes, elements, .. }, expire_at_ms, .. } = arena.view(id);
        let (map, value, accessed_s, frequency) = (key.map, Value::new(kind, &[]), now_s(now), FREQUENCY_NEW);
        let head = EntryView { map, key: key.key, value, expire_at_ms, version, accessed_s, frequency };
        if elements.is_some() {
            self.change_large(arena, (place, id), &head, key.hash, |elements| elements.cut(places));
            self.note_cut(arena, map, key.key);
        } else if kind.is_collection() {
            let mut changes = Vec::new();
            for element in packed::elements(bytes) {
                if kind.order().cut_place(&element).is_some_and(|place| places.contains(&&place[..])) {
                    packed::push(&Change::Remove(element.name), &mut changes);
                }
            }
            self.change(arena, Some((place, id)), &head, &changes, key.hash);
        }
    }

    /// The collection at a key may have memory of a cut.
    #[cold]
    pub(super) fn note_cut(&mut self, arena: &mut Arena, map: MapId, key: &[u8]) {
        self.cut_keys_mut().get_or_insert_default().insert((map, key.into()));
        arena.set_has_cuts(true);
    }

    /// Frees some memory of a cut, in a few microseconds. Returns whether there may have been any.
    pub fn free_cut(&mut self, arena: &mut Arena) -> bool {
        let Some((map, key)) = self.cut_keys_mut().as_mut().and_then(|keys| keys.pop_first()) else {
            *self.cut_keys_mut() = None;
            return false;
        };
        if let Some((_, id)) = self.find(arena, &KeyRef::new(map, &key)) {
            let before = arena.size(id);
            arena.free_cut(id);
            self.note_entry(arena, map, arena.size(id), before);
            if arena.elements(id).is_some_and(Elements::has_cut) {
                self.cut_keys_mut().get_or_insert_default().insert((map, key));
            }
        }
        true
    }
}

impl Keyspace<'_> {
    /// Whether [`cut`](Keyspace::cut) is possible: all receivers of the records have complete copies.
    pub fn may_cut(&self) -> bool {
        self.trial.is_none() && (self.log.counts_only() || self.log.may_share())
    }

    /// Removes the items at these positions from the list at a key, or the members of these ranks from the sorted set.
    /// Returns false, and changes nothing, if that isn't [possible](Keyspace::may_cut) or they are not all there.
    pub fn cut(&mut self, key: KeyRef<'_>, positions: Range<usize>) -> bool {
        let Some(found) = self.live(&key).filter(|_| self.may_cut() && !positions.is_empty()) else {
            return false;
        };
        let collection = self.arena.view(found.id).value.collection(found.kind);
        let place_at = |position| found.kind.order().cut_place(&collection?.at(position)?);
        let (Some(from), Some(mut until)) = (place_at(positions.start), place_at(positions.end - 1)) else {
            return false;
        };
        // The next place after the last element.
        until.push(0);
        let version = self.hlc.tick(self.now_ms());
        let effect = Effect::Cut { map: key.map, key: key.key, from: &from, until: &until, version };
        self.log.push_hashed(&effect, Some(key.hash));
        self.shard.cut(self.arena, key, &from[..]..&until[..], version, self.context.now);
        true
    }
}
