//! Frees memory for writes, both on the local node and on the nodes that hold replicas of the same partitions. Cleared
//! entries (deleted but not yet freed) and expired entries go first, and then other entries are evicted. Some memory is
//! kept free for rebuilding a lost node's replicas.

use super::Lane;
use crate::partition::Partition;
use ringdove_store::Coldness;

/// The number of entries that are freed or deleted between two checks of the available memory.
const FREED_AT_A_TIME: usize = 256;

impl Lane {
    /// Frees enough memory for a write of `bytes` on this node, if possible.
    pub fn free_memory_for_write(&mut self, bytes: usize) {
        self.free_cleared(bytes);
        self.delete_expired(bytes);
        self.evict_for(bytes);
    }

    /// Frees memory for a part of a replica that is being built here. The sender cannot do this, because it does not
    /// know what else the local node receives.
    pub fn free_memory_for_replica(&mut self, bytes: usize) {
        let bytes_max = self.state.view.config.bytes_max;
        if bytes_max > 0 && self.state.memory.bytes_held() + bytes as u64 > bytes_max {
            self.free_cleared(bytes);
            self.evict_for(bytes);
        }
    }

    fn next_turn(&mut self) -> usize {
        self.cursor = (self.cursor + 1) % self.partitions.len().max(1);
        self.cursor
    }

    /// Frees cleared entries until `bytes` more fit, or none are left. Cleared entries already count as free, so that
    /// writes succeed immediately, but the memory actually held must not exceed the limit.
    fn free_cleared(&mut self, bytes: usize) {
        while !self.state.fits_without_freeing(bytes) && self.state.memory.reclaim(FREED_AT_A_TIME) {}
        // Freeing the memory of range deletes is slow, so skip it for a write that would not fit anyway.
        while self.state.fits_in_memory(bytes)
            && !self.state.fits_without_freeing(bytes)
            && self.lazy_free_step()
        {}
        let arena = &self.state.memory.arena;
        if arena.bytes_held() == arena.bytes_used() {
            return;
        }
        let count = self.partitions.len();
        let mut misses = 0;
        while misses < count && !self.state.fits_without_freeing(bytes) {
            let replica = self.partitions[self.cursor % count].replica.as_mut();
            match replica.filter(|replica| replica.shard.has_trash()) {
                Some(replica) => {
                    replica.shard.free_some(&mut self.state.memory.arena, FREED_AT_A_TIME);
                    misses = 0;
                }
                None => {
                    self.next_turn();
                    misses += 1;
                }
            }
        }
    }

    /// Deletes expired entries that the periodic sweep has not reached yet, until `bytes` more fit or none are
    /// left.
    fn delete_expired(&mut self, bytes: usize) {
        let now_s = self.state.view.now.wall_ms / 1_000;
        if self.state.fits_in_memory(bytes) || self.nothing_due_at_s == now_s {
            return;
        }
        for _ in 0..self.partitions.len() {
            let turn = self.next_turn();
            while self.partitions[turn].sweep(&mut self.state, FREED_AT_A_TIME) > 0 {
                if self.state.fits_in_memory(bytes) {
                    return;
                }
            }
        }
        // Expired entries are found with a resolution of one second, so there will be no more until the next second.
        self.nothing_due_at_s = now_s;
    }

    /// Evicts the coldest entries until `bytes` more fit, or nothing more can be evicted.
    fn evict_for(&mut self, bytes: usize) {
        if !self.state.fits_in_memory(bytes) && self.can_fit_after_eviction(bytes) {
            self.evict_from(self.state.eviction_goal(bytes), Coldness::default(), Partition::is_primary);
        }
    }

    /// Whether `bytes` would fit after evicting all entries in the partitions of which this node is the primary.
    /// Without this check, a large value could evict everything and still be refused.
    fn can_fit_after_eviction(&self, bytes: usize) -> bool {
        let bytes_max = self.state.view.config.bytes_max;
        if bytes as u64 <= bytes_max / 64 {
            return true;
        }
        let evictable = self.led_bytes(Partition::is_primary);
        let bytes_max = self.state.view.bytes_writable(bytes_max);
        self.state.memory.bytes_used() + bytes as u64 <= bytes_max + evictable
    }

    /// Bytes of the entries in the partitions that `which` selects. Memory of range deletes counts as free.
    pub fn led_bytes(&self, which: impl Fn(&Partition) -> bool) -> u64 {
        let led = self.partitions.iter().filter(|partition| which(partition));
        let shards = led.filter_map(|partition| partition.replica.as_ref()).map(|replica| &replica.shard);
        shards.map(|shard| shard.bytes() - shard.lazy_free_bytes(&self.state.memory.arena)).sum()
    }
}
