//! Nodes join, leave, die and restart from disk while clients write.

use ringdove_testkit::cluster::{Cluster, HEAL_DEADLINE};
use ringdove_testkit::failover::survive;
use ringdove_testkit::load::Load;
use ringdove_testkit::outages::{KILLED, Outages};

#[test]
fn joins_and_graceful_leaves_cost_no_client_an_error() {
    let mut cluster = Cluster::start(2);
    // The clients use the first node, which never leaves.
    let stays = cluster.nodes[0].resp;
    let load = Load::start(&[stays, stays, stays]);
    load.run(500);
    cluster.add();
    cluster.settle();
    load.run(300);
    cluster.add();
    cluster.settle();
    load.run(300);
    for _ in 0..2 {
        let mut leaver = cluster.nodes.remove(1);
        leaver.stop(HEAL_DEADLINE);
        cluster.settle();
        load.run(300);
    }
    let written = load.finish();
    for node in &cluster.nodes {
        written.check_untroubled(node.resp);
    }
}

#[test]
fn killing_the_leader_then_another_voter_loses_nothing() {
    let mut cluster = Cluster::start(3);
    let leader = cluster.leader();
    survive(&mut cluster, "leader", leader);
    // A new node replaces the dead one before the next is killed.
    cluster.add();
    cluster.settle();
    let leader = cluster.nodes[cluster.leader()].node.clone();
    let voter = cluster.find(|member| member.voter && member.node != leader);
    survive(&mut cluster, "voter", voter);
}

#[test]
fn a_cluster_returns_with_every_acknowledged_write() {
    Outages { nodes: 3, rounds: 1, ..KILLED }.run();
}
