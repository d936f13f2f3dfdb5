//! Deletes entries that no client has deleted: the victims of eviction, and the entries of destroyed maps. Only the
//! primary does this, and it replicates the deletes.

use super::transactions::Locks;
use crate::context::LaneState;
use crate::partition::Partition;
use ringdove_core::ids::MapId;
use ringdove_core::mutants::Mutant;
use ringdove_store::{Candidate, Keyspace};

impl Partition {
    /// The weight of this partition when candidates for eviction are drawn; 0 if it can evict nothing now.
    pub fn eviction_weight(&mut self, lane: &mut LaneState) -> u64 {
        let Some((_, cx)) = self.as_writable_primary(lane) else { return 0 };
        cx.replica.shard.eviction_weight(cx.lane.view.config.eviction)
    }

    /// Evicts a candidate that was drawn from this partition. Returns false if that is no longer possible.
    pub fn evict(&mut self, lane: &mut LaneState, candidate: &Candidate) -> bool {
        self.evict_with(lane, |keys, is_locked| _ = keys.evict(candidate, is_locked)) > 0
    }

    /// Evicts some entries of the maps that exceed their own memory limits.
    pub fn trim_maps(&mut self, lane: &mut LaneState) {
        self.evict_with(lane, |keys, is_locked| keys.trim_maps(is_locked));
    }

    /// Deletes the entries that were written to a map while it was being destroyed.
    pub fn clear_destroyed_maps(&mut self, lane: &mut LaneState) {
        if lane.view.table.map_slots.is_empty() || self.lock_figures().is_some() {
            return;
        }
        let Some((primary, mut cx)) = self.as_writable_primary(lane) else { return };
        let maps = cx.replica.shard.named_maps();
        let destroyed: Vec<MapId> = maps.filter(|&map| cx.lane.view.table.is_destroyed(map)).collect();
        for map in destroyed {
            let (logged, ()) = primary.with_keyspace(&mut cx, |keys| keys.clear(map));
            primary.account(&mut cx, logged);
            primary.serve(&mut cx);
        }
    }

    /// Runs `evict` with a function that tells whether a key is locked, and returns the number of entries that it has deleted.
    fn evict_with(
        &mut self,
        lane: &mut LaneState,
        evict: impl FnOnce(&mut Keyspace<'_>, &dyn Fn(&[u8]) -> bool),
    ) -> usize {
        let Some((primary, mut cx)) = self.as_writable_primary(lane) else { return 0 };
        let locks: Option<Box<Locks>> = primary.locks.take();
        let respected: Option<&Locks> =
            locks.as_deref().filter(|_| !cx.lane.view.config.mutation.is(Mutant::SweepLockedKeys));
        let is_locked = |key: &[u8]| respected.is_some_and(|locks| locks.all.covers(key));
        let (logged, ()) = primary.with_keyspace(&mut cx, |keys| evict(keys, &is_locked));
        primary.locks = locks;
        cx.lane.stats.evicted += logged as u64;
        primary.account(&mut cx, logged);
        primary.serve(&mut cx);
        logged
    }
}
