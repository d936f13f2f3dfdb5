//! Gives two nodes a second connection. The cluster promises that clients notice nothing, so this fault accompanies all others.

use super::Faults;
use crate::cluster::Cluster;
use crate::random::Random;
use ringdove_core::ids::NodeId;

impl Faults {
    /// Lets the dials of two linked nodes cross, or lets a late dial arrive. Returns the time until the next call.
    pub fn cross_dials(&mut self, cluster: &mut Cluster, random: &mut Random) -> u64 {
        let node: Option<NodeId> = random.pick(&cluster.live());
        if let Some(node) = node
            && let Some(peer) = random.pick(&cluster.network.neighbours(node))
            && cluster.can_communicate(node, peer)
        {
            let (kind, spread_us) = (random.below(4), 2 * cluster.network.config.delay_us_max);
            tracing::info!(at_us = cluster.now().mono_us, %node, %peer, kind, "fault: crossed dials");
            self.counts.crossed_dials += 1;
            if kind < 2 {
                cluster.break_link(node, peer);
                cluster.dial(peer, node, random.between(1, spread_us), true);
            }
            cluster.dial(node, peer, random.between(1, spread_us), kind < 3);
        }
        random.between(100_000, 5_000_000)
    }
}
