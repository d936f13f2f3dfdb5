//! Nodes with data folders: any number of them is killed, at any time, and all return. If they always sync, machines lose
//! power, too. Nothing that was acknowledged is lost, and the cluster recovers by itself.

use super::Faults;
use crate::engine::ids::NodeId;
use crate::sim::cluster::Cluster;

impl Faults {
    pub(super) fn act_with_outages(&mut self, cluster: &mut Cluster) -> u64 {
        let now_us = cluster.now().mono_us;
        let live = cluster.live();
        let left_us = self.end_us.saturating_sub(now_us);
        let by_majority = cluster.agreed().is_some_and(|table| table.ever_three);
        match cluster.random.below(100) {
            0..45 if !live.is_empty() && (by_majority || self.terms.nodes < 3) => {
                let share = [200_000, 500_000, 1_000_000][cluster.random.below(3) as usize];
                let doomed: Vec<NodeId> =
                    live.iter().copied().filter(|_| cluster.random.per_million(share)).collect();
                self.crashed_us = now_us;
                let lose_power = cluster.always_syncs && cluster.random.per_million(500_000);
                for node in doomed {
                    let seat = self.kill_one(cluster, node);
                    if lose_power {
                        cluster.cut_power(node);
                        self.counts.power_cuts += 1;
                    }
                    let away_us = [1_000_000, 5_000_000, 25_000_000][cluster.random.below(3) as usize];
                    let back_us = now_us + cluster.random.between(10_000, away_us);
                    self.restarts.extend(seat.map(|seat| (back_us, seat)));
                }
            }
            // A pause or a cut would make two clusters of two nodes.
            45..65 if by_majority => {
                let us = cluster.random.between(500_000, 10_000_000);
                self.pause(cluster, &live, us);
            }
            65..85 if by_majority && self.cuts_until_us == 0 => self.cut(cluster, &live, left_us),
            85..95 => self.nuisance(cluster, &live),
            _ => {}
        }
        cluster.random.between(300_000, 8_000_000)
    }
}
