//! Eviction: deleting entries when the node or a named map exceeds its memory limit.

use crate::index::IndexPosition;
use crate::keyspace::{Keyspace, mix};
use ringdove_core::ids::MapId;
use ringdove_core::notifications::Classes;
use ringdove_core::text::{Quoted, cleaned};
use std::fmt;
use std::str::FromStr;

/// The number of entries that are sampled to choose one entry to evict.
const SAMPLES: u64 = 16;

/// The eviction policy: how a node reacts when the memory limit is reached. The names are Redis's.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Eviction {
    /// Writes that need memory are refused with `OOM`.
    #[default]
    NoEviction,
    /// The least recently used entry of a sample is evicted, whether it has an expiry or not.
    AllKeysLru,
    /// The keys nearest to their expiry are evicted. If no key has an expiry, writes are refused as with `NoEviction`.
    VolatileTtl,
}

impl Eviction {
    /// All policies.
    pub const ALL: [Eviction; 3] = [Eviction::NoEviction, Eviction::AllKeysLru, Eviction::VolatileTtl];

    /// The value of the setting, which is also Redis's name for the policy.
    pub fn as_str(self) -> &'static str {
        match self {
            Eviction::NoEviction => "noeviction",
            Eviction::AllKeysLru => "allkeys-lru",
            Eviction::VolatileTtl => "volatile-ttl",
        }
    }
}

impl FromStr for Eviction {
    type Err = String;

    fn from_str(text: &str) -> Result<Eviction, String> {
        let text = cleaned(text);
        let shown = Quoted(text);
        Eviction::ALL
            .into_iter()
            .find(|policy| policy.as_str().eq_ignore_ascii_case(text))
            .ok_or_else(|| format!("{shown} is not one of noeviction, allkeys-lru, volatile-ttl"))
    }
}

impl fmt::Display for Eviction {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.as_str())
    }
}

impl Keyspace<'_> {
    /// Evicts entries until [`Arena::bytes_used`](crate::Arena::bytes_used) has fallen by `bytes_goal`, or until the
    /// policy finds no more candidates in this partition. Returns the number of bytes freed. Each evicted entry gets a
    /// delete record.
    ///
    /// One call evicts at most a sixteenth of the entries, or 16 if that is more. This spreads eviction over the node's
    /// partitions instead of emptying the first one.
    ///
    /// Named maps that exceed their own memory limit are trimmed first, under any policy. With a goal of zero, only
    /// this trimming happens.
    pub fn evict(&mut self, policy: Eviction, bytes_goal: u64) -> u64 {
        if self.shard.is_paused() {
            return 0;
        }
        debug_assert!(self.undo_log.is_none(), "no eviction may run during a transaction");
        let before = self.arena.bytes_used();
        self.trim_maps();
        let rounds_max = (self.shard.len() / 16).max(16) as u64;
        let mut round = 0;
        while round < rounds_max && before.saturating_sub(self.arena.bytes_used()) < bytes_goal {
            round += 1;
            let victim = match policy {
                Eviction::NoEviction => None,
                Eviction::AllKeysLru => self.least_recent(mix(self.context.entropy, round), None),
                Eviction::VolatileTtl => self.shard.index_mut().nearest_due(),
            };
            let Some(victim) = victim else { break };
            self.remove_victim(victim);
        }
        before.saturating_sub(self.arena.bytes_used())
    }

    /// Evicts from named maps that exceed their memory limit on this node, a bounded number of entries at a time.
    fn trim_maps(&mut self) {
        const VICTIMS_MAX: u64 = 256;
        let maps: Vec<MapId> = self.shard.named_maps().filter(|&map| self.is_over_budget(map)).collect();
        if !maps.is_empty() {
            // Free cleared entries first, because they count against their map's memory limit until then.
            self.shard.free_some(self.arena, VICTIMS_MAX as usize);
        }
        for map in maps {
            for round in 0..VICTIMS_MAX {
                if !self.is_over_budget(map) {
                    break;
                }
                let entropy = mix(self.context.entropy ^ u64::from(map.0), round);
                let Some(victim) = self.least_recent(entropy, Some(map)) else { break };
                self.remove_victim(victim);
            }
        }
    }

    /// Whether a map exceeds its memory limit. Memory that range deletes have removed from any map counts as free,
    /// because it will be freed soon.
    fn is_over_budget(&self, map: MapId) -> bool {
        let bytes_max = self.context.map_defaults(map).bytes_max;
        bytes_max > 0 && self.arena.map_bytes(map).saturating_sub(self.arena.lazy_free_bytes()) > bytes_max
    }

    /// The least recently used entry of a random sample. If `map` is given, only entries of that map are sampled.
    fn least_recent(&self, entropy: u64, map: Option<MapId>) -> Option<IndexPosition> {
        // A map may be a small part of the shard, so allow more draws to find its entries.
        let draws = if map.is_some() { SAMPLES * 16 } else { SAMPLES };
        let mut sampled = 0;
        let mut best = None;
        for draw in 0..draws {
            let position = self.shard.index().random(mix(entropy, draw))?;
            let view = self.arena.view(self.shard.id(position));
            if map.is_some_and(|map| map != view.map) {
                continue;
            }
            let rank = if self.is_expired_or_idle(view.map, view.expire_at_ms, view.accessed_s) {
                (0, 0)
            } else {
                (view.accessed_s.max(1), view.frequency)
            };
            if best.is_none_or(|(best_rank, _)| rank < best_rank) {
                best = Some((rank, position));
            }
            sampled += 1;
            if sampled == SAMPLES {
                break;
            }
        }
        best.map(|(_, position)| position)
    }

    fn remove_victim(&mut self, position: IndexPosition) {
        self.remove_as(Classes::EVICTED, "evicted", position);
    }
}
