//! Scenarios in which two clusters share a secret, and one cluster reuses an address of the other.

use super::{PLAIN, Scenario, secs};
use crate::operations::allowance::allowance;
use crate::operations::trial::{Done, RECOVERY, Trial};
use rustix::process::Signal;
use std::time::Duration;

pub static SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "reused-address",
        title: "a node of another cluster with the same secret takes the address of a dead node",
        hosts: 5,
        act: |trial| reused_address(trial, false),
        ..PLAIN
    },
    Scenario {
        name: "reused-address-named",
        title: "the same, and each cluster has a name",
        hosts: 5,
        act: |trial| reused_address(trial, true),
        ..PLAIN
    },
];

/// The hosts of each cluster, and the host whose address both use.
const FIRST: [usize; 3] = [0, 1, 2];
const SECOND: [usize; 2] = [3, 4];
const SHARED: usize = 2;

fn reused_address(trial: &mut Trial, named: bool) -> Done {
    for (name, hosts) in [("first", &FIRST[..]), ("second", &SECOND[..])] {
        for &host in hosts {
            trial.hosts.add_seeds(host, hosts);
            if named {
                trial.hosts.add_flags(host, &["--cluster", name]);
            }
        }
    }
    trial.start(FIRST.into_iter().chain(SECOND), Duration::ZERO);
    trial.wait("both clusters", secs(30), |hosts| {
        hosts.are_one_cluster(&FIRST)?;
        hosts.are_one_cluster(&SECOND)
    })?;
    let own = trial.hosts.command_lines[SHARED].clone();
    for round in 0..trial.either(1, 3) {
        trial.kill(&[SHARED]);
        trial.pause(secs(8));
        trial.hosts.command_lines[SHARED] = trial.hosts.command_lines[SECOND[0]].clone();
        // In every second round, pause the new node's seeds, so that they answer late.
        let is_late = round % 2 == 1;
        if is_late {
            SECOND.iter().for_each(|&host| trial.hosts.pause(host));
        }
        trial.start([SHARED], Duration::ZERO);
        if is_late {
            trial.pause(secs(2));
            SECOND.iter().for_each(|&host| trial.hosts.resume(host));
        }
        joins(trial, "a node with the seeds of the second cluster", SECOND[0], FIRST[0])?;
        trial.hosts.at(SHARED).signal(Signal::TERM);
        trial.hosts.wait_for_end(SHARED, allowance(secs(60)))?;
        trial.hosts.command_lines[SHARED] = own.clone();
        trial.start([SHARED], Duration::ZERO);
        joins(trial, "a node with the seeds of the first cluster", FIRST[0], SECOND[0])?;
    }
    Ok(())
}

/// Waits until the node at the shared address is ready. It must have joined the cluster of host `its`, and
/// not the cluster of host `other`.
fn joins(trial: &mut Trial, what: &str, its: usize, other: usize) -> Done {
    let mut incarnation = 0;
    trial.wait(what, RECOVERY, |hosts| {
        hosts.is_ready(SHARED)?;
        incarnation = hosts.status(SHARED)?.incarnation;
        Ok(())
    })?;
    trial.step(format_args!("{what} is ready in cluster {incarnation:016x}"));
    if incarnation == trial.hosts.status(other)?.incarnation {
        trial.fault(format!("{what} joined the other one"));
    } else if incarnation != trial.hosts.status(its)?.incarnation {
        trial.fault(format!("{what} is ready in a cluster of its own"));
    }
    Ok(())
}
