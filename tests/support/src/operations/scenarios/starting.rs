//! Scenarios that bootstrap a new cluster.

use super::{NAMES, PLAIN, ms, secs};
use crate::faults::loads::Loads;
use crate::faults::rows::Row;
use crate::faults::stage::{Done, Stage};
use crate::hosts::SERVICE;
use std::time::Duration;

pub static SCENARIOS: &[Row] = &[
    Row {
        name: "start-together",
        title: "three nodes with the same three seeds start together",
        act: |stage| static_seeds(stage, |_| vec![0, 1, 2], Duration::ZERO),
        ..PLAIN
    },
    Row {
        name: "start-one-by-one",
        title: "the same, 2 s apart, the last of the seeds first",
        act: |stage| static_seeds(stage, |_| vec![2, 1, 0], secs(2)),
        ..PLAIN
    },
    Row {
        name: "start-own-first",
        title: "each node is the first of its own seeds",
        act: |stage| static_seeds(stage, |host| vec![host, (host + 1) % 3, (host + 2) % 3], Duration::ZERO),
        ..PLAIN
    },
    Row {
        name: "start-dns",
        title: "one host name that leads to all three nodes",
        act: |stage| one_name(stage, |_| vec![0, 1, 2], Duration::ZERO),
        ..NAMES
    },
    Row {
        name: "start-dns-late",
        title: "the host name resolves only 6 s after the last start",
        act: |stage| one_name(stage, |_| Vec::new(), secs(6)),
        ..NAMES
    },
    Row {
        name: "start-dns-self",
        title: "the host name leads each node only to itself for the first 6 s",
        act: |stage| one_name(stage, |host| vec![host], secs(6)),
        ..NAMES
    },
    Row {
        name: "start-dns-two-families",
        title: "the host name has an IPv4 and an IPv6 address for each node",
        act: two_families,
        ..NAMES
    },
    Row {
        name: "start-mistyped",
        title: "no node at the first of the seeds",
        hosts: 4,
        act: |stage| static_seeds(stage, |_| vec![3, 1, 2], Duration::ZERO),
        ..PLAIN
    },
];

fn static_seeds(stage: &mut Stage, seeds: fn(usize) -> Vec<usize>, apart: Duration) -> Done {
    for host in 0..3 {
        stage.hosts.add_seeds(host, &seeds(host));
    }
    starts(stage, apart)
}

/// All nodes use one host name as their seed. On each host, the name initially resolves to `first(host)`.
/// Once all nodes have run for `late`, it resolves to all of them.
fn one_name(stage: &mut Stage, first: fn(usize) -> Vec<usize>, late: Duration) -> Done {
    for host in 0..3 {
        stage.seed_by_name(host, &first(host))?;
    }
    if late.is_zero() {
        return starts(stage, ms(200));
    }
    // Start the clients first, to check that a cluster accepts no writes while it may still be abandoned.
    let clients = stage.clients(&[0, 1, 2], 1, ms(20));
    stage.start(0..3, ms(200));
    stage.pause_for(late);
    stage.mark("the host name leads to all nodes");
    for host in 0..3 {
        stage.hosts.network.resolve(host, SERVICE, &[0, 1, 2])?;
    }
    finish(stage, clients)
}

fn two_families(stage: &mut Stage) -> Done {
    for host in 0..3 {
        stage.hosts.network.resolve_in_two_families(host, SERVICE, &[0, 1, 2])?;
        stage.hosts.add_flags(host, &["--seed", &format!("{SERVICE}:7379")]);
    }
    starts(stage, Duration::ZERO)
}

fn starts(stage: &mut Stage, apart: Duration) -> Done {
    // Start the clients first, to check that a cluster accepts no writes while it may still be abandoned.
    let clients = stage.clients(&[0, 1, 2], 1, ms(20));
    stage.start(0..3, apart);
    finish(stage, clients)
}

fn finish(stage: &mut Stage, clients: Loads) -> Done {
    stage.recover()?;
    // If two clusters were formed, they meet within some seconds.
    stage.pause_for(secs(3));
    stage.recover()?;
    drop(clients);
    Ok(())
}
