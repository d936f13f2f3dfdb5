//! The list of operations that undo a transaction. A short transaction fills the list without allocating.

use super::elements::SavedElements;
use crate::arena::EntryId;
use crate::index::IndexShape;
use crate::shard::TakenOut;
use crate::usage::Usage;
use ringdove_core::ids::{MapId, Version};
use ringdove_core::key::KeyRef;
use smallvec::SmallVec;
use std::collections::BTreeMap;
use std::ops::Range;

/// A search compares the keys of this many of the latest inverses. Earlier inverses are found through an index.
const RECENT_LEN: usize = 16;

/// What a rollback does to the entry of a key.
#[derive(Debug)]
pub(super) enum Action {
    /// Removes an entry that the transaction has created.
    Remove,
    /// Inserts an empty entry in place of one that the transaction has created and deleted again. An earlier `Remove`
    /// removes the empty entry, so the index passes through the same states as during the transaction.
    InsertEmpty,
    /// Puts back an entry that was taken out of the index.
    PutBack(EntryId),
    /// Restores an entry that was changed in place.
    Revert(Head, SavedElements),
    /// Puts back all entries. This action has no key.
    PutAllBack(Box<TakenOut>),
}

/// The metadata of an entry.
#[derive(Clone, Copy, Debug)]
pub(super) struct Head {
    pub expire_at_ms: u64,
    pub version: Version,
    pub usage: Usage,
}

#[derive(Debug)]
struct Inverse {
    map: MapId,
    hash: u64,
    /// The position of the key in [`Inverses::keys`].
    key: Range<usize>,
    /// The shape of the index before the change.
    shape: IndexShape,
    action: Action,
}

/// How to undo each change, oldest first.
#[derive(Debug, Default)]
pub(super) struct Inverses {
    list: SmallVec<Inverse, 4>,
    /// The keys of the inverses, concatenated.
    keys: SmallVec<u8, 128>,
    /// For each key hash, the position of its latest inverse before the last [`RECENT_LEN`].
    earlier: BTreeMap<u64, usize>,
}

impl Inverses {
    pub fn push(&mut self, key: &KeyRef<'_>, shape: IndexShape, action: Action) {
        if let Some(at) = self.list.len().checked_sub(RECENT_LEN) {
            self.earlier.insert(self.list[at].hash, at);
        }
        let start = self.keys.len();
        self.keys.extend_from_slice_copy(key.key);
        self.list.push(Inverse { map: key.map, hash: key.hash, key: start..self.keys.len(), shape, action });
    }

    /// The latest action for a key. The result is also `None` if another key with the same hash has a later action. The
    /// caller then saves the entry again, which is redundant but correct.
    pub fn latest(&mut self, key: &KeyRef<'_>) -> Option<&mut Action> {
        let recent = (0..self.list.len()).rev().take(RECENT_LEN).find(|&at| self.list[at].hash == key.hash);
        let inverse = &mut self.list[recent.or_else(|| self.earlier.get(&key.hash).copied())?];
        (inverse.map == key.map && self.keys[inverse.key.clone()] == *key.key).then_some(&mut inverse.action)
    }

    /// Whether the transaction has created the key's current entry, whose contents a rollback therefore doesn't need.
    pub fn is_created(&mut self, key: &KeyRef<'_>) -> bool {
        matches!(self.latest(key), Some(Action::Remove))
    }

    /// Removes all inverses at the end of the transaction, and returns them with the latest first.
    pub fn drain(&mut self) -> impl Iterator<Item = (KeyRef<'_>, IndexShape, Action)> {
        let keys = &self.keys;
        self.list.drain(..).rev().map(|Inverse { map, hash, key, shape, action }| {
            (KeyRef { map, key: &keys[key], hash }, shape, action)
        })
    }

    /// The memory in use, in bytes, without the allocations of the actions.
    pub fn bytes(&self) -> usize {
        self.list.len() * size_of::<Inverse>() + self.keys.len() + self.earlier.len() * size_of::<[u64; 3]>()
    }
}
