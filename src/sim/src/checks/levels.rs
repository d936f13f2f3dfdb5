//! Checks for clusters whose members run different builds.

use super::Finding;
use crate::cluster::Cluster;

/// No member is in a cluster whose level its build doesn't support.
pub(super) fn supported(cluster: &Cluster) -> Finding {
    let live = cluster.live();
    for &node in &live {
        let table = cluster.engine(node).table();
        let knows = |other: &&ringdove_core::ids::NodeId| {
            table.is_live(**other) && cluster.engine(**other).level_max() < table.level
        };
        if let Some(outdated) = live.iter().find(knows) {
            return Err(format!(
                "{node} is at level {}, which its member {outdated} doesn't support",
                table.level
            ));
        }
    }
    Ok(())
}
