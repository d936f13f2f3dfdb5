//! Outages that raise the question of a new incarnation: a paused node is left alone, or voters lose their Raft logs.
//! Every directory returns with its data, so no acknowledged write may be lost.

use super::Faults;
use crate::cluster::Cluster;
use ringdove_core::ids::NodeId;
use ringdove_core::loss::Loss;
use ringdove_engine::node::Remedy;

const SECOND_US: u64 = 1_000_000;
/// How long the other nodes continue without the paused one.
const WITHOUT_US: u64 = 7 * SECOND_US;

/// The state of an outage that takes several steps.
#[derive(Clone, Copy, Debug)]
pub(super) enum Episode {
    /// This node is paused. All others will be killed before it resumes.
    Paused(NodeId),
    /// The nodes are restarting, and an operator runs the command that they name.
    LostLogs,
}

impl Faults {
    /// Begins an episode in a calm cluster. Returns its state, and the time until its next step.
    pub(super) fn begin_episode(&mut self, cluster: &mut Cluster, live: &[NodeId]) -> (Option<Episode>, u64) {
        let now_us = cluster.now().mono_us;
        // If the only voter were paused, its peer would take over, and the two would be split.
        let may_pause = |node: &NodeId| live.len() > 2 || !cluster.engine(*node).is_leading();
        let candidates: Vec<NodeId> = live.iter().copied().filter(may_pause).collect();
        if cluster.random.per_million(500_000)
            && let Some(node) = cluster.random.pick(&candidates)
        {
            self.pause(cluster, &[node], WITHOUT_US + SECOND_US);
            return (Some(Episode::Paused(node)), WITHOUT_US);
        }
        for &node in live {
            let Some(node_spec) = self.kill_one(cluster, node) else { continue };
            self.restarts.push((now_us + cluster.random.between(10_000, 2 * SECOND_US), node_spec));
            if cluster.random.per_million(700_000)
                && let Some(disk) = cluster.disks.get_mut(&node_spec.machine)
            {
                disk.voter_state = None;
                self.counts.lost_logs += 1;
                tracing::info!(at_us = now_us, machine = node_spec.machine, "fault: Raft log deleted");
            }
        }
        (Some(Episode::LostLogs), 3 * SECOND_US)
    }

    /// Takes the next step of an episode. Returns its new state unless it is over, and the time until the next step.
    pub(super) fn continue_episode(
        &mut self,
        cluster: &mut Cluster,
        episode: Episode,
    ) -> (Option<Episode>, u64) {
        let (now_us, live) = (cluster.now().mono_us, cluster.live());
        match episode {
            Episode::Paused(paused) => {
                self.counts.stale_minorities += 1;
                for node in live.into_iter().filter(|&node| node != paused) {
                    let back_us = now_us + cluster.random.between(15 * SECOND_US, 22 * SECOND_US);
                    let node_spec = self.kill_one(cluster, node);
                    self.restarts.extend(node_spec.map(|node_spec| (back_us, node_spec)));
                }
                (None, 25 * SECOND_US)
            }
            Episode::LostLogs if live.iter().all(|&node| !cluster.engine(node).is_loading()) => {
                (None, 5 * SECOND_US)
            }
            Episode::LostLogs => {
                for node in live {
                    if cluster.engine(node).remedy() == Some(Remedy::LostLogs) {
                        // All nodes but one refuse the command.
                        cluster.input(node, |engine, now| engine.accept_loss(now, Loss::Members).is_ok());
                    }
                }
                (Some(episode), SECOND_US)
            }
        }
    }
}
