//! Cuts: many neighbouring elements of a list or a sorted set are removed at once, with one short record. Each replica frees
//! their memory later, in steps that change nothing that clients or other replicas see.

use super::arena::Arena;
use super::elements::{Change, Elements, packed};
use super::entry::{EntryView, KeyRef};
use super::keyspace::Keyspace;
use super::shard::Shard;
use crate::engine::ids::MapId;
use crate::engine::record::Effect;
use std::collections::BTreeSet;
use std::ops::Range;

pub(super) type CutKeys = BTreeSet<(MapId, Box<[u8]>)>;

impl Shard {
    /// Removes the elements at a range of places from a collection, if there is one of that kind. `head` is its entry as it is
    /// after that, without its elements.
    pub(super) fn cut(&mut self, arena: &mut Arena, head: &EntryView<'_>, places: Range<&[u8]>) {
        let (key, kind) = (KeyRef::new(head.map, head.key), head.value.kind);
        let Some(found) = self.find(arena, &key) else { return };
        let Some(collection) = arena.view(found.1).value.collection(kind) else { return };
        if collection.large().is_some() {
            self.change_large(arena, found, head, key.hash, |elements| elements.cut(places));
            return self.note_cut(arena, key.map, key.key);
        }
        let mut changes = Vec::new();
        for element in collection.iter() {
            if kind.order().cut_place(&element).is_some_and(|place| places.contains(&&place[..])) {
                packed::push(&Change::Remove(element.name), &mut changes);
            }
        }
        self.change(arena, Some(found), head, &changes, key.hash);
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
    /// Removes the items at these positions from the list at a key, or the members of these ranks from the sorted set.
    /// Returns false, and changes nothing, during a trial or if they are not all there.
    pub fn cut(&mut self, key: KeyRef<'_>, positions: Range<usize>) -> bool {
        let Some(found) = self.live(&key).filter(|_| self.trial.is_none() && !positions.is_empty()) else {
            return false;
        };
        let collection = self.arena.view(found.id).value.collection(found.kind);
        let place_at = |position| found.kind.order().cut_place(&collection?.at(position)?);
        let (Some(from), Some(mut until)) = (place_at(positions.start), place_at(positions.end - 1)) else {
            return false;
        };
        // The next place after the last element.
        until.push(0);
        let (version, kind, expire_at_ms) = (self.hlc.tick(self.now_ms()), found.kind, found.expire_at_ms);
        let KeyRef { map, key, hash } = key;
        let effect = Effect::Cut { map, key, from: &from, until: &until, kind, expire_at_ms, version };
        self.log.push_hashed(&effect, Some(hash));
        self.shard.apply(self.arena, &effect, self.context.now);
        true
    }
}
