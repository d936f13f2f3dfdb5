//! Checks for clusters whose members run different builds. Each build supports a range of *levels*, which are numbered
//! sets of protocol features.

use super::Finding;
use crate::cases::Checker;
use crate::cluster::Cluster;

/// Checks that the build of every member supports the level of the member's cluster.
pub(super) fn supported(cluster: &Cluster) -> Finding {
    let live = cluster.live();
    for &node in &live {
        let table = cluster.engine(node).table();
        cluster.cases.judge(Checker::Levels);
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
