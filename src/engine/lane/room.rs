//! Room in memory, for writes here and at the nodes that hold copies. Cleared and expired entries are freed first,
//! then others are evicted. Some memory is kept free for the copies of a lost node.

use super::Lane;
use crate::engine::partition::Partition;

/// Entries that are freed or deleted between two checks of the free room.
const FREED_AT_A_TIME: usize = 256;

impl Lane {
    /// Makes room for a write of `bytes` that runs here.
    pub fn make_room_for_write(&mut self, bytes: usize) {
        self.free_cleared(bytes);
        self.delete_expired(bytes);
        self.make_room(bytes);
    }

    /// Makes room for a part of a copy that is built here: its sender doesn't know what else this node receives.
    pub fn make_room_for_copy(&mut self, bytes: usize) {
        let bytes_max = self.state.facts.config.bytes_max;
        if bytes_max > 0 && self.state.memory.bytes_held() + bytes as u64 > bytes_max {
            self.free_cleared(bytes);
            self.make_room(bytes);
        }
    }

    fn next_turn(&mut self) -> usize {
        self.cursor = (self.cursor + 1) % self.partitions.len().max(1);
        self.cursor
    }

    /// Frees cleared entries until `bytes` more fit, or none are left. They count as free, so that writes succeed
    /// at once; but the process must not grow beyond the bound meanwhile.
    fn free_cleared(&mut self, bytes: usize) {
        while !self.state.room_now(bytes) && self.state.memory.reclaim(FREED_AT_A_TIME) {}
        // That takes long, so not for a write that doesn't fit in any case.
        while self.state.room_for(bytes) && !self.state.room_now(bytes) && self.free_cut() {}
        let arena = &self.state.memory.arena;
        if arena.bytes_held() == arena.bytes_used() {
            return;
        }
        let count = self.partitions.len();
        let mut fruitless = 0;
        while fruitless < count && !self.state.room_now(bytes) {
            let copy = self.partitions[self.cursor % count].copy.as_mut();
            match copy.filter(|copy| copy.shard.has_trash()) {
                Some(copy) => {
                    copy.shard.free_some(&mut self.state.memory.arena, FREED_AT_A_TIME);
                    fruitless = 0;
                }
                None => {
                    self.next_turn();
                    fruitless += 1;
                }
            }
        }
    }

    /// Deletes expired entries until `bytes` more fit, or none are left: the housekeeping may be behind.
    fn delete_expired(&mut self, bytes: usize) {
        let now_s = self.state.facts.now.wall_ms / 1_000;
        if self.state.room_for(bytes) || self.nothing_due_at_s == now_s {
            return;
        }
        for _ in 0..self.partitions.len() {
            let turn = self.next_turn();
            while self.partitions[turn].sweep(&mut self.state, FREED_AT_A_TIME) > 0 {
                if self.state.room_for(bytes) {
                    return;
                }
            }
        }
        // Expiries are looked for by the second: there are no more before the next one.
        self.nothing_due_at_s = now_s;
    }

    /// Evicts from one partition after the other until `bytes` more fit, or none can give more.
    fn make_room(&mut self, bytes: usize) {
        if !self.may_make_room(bytes) {
            return;
        }
        let count = self.partitions.len();
        let mut fruitless = 0;
        while fruitless < count && !self.state.room_for(bytes) {
            let goal = self.state.eviction_goal(bytes);
            if goal == 0 {
                break;
            }
            let turn = self.next_turn();
            let freed = self.partitions[turn].evict(&mut self.state, goal);
            fruitless = if freed > 0 { 0 } else { fruitless + 1 };
        }
    }

    /// Whether evicting all entries of the partitions that this node is the primary of would be enough for
    /// `bytes`. Otherwise a large value would evict everything, and be refused all the same.
    fn may_make_room(&self, bytes: usize) -> bool {
        let bytes_max = self.state.facts.config.bytes_max;
        if bytes as u64 <= bytes_max / 64 {
            return true;
        }
        let evictable = self.led_bytes(Partition::is_primary);
        let bytes_max = self.state.facts.bytes_writable(bytes_max);
        self.state.memory.bytes_used() + bytes as u64 <= bytes_max + evictable
    }

    /// Bytes of the entries in these partitions. Memory of cuts counts as free.
    pub fn led_bytes(&self, which: impl Fn(&Partition) -> bool) -> u64 {
        let led = self.partitions.iter().filter(|partition| which(partition));
        let shards = led.filter_map(|partition| partition.copy.as_ref()).map(|copy| &copy.shard);
        shards.map(|shard| shard.bytes() - shard.cut_bytes(&self.state.memory.arena)).sum()
    }

    /// Evicts `bytes` from these partitions, or as many as they can give.
    pub fn evict_from(&mut self, bytes: u64, which: impl Fn(&Partition) -> bool) {
        let (mut left, mut fruitless) = (bytes, 0);
        while fruitless < self.partitions.len() && left > 0 {
            let turn = self.next_turn();
            let partition = &mut self.partitions[turn];
            let freed = if which(partition) { partition.evict(&mut self.state, left) } else { 0 };
            left = left.saturating_sub(freed);
            fruitless = if freed > 0 { 0 } else { fruitless + 1 };
        }
    }
}
