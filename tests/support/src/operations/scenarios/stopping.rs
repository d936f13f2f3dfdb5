//! Scenarios in which nodes are stopped gracefully and replaced.

use super::{Needs, PLAIN, Scenario, ms, secs};
use crate::hosts::SERVICE;
use crate::operations::allowance::allowance;
use crate::operations::trial::{Done, Trial};
use rustix::process::Signal;
use std::time::{Duration, Instant};

/// The nodes' `--drain-timeout`.
const DRAIN: Duration = secs(60);

pub static SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "replace-all-after",
        title: "all three nodes are stopped, three new ones start 0.2 s after",
        act: |trial| replace_all(trial, Order::StopFirst(ms(200))),
        ..REPLACE
    },
    Scenario {
        name: "replace-all-0.05s",
        title: "the new ones start 0.05 s before",
        act: |trial| replace_all(trial, Order::StartFirst(ms(50))),
        ..REPLACE
    },
    Scenario {
        name: "replace-all-0.5s",
        title: "the new ones start 0.5 s before",
        act: |trial| replace_all(trial, Order::StartFirst(ms(500))),
        ..REPLACE
    },
    Scenario {
        name: "replace-all-2s",
        title: "the new ones start 2 s before",
        act: |trial| replace_all(trial, Order::StartFirst(secs(2))),
        ..REPLACE
    },
];

const REPLACE: Scenario = Scenario { hosts: 6, needs: Needs::Names, ..PLAIN };

enum Order {
    StopFirst(Duration),
    StartFirst(Duration),
}

/// Replaces all nodes at once with three nodes at new addresses. All nodes use the same host name as their
/// seed.
fn replace_all(trial: &mut Trial, order: Order) -> Done {
    for host in 0..6 {
        trial.hosts.network.resolve(host, SERVICE, &[0, 1, 2])?;
        trial.hosts.add_flags(host, &["--seed", &format!("{SERVICE}:7379")]);
    }
    trial.start(0..3, Duration::ZERO);
    trial.settle()?;
    trial.write_keys(trial.either(5_000, 20_000), 500)?;
    match order {
        Order::StopFirst(apart) => {
            stop_old(trial);
            trial.pause(apart);
            start_new(trial)?;
        }
        Order::StartFirst(apart) => {
            start_new(trial)?;
            trial.pause(apart);
            stop_old(trial);
        }
    }
    let asked = Instant::now();
    for host in 0..3 {
        let status = trial.hosts.wait_for_end(host, allowance(DRAIN))?;
        trial.step(format_args!("p{} ended: {status}", host + 1));
        if !status.success() {
            trial.fault(format!("p{} ended with {status}", host + 1));
        }
    }
    trial.figure("old nodes gone s", asked.elapsed().as_secs_f64());
    trial.recover()?;
    trial.check_keys()
}

fn stop_old(trial: &mut Trial) {
    trial.step("SIGTERM to all three nodes");
    (0..3).for_each(|host| trial.hosts.at(host).signal(Signal::TERM));
}

fn start_new(trial: &mut Trial) -> Done {
    for host in 0..6 {
        trial.hosts.network.resolve(host, SERVICE, &[0, 1, 2, 3, 4, 5])?;
    }
    trial.start(3..6, Duration::ZERO);
    Ok(())
}
