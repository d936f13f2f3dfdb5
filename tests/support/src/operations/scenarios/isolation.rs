//! Nodes that are restarted where they can't reach the others.

use super::{Needs, PLAIN, Scenario, ms, secs};
use crate::hosts::SERVICE;
use crate::operations::trial::{Done, Trial};
use std::time::{Duration, Instant};

pub static SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "isolated-restart",
        title: "a node behind one host name restarts without network for 12 s",
        needs: Needs::Names,
        act: isolated_restart,
        ..PLAIN
    },
    Scenario {
        name: "first-restart",
        title: "the first of three nodes with the same seeds is down for 15 s",
        act: |trial| first_restart(trial, &[0, 1, 2]),
        ..PLAIN
    },
    Scenario {
        name: "first-restart-alone",
        title: "the same without a seed: it is alone until the others find it",
        act: |trial| first_restart(trial, &[]),
        ..PLAIN
    },
];

fn isolated_restart(trial: &mut Trial) -> Done {
    for host in 0..3 {
        trial.hosts.network.resolve(host, SERVICE, &[0, 1, 2])?;
        trial.hosts.add_flags(host, &["--seed", &format!("{SERVICE}:7379")]);
    }
    trial.start(0..3, Duration::ZERO);
    trial.settle()?;
    trial.write_keys(2_000, 100)?;
    let leader = trial.hosts.status(0)?.leader;
    let is_ordinary = |&host: &usize| {
        let formed = trial.hosts.log(host).iter().any(|line| line.contains("forming"));
        !formed && trial.hosts.status(host).is_ok_and(|status| Some(status.node) != leader)
    };
    let victim = (0..3).find(is_ordinary).ok_or("each node leads or has formed a cluster")?;
    trial.kill(&[victim]);
    let clients = trial.clients(&[victim], 2, ms(40));
    trial.hosts.network.cut(|from, to| from == victim || to == victim)?;
    trial.pause(secs(1));
    trial.start([victim], Duration::ZERO);
    let restarted = Instant::now();
    while restarted.elapsed() < secs(12) {
        if trial.hosts.is_ready(victim).is_ok() {
            let after = restarted.elapsed().as_secs_f64();
            trial.fault(format!("p{} is ready {after:.1} s after its restart without network", victim + 1));
            break;
        }
        trial.pause(ms(100));
    }
    trial.pause(secs(12).saturating_sub(restarted.elapsed()));
    trial.hosts.network.cut(|_, _| false)?;
    trial.step("the network is back");
    trial.recover()?;
    let requests = clients.stop();
    trial.check_requests(&requests)?;
    trial.check_keys()
}

/// Restarts the first node. All nodes use `seeds`. If `seeds` is empty, the other nodes use the first node as
/// their seed.
fn first_restart(trial: &mut Trial, seeds: &[usize]) -> Done {
    trial.hosts.add_seeds(0, seeds);
    for host in [1, 2] {
        trial.hosts.add_seeds(host, if seeds.is_empty() { &[0] } else { seeds });
    }
    trial.start(0..3, ms(200));
    trial.settle()?;
    trial.write_keys(2_000, 100)?;
    let clients = trial.clients(&[0], 4, ms(10));
    trial.pause(secs(1));
    trial.kill(&[0]);
    trial.pause(secs(15));
    trial.start([0], Duration::ZERO);
    trial.recover()?;
    let requests = clients.stop();
    trial.check_requests(&requests)?;
    trial.check_keys()
}
