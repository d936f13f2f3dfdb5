//! Kills one node while clients write.

use crate::cluster::Cluster;
use crate::load::{Load, touch_everything};
use std::time::Duration;

/// The target for a failover is 6 s. This limit adds a margin for unoptimised builds on a busy machine.
pub const SERVED_AGAIN: Duration = Duration::from_secs(10);

/// Kills one of the nodes under load, and checks that the others have every acknowledged write.
pub fn survive(cluster: &mut Cluster, label: &str, victim: usize) {
    let load = Load::start(&cluster.resp());
    load.run(500);
    let killed = cluster.nodes.remove(victim).kill();
    touch_everything(&format!("{label}:touch"), cluster.nodes[0].resp);
    let served = killed.elapsed();
    println!("{label}: everything served {served:?} after the kill");
    load.run(500);
    let written = load.finish();
    written.check(cluster.nodes[0].resp);
    written.check(cluster.nodes[1].resp);
    // Replicas must be rebuilt even when no more writes arrive.
    let healed = cluster.settle();
    println!("{label}: copies full again {healed:?} later");
    assert!(served < SERVED_AGAIN, "served again after {served:?}");
    for node in &cluster.nodes {
        written.check(node.resp);
    }
}
