//! Scenarios in which nodes are stopped gracefully and replaced.

use super::{NAMES, ms, secs};
use crate::faults::rows::Row;
use crate::faults::stage::{Done, Stage};
use crate::hosts::SERVICE;
use crate::operations::allowance::allowance;
use rustix::process::Signal;
use std::time::{Duration, Instant};

/// The nodes' `--drain-timeout`.
const DRAIN: Duration = secs(60);

pub static SCENARIOS: &[Row] = &[
    Row {
        name: "replace-all-after",
        title: "all three nodes are stopped, three new ones start 0.2 s after",
        act: |stage| replace_all(stage, Order::StopFirst(ms(200))),
        ..REPLACE
    },
    Row {
        name: "replace-all-0.05s",
        title: "the new ones start 0.05 s before",
        act: |stage| replace_all(stage, Order::StartFirst(ms(50))),
        ..REPLACE
    },
    Row {
        name: "replace-all-0.5s",
        title: "the new ones start 0.5 s before",
        act: |stage| replace_all(stage, Order::StartFirst(ms(500))),
        ..REPLACE
    },
    Row {
        name: "replace-all-2s",
        title: "the new ones start 2 s before",
        act: |stage| replace_all(stage, Order::StartFirst(secs(2))),
        ..REPLACE
    },
];

const REPLACE: Row = Row { hosts: 6, ..NAMES };

enum Order {
    StopFirst(Duration),
    StartFirst(Duration),
}

/// Replaces all nodes at once with three nodes at new addresses. All nodes use the same host name as their
/// seed.
fn replace_all(stage: &mut Stage, order: Order) -> Done {
    for host in 0..6 {
        stage.seed_by_name(host, &[0, 1, 2])?;
    }
    stage.start(0..3, Duration::ZERO);
    stage.settle()?;
    stage.write_keys(stage.either(5_000, 20_000), 500)?;
    match order {
        Order::StopFirst(apart) => {
            stop_old(stage);
            stage.pause_for(apart);
            start_new(stage)?;
        }
        Order::StartFirst(apart) => {
            start_new(stage)?;
            stage.pause_for(apart);
            stop_old(stage);
        }
    }
    let asked = Instant::now();
    for host in 0..3 {
        let status = stage.hosts.wait_for_end(host, allowance(DRAIN))?;
        stage.mark(format_args!("p{} ended: {status}", host + 1));
        if !status.success() {
            stage.breach(format!("p{} ended with {status}", host + 1));
        }
    }
    stage.report.figure("old nodes gone s", asked.elapsed().as_secs_f64());
    stage.recover()?;
    stage.check_keys()
}

fn stop_old(stage: &mut Stage) {
    stage.mark("SIGTERM to all three nodes");
    (0..3).for_each(|host| stage.hosts.at(host).signal(Signal::TERM));
}

fn start_new(stage: &mut Stage) -> Done {
    for host in 0..6 {
        stage.hosts.network.resolve(host, SERVICE, &[0, 1, 2, 3, 4, 5])?;
    }
    stage.start(3..6, Duration::ZERO);
    Ok(())
}
