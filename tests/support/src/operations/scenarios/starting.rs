//! Scenarios that bootstrap a new cluster.

use super::{Needs, PLAIN, Scenario, ms, secs};
use crate::hosts::SERVICE;
use crate::operations::clients::Clients;
use crate::operations::trial::{Done, Trial};
use std::time::Duration;

pub static SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "start-together",
        title: "three nodes with the same three seeds start together",
        act: |trial| static_seeds(trial, |_| vec![0, 1, 2], Duration::ZERO),
        ..PLAIN
    },
    Scenario {
        name: "start-one-by-one",
        title: "the same, 2 s apart, the last of the seeds first",
        act: |trial| static_seeds(trial, |_| vec![2, 1, 0], secs(2)),
        ..PLAIN
    },
    Scenario {
        name: "start-own-first",
        title: "each node is the first of its own seeds",
        act: |trial| static_seeds(trial, |host| vec![host, (host + 1) % 3, (host + 2) % 3], Duration::ZERO),
        ..PLAIN
    },
    Scenario {
        name: "start-dns",
        title: "one host name that leads to all three nodes",
        needs: Needs::Names,
        act: |trial| one_name(trial, |_| vec![0, 1, 2], Duration::ZERO),
        ..PLAIN
    },
    Scenario {
        name: "start-dns-late",
        title: "the host name resolves only 6 s after the last start",
        needs: Needs::Names,
        act: |trial| one_name(trial, |_| Vec::new(), secs(6)),
        ..PLAIN
    },
    Scenario {
        name: "start-dns-self",
        title: "the host name leads each node only to itself for the first 6 s",
        needs: Needs::Names,
        act: |trial| one_name(trial, |host| vec![host], secs(6)),
        ..PLAIN
    },
    Scenario {
        name: "start-dns-two-families",
        title: "the host name has an IPv4 and an IPv6 address for each node",
        needs: Needs::Names,
        act: two_families,
        ..PLAIN
    },
    Scenario {
        name: "start-mistyped",
        title: "no node at the first of the seeds",
        hosts: 4,
        act: |trial| static_seeds(trial, |_| vec![3, 1, 2], Duration::ZERO),
        ..PLAIN
    },
];

fn static_seeds(trial: &mut Trial, seeds: fn(usize) -> Vec<usize>, apart: Duration) -> Done {
    for host in 0..3 {
        trial.hosts.add_seeds(host, &seeds(host));
    }
    starts(trial, apart)
}

/// All nodes use one host name as their seed. On each host, the name initially resolves to `first(host)`.
/// Once all nodes have run for `late`, it resolves to all of them.
fn one_name(trial: &mut Trial, first: fn(usize) -> Vec<usize>, late: Duration) -> Done {
    for host in 0..3 {
        trial.hosts.network.resolve(host, SERVICE, &first(host))?;
        trial.hosts.add_flags(host, &["--seed", &format!("{SERVICE}:7379")]);
    }
    if late.is_zero() {
        return starts(trial, ms(200));
    }
    // Start the clients first, to check that a cluster accepts no writes while it may still be abandoned.
    let clients = trial.clients(&[0, 1, 2], 1, ms(20));
    trial.start(0..3, ms(200));
    trial.pause(late);
    trial.step("the host name leads to all nodes");
    for host in 0..3 {
        trial.hosts.network.resolve(host, SERVICE, &[0, 1, 2])?;
    }
    finish(trial, clients)
}

fn two_families(trial: &mut Trial) -> Done {
    for host in 0..3 {
        trial.hosts.network.resolve_in_two_families(host, SERVICE, &[0, 1, 2])?;
        trial.hosts.add_flags(host, &["--seed", &format!("{SERVICE}:7379")]);
    }
    starts(trial, Duration::ZERO)
}

fn starts(trial: &mut Trial, apart: Duration) -> Done {
    // Start the clients first, to check that a cluster accepts no writes while it may still be abandoned.
    let clients = trial.clients(&[0, 1, 2], 1, ms(20));
    trial.start(0..3, apart);
    finish(trial, clients)
}

fn finish(trial: &mut Trial, clients: Clients) -> Done {
    trial.recover()?;
    // If two clusters were formed, they meet within some seconds.
    trial.pause(secs(3));
    trial.recover()?;
    let requests = clients.stop();
    trial.check_requests(&requests)
}
