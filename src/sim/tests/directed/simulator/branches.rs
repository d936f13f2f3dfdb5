//! Which acknowledged operations each side of a split cluster must keep.

use ringdove_core::table::{ClusterSettings, Survival};
use ringdove_sim::branches::Branches;
use ringdove_sim::cluster::Cluster;
use ringdove_sim::testing::{SECOND_US, formed};

/// Regression test. One node acknowledged an operation alone while the other was deposed and paused. After the
/// first node had moved to a later incarnation, the deposed node seemed to be primary again, and was wrongly
/// expected to have the operation.
#[test]
fn a_deposed_node_does_not_count_as_primary_again() {
    let settings =
        ClusterSettings { partitions: 4, replicas: 2, min_copies: 2, survival: Survival::Takeover };
    let (mut cluster, nodes) = formed(71, settings, 2);
    // Wait until both nodes are primaries of some partitions.
    cluster.run(2 * SECOND_US);
    let (mut branches, table) = (Branches::default(), cluster.agreed().expect("a table").clone());
    let leader = cluster.latest_log().and_then(|log| log.leader).expect("a leader");
    let away = *nodes.iter().find(|&&node| node != leader).expect("two nodes");
    let mut led = table.partition_ids().filter(|id| table.partitions[id.index()].primary == away);
    let partition = led.next().expect("balance");
    let first = table.incarnation;
    branches.observe(&cluster);
    cluster.pause(away, 20 * SECOND_US);
    let alone = |cluster: &Cluster| {
        cluster.agreed().is_some_and(|table| table.partitions.iter().all(|it| it.isr == [leader]))
    };
    assert!(cluster.run_until(15 * SECOND_US, alone), "{:?}", cluster.agreed());
    branches.observe(&cluster);
    let mark = branches.acknowledged(&cluster, leader, partition);
    assert_eq!(mark.primary, Some(leader));
    let newcomer = cluster.start();
    let two = |cluster: &Cluster| {
        cluster.agreed().is_some_and(|table| table.partitions.iter().all(|it| it.isr.len() == 2))
    };
    assert!(cluster.run_until(10 * SECOND_US, two), "{:?}", cluster.agreed());
    branches.observe(&cluster);
    for other in [leader, newcomer] {
        cluster.network.cut(away, other);
        cluster.network.cut(other, away);
    }
    cluster.crash(leader);
    for _ in 0..400 {
        cluster.run(100_000);
        branches.observe(&cluster);
    }
    let lives = [newcomer, away].map(|node| cluster.engine(node).table().incarnation);
    assert!(lives.iter().all(|&life| life > first) && lives[0] != lives[1], "{lives:?}");
    assert!(branches.is_part_of(&mark, lives[0]), "it was handed on");
    assert!(!branches.is_part_of(&mark, lives[1]), "it never was there");
}
