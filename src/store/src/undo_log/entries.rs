//! How a transaction changes entries, and how those changes are undone.
//!
//! An entry from before the transaction that is replaced or deleted leaves the index, but stays in the arena until the
//! transaction ends. Nothing is copied, and the entry's memory still counts as used. Defragmentation finds entries
//! through the index, so it never moves such an entry. An entry that the transaction itself has created is changed and
//! freed without being saved.

use super::elements::SavedElements;
use super::inverses::{Action, Head, Inverses};
use crate::arena::EntryId;
use crate::elements::{Change, Changed, Elements, packed};
use crate::entry::{self, EntryView};
use crate::index::IndexPosition;
use crate::keyspace::Keyspace;
use crate::usage::Usage;
use crate::{EntryKind, Value};
use ringdove_core::ids::{MapId, Version};
use ringdove_core::key::KeyRef;
use ringdove_core::mutants::{Mutant, Mutation};

impl Head {
    fn of(bytes: &[u8]) -> Head {
        Head {
            expire_at_ms: entry::expire_at_ms(bytes),
            version: entry::version(bytes),
            usage: entry::usage(bytes),
        }
    }

    /// An entry with this metadata and an empty value.
    fn view<'k>(self, &KeyRef { map, key, .. }: &KeyRef<'k>, kind: EntryKind) -> EntryView<'k> {
        let Head { expire_at_ms, version, usage } = self;
        EntryView { map, key, value: Value::new(kind, &[]), expire_at_ms, version, usage }
    }
}

