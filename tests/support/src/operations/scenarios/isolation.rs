//! Nodes that are restarted where they can't reach the others.

use super::{NAMES, PLAIN, ms, secs};
use crate::faults::rows::Row;
use crate::faults::stage::{Done, Stage};
use std::time::{Duration, Instant};

pub static SCENARIOS: &[Row] = &[
    Row {
        name: "isolated-restart",
        title: "a node behind one host name restarts without network for 12 s",
        act: isolated_restart,
        ..NAMES
    },
    Row {
        name: "first-restart",
        title: "the first of three nodes with the same seeds is down for 15 s",
        act: |stage| first_restart(stage, &[0, 1, 2]),
        ..PLAIN
    },
    Row {
        name: "first-restart-alone",
        title: "the same without a seed: it is alone until the others find it",
        act: |stage| first_restart(stage, &[]),
        ..PLAIN
    },
];

fn isolated_restart(stage: &mut Stage) -> Done {
    for host in 0..3 {
        stage.seed_by_name(host, &[0, 1, 2])?;
    }
    stage.start(0..3, Duration::ZERO);
    stage.settle()?;
    stage.write_keys(2_000, 100)?;
    let leader = stage.hosts.status(0)?.leader;
    let is_ordinary = |&host: &usize| {
        let formed = stage.hosts.log(host).iter().any(|line| line.contains("forming"));
        !formed && stage.hosts.status(host).is_ok_and(|status| Some(status.node) != leader)
    };
    let victim = (0..3).find(is_ordinary).ok_or("each node leads or has formed a cluster")?;
    stage.kill(&[victim]);
    let clients = stage.clients(&[victim], 2, ms(40));
    stage.hosts.network.cut(|from, to| from == victim || to == victim)?;
    stage.pause_for(secs(1));
    stage.start([victim], Duration::ZERO);
    let restarted = Instant::now();
    while restarted.elapsed() < secs(12) {
        if stage.hosts.is_ready(victim).is_ok() {
            let after = restarted.elapsed().as_secs_f64();
            stage.breach(format!("p{} is ready {after:.1} s after its restart without network", victim + 1));
            break;
        }
        stage.pause_for(ms(100));
    }
    stage.pause_for(secs(12).saturating_sub(restarted.elapsed()));
    stage.hosts.network.cut(|_, _| false)?;
    stage.mark("the network is back");
    stage.recover()?;
    drop(clients);
    stage.check_keys()
}

/// Restarts the first node. All nodes use `seeds`. If `seeds` is empty, the other nodes use the first node as
/// their seed.
fn first_restart(stage: &mut Stage, seeds: &[usize]) -> Done {
    stage.hosts.add_seeds(0, seeds);
    for host in [1, 2] {
        stage.hosts.add_seeds(host, if seeds.is_empty() { &[0] } else { seeds });
    }
    stage.start(0..3, ms(200));
    stage.settle()?;
    stage.write_keys(2_000, 100)?;
    let clients = stage.clients(&[0], 4, ms(10));
    stage.pause_for(secs(1));
    stage.kill(&[0]);
    stage.pause_for(secs(15));
    stage.start([0], Duration::ZERO);
    stage.recover()?;
    drop(clients);
    stage.check_keys()
}
