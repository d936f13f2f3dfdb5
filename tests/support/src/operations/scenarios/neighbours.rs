//! Scenarios in which two clusters share a secret, and one cluster reuses an address of the other.

use super::{PLAIN, secs};
use crate::faults::keys::Keys;
use crate::faults::rows::Row;
use crate::faults::stage::{Done, Stage};
use crate::operations::steps::RECOVERY;
use std::time::Duration;

pub static SCENARIOS: &[Row] = &[
    Row {
        name: "reused-address",
        title: "a node of another cluster with the same secret takes the address of a dead node",
        hosts: 5,
        act: |stage| reused_address(stage, false),
        ..PLAIN
    },
    Row {
        name: "reused-address-named",
        title: "the same, and each cluster has a name",
        hosts: 5,
        act: |stage| reused_address(stage, true),
        ..PLAIN
    },
];

/// The hosts of each cluster, and the host whose address both use.
const FIRST: [usize; 3] = [0, 1, 2];
const SECOND: [usize; 2] = [3, 4];
const SHARED: usize = 2;

fn reused_address(stage: &mut Stage, named: bool) -> Done {
    for (name, hosts) in [("first", &FIRST[..]), ("second", &SECOND[..])] {
        for &host in hosts {
            stage.hosts.add_seeds(host, hosts);
            if named {
                stage.hosts.add_flags(host, &["--cluster", name]);
            }
        }
    }
    stage.start(FIRST.into_iter().chain(SECOND), Duration::ZERO);
    stage.wait("both clusters", secs(30), |hosts| {
        hosts.are_one_cluster(&FIRST)?;
        hosts.are_one_cluster(&SECOND)
    })?;
    // An unnamed cluster that has never held data gives way to the cluster of its seed, by design.
    for host in [FIRST[0], SECOND[0]].into_iter().filter(|_| !named) {
        Keys { count: 100, value_bytes: 10 }.write(stage.hosts.resp(host), &[])?;
    }
    let own = stage.hosts.command_lines[SHARED].clone();
    for round in 0..stage.either(1, 3) {
        stage.kill(&[SHARED]);
        stage.pause_for(secs(8));
        stage.hosts.command_lines[SHARED] = stage.hosts.command_lines[SECOND[0]].clone();
        // In every second round, pause the new node's seeds, so that they answer late.
        let is_late = round % 2 == 1;
        if is_late {
            SECOND.iter().for_each(|&host| stage.hosts.pause(host));
        }
        stage.start([SHARED], Duration::ZERO);
        if is_late {
            stage.pause_for(secs(2));
            SECOND.iter().for_each(|&host| stage.hosts.resume(host));
        }
        joins(stage, "a node with the seeds of the second cluster", SECOND[0], FIRST[0])?;
        stage.stop(SHARED, secs(60))?;
        stage.hosts.command_lines[SHARED] = own.clone();
        stage.start([SHARED], Duration::ZERO);
        joins(stage, "a node with the seeds of the first cluster", FIRST[0], SECOND[0])?;
    }
    Ok(())
}

/// Waits until the node at the shared address is ready. It must have joined the cluster of host `its`, and
/// not the cluster of host `other`.
fn joins(stage: &mut Stage, what: &str, its: usize, other: usize) -> Done {
    let mut incarnation = 0;
    stage.wait(what, RECOVERY, |hosts| {
        hosts.is_ready(SHARED)?;
        incarnation = hosts.status(SHARED)?.incarnation;
        Ok(())
    })?;
    stage.mark(format_args!("{what} is ready in cluster {incarnation:016x}"));
    if incarnation == stage.hosts.status(other)?.incarnation {
        stage.breach(format!("{what} joined the other one"));
    } else if incarnation != stage.hosts.status(its)?.incarnation {
        stage.breach(format!("{what} is ready in a cluster of its own"));
    }
    Ok(())
}