impl Keyspace<'_> {
    /// Prepares a put during a transaction. `found` is the key's entry. Returns the entry that the put may overwrite, or
    /// `None` if the put must insert a new entry.
    #[cold]
    pub(crate) fn put_with_undo(
        &mut self,
        found: Option<(IndexPosition, EntryId)>,
        key: &KeyRef<'_>,
    ) -> Option<(IndexPosition, EntryId)> {
        if let Some((position, _)) = found {
            if self.undo_log.as_mut()?.inverses.is_created(key) {
                return found;
            }
            self.take_out_with_undo(position, key.hash);
        }
        self.undo_log.as_mut()?.inverses.push(key, self.shard.shape(key.hash), Action::Remove);
        None
    }

    /// Takes an entry out of the index, and records how to put it back.
    #[cold]
    pub(crate) fn take_out_with_undo(&mut self, position: IndexPosition, hash: u64) {
        let shape = self.shard.shape(hash);
        if self.shard.len() == 1 && shape.is_split() {
            // Removing the last entry resets the index, and a shape describes only one of its segments.
            return self.take_all_out();
        }
        let Some(undo_log) = &mut self.undo_log else { return };
        let id = self.shard.take_out(self.arena, position, hash);
        let EntryView { map, key, .. } = self.arena.view(id);
        let key = KeyRef { map, key, hash };
        if undo_log.inverses.is_created(&key) {
            undo_log.inverses.push(&key, shape, Action::InsertEmpty);
            self.shard.free(self.arena, id);
        } else {
            undo_log.inverses.push(&key, shape, Action::PutBack(id));
            undo_log.out_bytes += self.arena.size(id);
        }
    }

    /// Records expiry, version and last use of an entry, which are about to change.
    #[cold]
    pub(crate) fn change_with_undo(&mut self, id: EntryId, key: &KeyRef<'_>) {
        if let Some(undo_log) = &mut self.undo_log
            && !matches!(undo_log.inverses.latest(key), Some(Action::Remove | Action::Revert(..)))
        {
            let action = Action::Revert(Head::of(self.arena.bytes(id)), SavedElements::default());
            undo_log.inverses.push(key, self.shard.shape(key.hash), action);
        }
    }

    /// Applies `change` to a large collection in place, and gives the entry the metadata of `head`. `save` must save the
    /// elements that `change` affects.
    pub(crate) fn change_large_with_undo(
        &mut self,
        (position, id): (IndexPosition, EntryId),
        key: &KeyRef<'_>,
        head: &EntryView<'_>,
        save: impl FnOnce(&mut SavedElements, &Elements),
        change: impl FnOnce(&mut Elements) -> Changed,
    ) -> Changed {
        self.change_with_undo(id, key);
        if let Some(undo_log) = &mut self.undo_log
            && let Some(Action::Revert(_, saved)) = undo_log.inverses.latest(key)
            && let Some(elements) = self.arena.elements(id)
        {
            undo_log.saved_bytes -= saved.bytes();
            save(saved, elements);
            undo_log.saved_bytes += saved.bytes();
        }
        let changed = self.change_in_place((position, id), head, key.hash, change);
        if changed.count == 0 {
            self.take_out_with_undo(position, key.hash);
        }
        changed
    }

    /// Changes a large collection, and keeps its entry even if no element is left.
    fn change_in_place(
        &mut self,
        (position, id): (IndexPosition, EntryId),
        head: &EntryView<'_>,
        hash: u64,
        change: impl FnOnce(&mut Elements) -> Changed,
    ) -> Changed {
        let entry = self.arena.change_elements(id, change, head, hash);
        let entry = entry.expect("the caller has found a large collection of this kind");
        self.shard.note_changed(self.arena, position, head, &entry);
        if self.arena.elements(id).is_some_and(Elements::needs_lazy_free) {
            self.shard.note_lazy_free(self.arena, head.map, head.key);
        }
        entry.changed
    }

    /// Takes all entries of a map out of the index, and records how to put them back.
    #[cold]
    pub(crate) fn clear_with_undo(&mut self, map: MapId) {
        if self.shard.len_of(map) == self.shard.len() {
            return self.take_all_out();
        }
        for id in self.shard.ids_of(self.arena, map) {
            let key = KeyRef::new(map, self.arena.view(id).key);
            if let (hash, Some((position, _))) = (key.hash, self.shard.find(self.arena, &key)) {
                self.take_out_with_undo(position, hash);
            }
        }
    }

    fn take_all_out(&mut self) {
        if let Some(undo_log) = &mut self.undo_log {
            let no_key = KeyRef::new(MapId(0), &[]);
            let shape = self.shard.shape(no_key.hash);
            let taken = self.shard.take_all(undo_log.out_bytes);
            undo_log.out_bytes += taken.bytes;
            undo_log.saved_bytes += size_of_val(&taken);
            undo_log.inverses.push(&no_key, shape, Action::PutAllBack(Box::new(taken)));
        }
    }

    /// Frees the data that only a rollback would have needed.
    pub(super) fn discard_inverses(&mut self, inverses: &mut Inverses) {
        for (.., action) in inverses.drain() {
            match action {
                Action::Remove | Action::InsertEmpty => {}
                Action::PutBack(id) => _ = self.shard.free(self.arena, id),
                Action::Revert(_, saved) => saved.free(self.arena),
                Action::PutAllBack(taken) => self.shard.discard(self.arena, *taken),
            }
        }
    }

    /// Restores all entries that the transaction has changed.
    pub(super) fn apply_inverses(&mut self, inverses: &mut Inverses, mutation: Mutation) {
        for (key, shape, action) in inverses.drain() {
            match action {
                Action::Remove => _ = self.shard.remove(self.arena, self.changed_entry(&key).0, key.hash),
                Action::InsertEmpty => {
                    let head = Head { expire_at_ms: 0, version: Version(0), usage: Usage::default() };
                    self.shard.put_at(self.arena, None, &head.view(&key, EntryKind::STRING), key.hash);
                }
                Action::PutBack(id) => self.shard.put_back(self.arena, id, key.hash),
                Action::Revert(head, saved) => self.revert(&key, head, saved),
                Action::PutAllBack(taken) => self.shard.put_all_back(self.arena, *taken),
            }
            self.shard.restore_shape(self.arena, key.hash, shape);
            if mutation.is(Mutant::UndoForgetsElement) {
                self.lose_element(&key);
            }
        }
    }

    fn changed_entry(&self, key: &KeyRef<'_>) -> (IndexPosition, EntryId) {
        self.shard.find(self.arena, key).expect("a changed entry exists until its change is undone")
    }

    fn revert(&mut self, key: &KeyRef<'_>, head: Head, mut saved: SavedElements) {
        let (position, id) = self.changed_entry(key);
        if saved.bytes() > 0 {
            let head = head.view(key, entry::kind(self.arena.bytes(id)));
            self.change_in_place((position, id), &head, key.hash, |elements| saved.restore(elements));
            return saved.free(self.arena);
        }
        if entry::version(self.arena.bytes(id)) != head.version {
            self.shard.set_expiry(self.arena, position, key.hash, head.expire_at_ms, head.version);
        }
        self.arena.set_used(self.shard.id(position), head.usage);
    }

    /// The bug [`Mutant::UndoForgetsElement`]: removes the second element of a restored collection.
    fn lose_element(&mut self, key: &KeyRef<'_>) {
        let Some((position, id)) = self.shard.find(self.arena, key) else { return };
        let value = self.arena.view(id).value;
        let Some(lost) = value.collection(value.kind).and_then(|all| all.iter().nth(1)) else { return };
        let (head, mut changes) = (Head::of(self.arena.bytes(id)).view(key, value.kind), Vec::new());
        packed::push(&Change::Remove(lost.name), &mut changes);
        self.shard.change(self.arena, Some((position, id)), &head, &changes, key.hash);
    }
}
