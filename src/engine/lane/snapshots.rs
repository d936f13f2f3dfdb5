//! How fast snapshots are sent: a window per node, and a budget for all.

use crate::engine::config::EngineConfig;
use crate::engine::ids::NodeId;
use std::collections::BTreeMap;

/// Snapshot bytes in flight, and when the budget covers those sent so far.
#[derive(Debug, Default)]
pub struct SnapshotPace {
    in_flight: BTreeMap<NodeId, usize>,
    /// When the budget covers everything sent so far.
    paid_us: u64,
}

impl SnapshotPace {
    /// Whether the budget of snapshot bytes, and the window to `node`, have room.
    pub fn has_room(&self, now_us: u64, config: &EngineConfig, node: NodeId) -> bool {
        // Chunks are sent on ticks: the budget until the next one may be used at once.
        const AHEAD_US: u64 = 20_000;
        let is_affordable = self.paid_us <= now_us + AHEAD_US;
        let in_flight = self.in_flight.get(&node).copied().unwrap_or(0);
        is_affordable && in_flight < config.snapshot_window_bytes / config.lanes.max(1)
    }

    /// A chunk of `sent` bytes leaves for `node`. It takes `bytes` of the window.
    pub fn sent(&mut self, now_us: u64, config: &EngineConfig, node: NodeId, bytes: usize, sent: usize) {
        *self.in_flight.entry(node).or_default() += bytes;
        let bytes_per_s = config.snapshot_bytes_per_s.div_ceil(config.lanes.max(1) as u64);
        if let Some(cost_us) = (sent as u64 * 1_000_000).checked_div(bytes_per_s) {
            self.paid_us = self.paid_us.max(now_us) + cost_us;
        }
    }

    /// A chunk was applied at `node`, or will never be.
    pub fn landed(&mut self, node: NodeId, bytes: usize) {
        if let Some(in_flight) = self.in_flight.get_mut(&node) {
            *in_flight = in_flight.saturating_sub(bytes);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn snapshots_keep_to_their_budget_and_windows() {
        let mut config = EngineConfig {
            snapshot_bytes_per_s: 1_000_000,
            snapshot_window_bytes: 50_000,
            ..EngineConfig::default()
        };
        let mut pace = SnapshotPace::default();
        let (mut sent, chunk, mut now_us) = (0u64, 10_000usize, 0);
        for tick in 0..100 {
            now_us = 1_000_000 + tick * 20_000;
            // Two receivers share the budget.
            for node in [NodeId(2), NodeId(3)] {
                while pace.has_room(now_us, &config, node) {
                    pace.sent(now_us, &config, node, 2 * chunk, chunk);
                    pace.landed(node, 2 * chunk);
                    sent += chunk as u64;
                }
            }
        }
        assert!((1_900_000..=2_100_000).contains(&sent), "{sent} bytes in two seconds");
        now_us += 60_000_000;
        config.snapshot_bytes_per_s = 0;
        for _ in 0..5 {
            assert!(pace.has_room(now_us, &config, NodeId(2)));
            pace.sent(now_us, &config, NodeId(2), chunk, 1);
        }
        assert!(!pace.has_room(now_us, &config, NodeId(2)), "the window is full");
        assert!(pace.has_room(now_us, &config, NodeId(3)));
    }
}
