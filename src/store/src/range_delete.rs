//! Range deletes, which remove adjacent elements of a list or a sorted set with one short record. Each replica frees
//! the memory of a long range later, in small steps that are invisible to clients and to other replicas.

use crate::arena::{Arena, EntryId};
use crate::elements::{Change, Elements, packed};
use crate::entry::EntryView;
use crate::index::IndexPosition;
use crate::keyspace::{Found, Keyspace};
use crate::record::Effect;
use crate::shard::Shard;
use ringdove_core::ids::MapId;
use ringdove_core::key::KeyRef;
use std::collections::BTreeSet;
use std::ops::Range;

pub(crate) type LazyFreeKeys = BTreeSet<(MapId, Box<[u8]>)>;

impl Shard {
    /// Removes the elements whose sort keys are in `sort_keys` from a collection. `head` holds the entry's key and new
    /// metadata, without elements. Does nothing if the stored value is of another kind than `head`.
    pub(crate) fn delete_range(&mut self, arena: &mut Arena, head: &EntryView<'_>, sort_keys: Range<&[u8]>) {
        let (key, kind) = (KeyRef::new(head.map, head.key), head.value.kind);
        let Some(found) = self.find(arena, &key) else { return };
        if arena.elements(found.1).is_some() {
            return self.delete_large_range(arena, found, head, key.hash, sort_keys);
        }
        let Some(collection) = arena.view(found.1).value.collection(kind) else { return };
        let mut changes = Vec::new();
        for element in collection.iter() {
            if kind.order().range_key(&element).is_some_and(|sort_key| sort_keys.contains(&&sort_key[..])) {
                packed::push(&Change::Remove(element.name), &mut changes);
            }
        }
        self.change(arena, Some(found), head, &changes, key.hash);
    }

    /// Like [`Shard::delete_range`], for the large collection that a lookup has found.
    fn delete_large_range(
        &mut self,
        arena: &mut Arena,
        found: (IndexPosition, EntryId),
        head: &EntryView<'_>,
        hash: u64,
        sort_keys: Range<&[u8]>,
    ) {
        let mut needs_lazy_free = false;
        self.change_large(arena, found, head, hash, |elements| {
            let changed = elements.delete_range(sort_keys);
            needs_lazy_free = elements.needs_lazy_free();
            changed
        });
        if needs_lazy_free {
            self.note_lazy_free(arena, head.map, head.key);
        }
    }

    /// The part of this shard's [bytes](Shard::bytes) that range deletes have removed but that is not freed yet.
    pub fn lazy_free_bytes(&self, arena: &Arena) -> u64 {
        let keys = self.lazy_free_keys().into_iter().flatten();
        let entries = keys.filter_map(|(map, key)| self.index().find(arena, &KeyRef::new(*map, key)));
        entries.filter_map(|(_, id, _)| arena.elements(id)).map(Elements::lazy_free_bytes).sum()
    }

    /// Remembers that the collection at this key may have memory to free after a range delete.
    #[cold]
    pub(crate) fn note_lazy_free(&mut self, arena: &mut Arena, map: MapId, key: &[u8]) {
        self.lazy_free_keys_mut().get_or_insert_default().insert((map, key.into()));
        arena.set_needs_lazy_free(true);
    }

    /// Frees part of the memory that a range delete has removed, which takes a few microseconds. Returns false if
    /// nothing was left to free, or if the shard is paused.
    pub fn lazy_free_step(&mut self, arena: &mut Arena) -> bool {
        if self.is_paused() {
            return false;
        }
        let Some((map, key)) = self.lazy_free_keys_mut().as_mut().and_then(|keys| keys.pop_first()) else {
            *self.lazy_free_keys_mut() = None;
            return false;
        };
        if let Some((_, id)) = self.find(arena, &KeyRef::new(map, &key)) {
            let before = arena.size(id);
            arena.lazy_free_step(id);
            self.note_entry(arena, map, arena.size(id), before);
            if arena.elements(id).is_some_and(Elements::needs_lazy_free) {
                self.lazy_free_keys_mut().get_or_insert_default().insert((map, key));
            }
        }
        true
    }
}

impl Keyspace<'_> {
    /// Removes a range of positions from a large list, or a range of ranks from a large sorted set. Returns false, and
    /// changes nothing, if the range is empty or out of bounds, or if no short bounds describe it.
    pub fn delete_range(&mut self, key: KeyRef<'_>, positions: Range<usize>) -> bool {
        let Some(found) = self.live(&key).filter(|_| !positions.is_empty()) else {
            return false;
        };
        let Found { position, id, kind, expire_at_ms, .. } = found;
        let bounds = self.arena.elements(id).and_then(|elements| elements.bounds_of(positions.clone()));
        let Some(Range { start: from, end: until }) = bounds else { return false };
        let usage = self.usage_after_write(Some(found.usage), &key);
        let head = self.changed_head(key, kind, expire_at_ms, usage);
        let (KeyRef { map, key, hash }, version) = (key, head.version);
        let effect =
            Effect::RangeDelete { map, key, from: &from, until: &until, kind, expire_at_ms, version };
        self.log.push_hashed(&effect, Some(hash));
        if self.undo_log.is_some() {
            self.change_large_with_undo(
                (position, id),
                &KeyRef { map, key, hash },
                &head,
                |saved, elements| saved.save_range(elements, positions),
                |elements| elements.delete_range(&from..&until),
            );
        } else {
            self.shard.delete_large_range(self.arena, (position, id), &head, hash, &from..&until);
        }
        true
    }
}
