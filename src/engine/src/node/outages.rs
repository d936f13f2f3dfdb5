//! Tracks how long each partition has been unavailable, as seen from this node.
//!
//! The timeout applies to the partition, not to each request: once the partition has not been served for
//! that time, further requests are refused at once instead of waiting in vain.

use ringdove_core::ids::PartitionId;
use ringdove_core::outcome::Unavailable;
use std::collections::BTreeMap;

/// The maximum time counted between two checks, so that a pause of this process doesn't count as an outage.
const BETWEEN_LOOKS_US_MAX: u64 = 250_000;

/// The partitions that are unavailable, entirely or for writes, and for how long.
#[derive(Debug, Default)]
pub struct Outages {
    looked_us: u64,
    known: BTreeMap<PartitionId, Outage>,
}

#[derive(Clone, Copy, Debug)]
struct Outage {
    /// Whether only writes are refused.
    writes_only: bool,
    lasted_us: u64,
}

fn only_writes(reason: Unavailable) -> bool {
    reason == Unavailable::NoReplicas
}

impl Outages {
    /// Updates the outages. `unserved` lists all partitions that are unavailable now, with the reason. A partition that
    /// was also unavailable at the last check counts as unavailable for the time in between.
    pub fn look(&mut self, now_us: u64, unserved: impl IntoIterator<Item = (PartitionId, Unavailable)>) {
        let passed_us = now_us.saturating_sub(self.looked_us).min(BETWEEN_LOOKS_US_MAX);
        self.looked_us = now_us;
        let before = std::mem::take(&mut self.known);
        let outage = |id: PartitionId, reason: Unavailable| {
            let writes_only = only_writes(reason);
            let known = before.get(&id).filter(|known| known.writes_only == writes_only);
            Outage { writes_only, lasted_us: known.map_or(0, |known| known.lasted_us + passed_us) }
        };
        self.known = unserved.into_iter().map(|(id, reason)| (id, outage(id, reason))).collect();
    }

    /// For how long a partition had not been served at the last check, for a reason of this kind.
    pub fn lasted_us(&self, partition: PartitionId, reason: Unavailable) -> u64 {
        let known = self.known.get(&partition).filter(|known| known.writes_only == only_writes(reason));
        known.map_or(0, |known| known.lasted_us)
    }

    /// Keeps only the outages of partitions for which `is_known` is true. The others count as served until the next
    /// check.
    pub fn retain(&mut self, is_known: impl Fn(PartitionId) -> bool) {
        self.known.retain(|&id, _| is_known(id));
    }

    /// The partitions that were not served at the last check.
    pub fn partitions(&self) -> impl Iterator<Item = PartitionId> {
        self.known.keys().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_outage_lasts_from_look_to_look_and_a_pause_counts_for_little() {
        let (none, short) = (Unavailable::NoPrimary, Unavailable::NoReplicas);
        let both = [(PartitionId(1), none), (PartitionId(2), none)];
        let mut outages = Outages::default();
        let lasted_us = |outages: &Outages| both.map(|(id, reason)| outages.lasted_us(id, reason));
        for look in 1..=11 {
            outages.look(look * 100_000, both);
        }
        assert_eq!(lasted_us(&outages), [1_000_000; 2]);
        outages.look(1_200_000, [(PartitionId(2), none)]);
        assert_eq!(lasted_us(&outages), [0, 1_100_000]);
        outages.look(60_000_000, both);
        assert_eq!(lasted_us(&outages), [0, 1_100_000 + BETWEEN_LOOKS_US_MAX]);
        // Reads are served again, writes are not.
        outages.look(60_100_000, [(PartitionId(2), short)]);
        assert_eq!(lasted_us(&outages), [0, 0]);
        assert_eq!(outages.lasted_us(PartitionId(2), short), 0);
    }
}
