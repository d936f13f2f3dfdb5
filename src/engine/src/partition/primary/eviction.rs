//! Evicts entries at the primary, which replicates each eviction as a delete.

use crate::lane::LaneState;
use crate::partition::Partition;
use ringdove_store::{Candidate, Keyspace};

impl Partition {
    /// The weight of this partition when candidates for eviction are drawn; 0 if it can evict nothing now.
    pub fn eviction_weight(&mut self, lane: &mut LaneState) -> u64 {
        let Some((_, cx)) = self.as_writable_primary(lane) else { return 0 };
        cx.replica.shard.eviction_weight(cx.lane.view.config.eviction)
    }

    /// Evicts a candidate that was drawn from this partition. Returns false if that is no longer possible.
    pub fn evict(&mut self, lane: &mut LaneState, candidate: &Candidate) -> bool {
        self.evict_with(lane, |keys| _ = keys.evict(candidate)) > 0
    }

    /// Evicts some entries of the maps that exceed their own memory limits.
    pub fn trim_maps(&mut self, lane: &mut LaneState) {
        self.evict_with(lane, |keys| keys.trim_maps());
    }

    /// Runs `evict`, and returns the number of entries that it has deleted.
    fn evict_with(&mut self, lane: &mut LaneState, evict: impl FnOnce(&mut Keyspace<'_>)) -> usize {
        let Some((primary, mut cx)) = self.as_writable_primary(lane) else { return 0 };
        let (logged, ()) = primary.with_keyspace(&mut cx, evict);
        cx.lane.stats.evicted += logged as u64;
        primary.account(&mut cx, logged);
        primary.serve(&mut cx);
        logged
    }
}
