//! Checks that no engine raises one of its internal alarms, because every alarm indicates a bug.

use super::Finding;
use crate::cases::Checker;
use crate::cluster::Cluster;

pub(crate) fn silent(cluster: &Cluster) -> Finding {
    for (node, sim) in &cluster.nodes {
        let stats = sim.engine.view().stats();
        cluster.cases.judge(Checker::Alarms);
        let alarms = [
            ("digest_mismatches", stats.digest_mismatches),
            ("snapshot_mismatches", stats.snapshot_mismatches),
            ("invariant_alarms", stats.invariant_alarms),
            ("frames_broken", stats.frames_broken),
        ];
        if let Some((name, count)) = alarms.into_iter().find(|(_, count)| *count > 0) {
            return Err(format!("{node}: {name} {count}"));
        }
    }
    Ok(())
}
