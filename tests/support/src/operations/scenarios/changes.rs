//! Nodes that are added, replaced, reconfigured and stopped at inconvenient moments.

use super::{Needs, PLAIN, Scenario, ms, secs};
use crate::hosts::SERVICE;
use crate::operations::allowance::allowance;
use crate::operations::trial::{Done, Trial};
use crate::resp::Resp;
use rustix::process::Signal;
use std::time::{Duration, Instant};

pub static SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "join-then-kill",
        title: "a second node joins one with 60,000 keys, which is killed when the second is ready",
        act: join_then_kill,
        ..PLAIN
    },
    Scenario {
        name: "grow-then-kill",
        title: "1, 2, 3 nodes under load; the first is killed 0.4 s after the third starts",
        act: grow_then_kill,
        ..PLAIN
    },
    Scenario {
        name: "pair-restart",
        title: "a second node joins one with slow copies, which is killed and restarted before they are complete",
        act: pair_restart,
        ..PLAIN
    },
    Scenario {
        name: "more-copies",
        title: "three nodes with one copy are told to keep two; then one is killed",
        act: more_copies,
        ..PLAIN
    },
    Scenario {
        name: "new-secret",
        title: "a rolling restart changes the secret, static seeds",
        act: |trial| new_secret(trial, false),
        ..PLAIN
    },
    Scenario {
        name: "new-secret-dns",
        title: "the same with one host name",
        needs: Needs::Names,
        act: |trial| new_secret(trial, true),
        ..PLAIN
    },
    Scenario {
        name: "copied-unit-file",
        title: "a fourth node has the name and the advertised address of the first",
        hosts: 4,
        act: copied_unit_file,
        ..PLAIN
    },
    Scenario {
        name: "early-stop",
        title: "nodes are stopped while they start, form a cluster, or join",
        act: early_stop,
        ..PLAIN
    },
    Scenario {
        name: "short-grace",
        title: "SIGTERM, SIGKILL 5 s later and a restart, one node after the other, with slow copies",
        act: short_grace,
        ..PLAIN
    },
];

fn join_then_kill(trial: &mut Trial) -> Done {
    trial.hosts.add_seeds(1, &[0]);
    trial.start([0], Duration::ZERO);
    trial.recover()?;
    trial.write_keys(trial.either(20_000, 60_000), 100)?;
    trial.start([1], Duration::ZERO);
    let took = trial.wait("the second node is ready", secs(15), |hosts| hosts.is_ready(1))?;
    // `Trial::kill` would permit lost keys, but this scenario must keep every key.
    trial.hosts.kill(0);
    trial.step(format_args!("p2 was ready after {:.2} s; killed p1", took.as_secs_f64()));
    trial.recover()?;
    trial.check_keys()
}

fn grow_then_kill(trial: &mut Trial) -> Done {
    trial.hosts.add_seeds(1, &[0]);
    trial.hosts.add_seeds(2, &[0]);
    trial.start([0], Duration::ZERO);
    trial.recover()?;
    trial.write_keys(2_000, 100)?;
    let clients = trial.clients(&[0, 1, 2], 3, ms(25));
    trial.pause(secs(2));
    trial.start([1], Duration::ZERO);
    trial.settle()?;
    trial.start([2], Duration::ZERO);
    trial.pause(ms(400));
    // The first two members held all replicas before the third node started.
    trial.hosts.kill(0);
    trial.step("killed p1");
    trial.pause(secs(12));
    let restarted = Instant::now();
    trial.start([0], Duration::ZERO);
    trial.recover()?;
    let mut requests = clients.stop();
    // The restarted node has no seeds, so by design it serves alone until the others find it. The third node
    // uses it as its only seed, and may join it in the meantime. Ignore requests to both after the restart.
    requests.retain(|request| request.host == 1 || request.sent < restarted);
    trial.check_requests(&requests)?;
    trial.check_keys()
}

fn pair_restart(trial: &mut Trial) -> Done {
    trial.hosts.add_flags(0, &["--copy-rate", "100kb"]);
    trial.start([0], Duration::ZERO);
    trial.recover()?;
    trial.write_keys(5_000, 100)?;
    (0..2).for_each(|host| trial.hosts.add_seeds(host, &[0, 1]));
    trial.start([1], Duration::ZERO);
    trial.pause(secs(3));
    trial.kill(&[0]);
    trial.pause(secs(2));
    trial.start([0], Duration::ZERO);
    trial.recover()?;
    trial.check_keys()
}

fn more_copies(trial: &mut Trial) -> Done {
    (0..3).for_each(|host| trial.hosts.add_flags(host, &["--replicas", "1"]));
    trial.form(3)?;
    trial.write_keys(6_000, 100)?;
    let mut resp = Resp::connect(trial.hosts.resp(1)).map_err(|error| error.to_string())?;
    let reply = resp.words("CONFIG SET replicas 2").map_err(|error| error.to_string())?;
    trial.step(format_args!("two copies are asked for: {reply:?}"));
    trial.wait("the setting is in force", secs(15), |hosts| match hosts.status(0)?.settings.replicas {
        2 => Ok(()),
        other => Err(format!("{other} copies")),
    })?;
    trial.settle()?;
    // `Trial::kill` would permit lost keys, but this scenario must keep every key.
    trial.hosts.kill(2);
    trial.step("killed p3");
    trial.recover()?;
    trial.check_keys()
}

fn new_secret(trial: &mut Trial, by_name: bool) -> Done {
    for host in 0..3 {
        if by_name {
            trial.hosts.network.resolve(host, SERVICE, &[0, 1, 2])?;
            trial.hosts.add_flags(host, &["--seed", &format!("{SERVICE}:7379")]);
        } else {
            trial.hosts.add_seeds(host, &[0, 1, 2]);
        }
    }
    trial.start(0..3, Duration::ZERO);
    trial.settle()?;
    trial.write_keys(2_000, 100)?;
    trial.hosts.at(0).signal(Signal::TERM);
    trial.hosts.wait_for_end(0, allowance(secs(60)))?;
    let secret = ("RINGDOVE_SECRET".to_owned(), "another secret, long enough for everybody".to_owned());
    trial.hosts.command_lines[0].environment.push(secret);
    trial.start([0], Duration::ZERO);
    let restarted = Instant::now();
    while restarted.elapsed() < trial.either(secs(10), secs(20)) {
        if trial.hosts.is_ready(0).is_ok() {
            trial.fault("the node with another secret is ready, in a cluster of its own");
            break;
        }
        trial.pause(ms(100));
    }
    let names_the_reason = |line: &String| line.contains("secret") || line.contains("refuse");
    if !trial.hosts.log(0).iter().any(names_the_reason) {
        trial.fault("the log of the node with another secret doesn't name the reason");
    }
    // The first node holds no data, and the other nodes form a cluster without it.
    trial.hosts.kill(0);
    trial.recover()?;
    trial.check_keys()
}

fn copied_unit_file(trial: &mut Trial) -> Done {
    trial.form(3)?;
    trial.write_keys(2_000, 100)?;
    let first = trial.hosts.network.seed(0);
    trial.hosts.add_seeds(3, &[0, 1, 2]);
    trial.hosts.command_lines[3].name = Some("p1".to_owned());
    trial.hosts.add_flags(3, &["--advertise", &first]);
    let clients = trial.clients(&[0, 1, 2], 2, ms(40));
    trial.start([3], Duration::ZERO);
    trial.pause(secs(10));
    for host in 0..3 {
        trial.hosts.is_ready(host)?;
    }
    let requests = clients.stop();
    trial.check_requests(&requests)?;
    trial.check_keys()
}

/// Asks a node to stop, and checks that it does so soon and without an error.
fn stop_soon(trial: &mut Trial, host: usize, what: &str) -> Done {
    trial.hosts.at(host).signal(Signal::TERM);
    let asked = Instant::now();
    let status = trial.hosts.wait_for_end(host, allowance(secs(15)))?;
    let took = asked.elapsed().as_secs_f64();
    trial.step(format_args!("p{}, {what}: ended after {took:.2} s with {status}", host + 1));
    if !status.success() {
        trial.fault(format!("a node that is stopped {what} ends with {status}"));
    }
    Ok(())
}

/// Starts a node and waits until it listens. Before then, the node may not have installed its signal
/// handlers.
fn start_listening(trial: &mut Trial, host: usize) -> Done {
    trial.start([host], Duration::ZERO);
    trial.wait("a node listens", secs(10), |hosts| hosts.listens(host)).map(drop)
}

fn early_stop(trial: &mut Trial) -> Done {
    for after in [ms(0), ms(300), secs(2)] {
        start_listening(trial, 0)?;
        trial.pause(after);
        stop_soon(trial, 0, &format!("{after:?} after its start"))?;
    }
    for host in 0..3 {
        trial.hosts.add_seeds(host, &[0, 1, 2]);
    }
    // Stop a node while the cluster is forming.
    trial.start(0..3, Duration::ZERO);
    trial.pause(secs(1));
    stop_soon(trial, 2, "while the cluster forms")?;
    trial.settle()?;
    trial.write_keys(trial.either(10_000, 40_000), 100)?;
    for after in [ms(0), ms(300), ms(800), ms(1_500)] {
        start_listening(trial, 2)?;
        trial.pause(after);
        stop_soon(trial, 2, &format!("{after:?} into its join"))?;
    }
    trial.recover()?;
    trial.check_keys()
}

fn short_grace(trial: &mut Trial) -> Done {
    for host in 0..3 {
        trial.hosts.add_flags(host, &["--copy-rate", "3mb"]);
    }
    trial.form(3)?;
    trial.write_keys(trial.either(8_000, 40_000), 1_000)?;
    let clients = trial.clients(&[0, 1, 2], 2, ms(40));
    for host in 0..trial.either(1, 3) {
        trial.hosts.at(host).signal(Signal::TERM);
        if trial.hosts.wait_for_end(host, secs(5)).is_err() {
            trial.kill(&[host]);
        }
        trial.start([host], Duration::ZERO);
        trial.wait("ready again", secs(60), |hosts| hosts.is_ready(host))?;
    }
    trial.recover()?;
    trial.check_all_kept();
    let requests = clients.stop();
    trial.check_requests(&requests)?;
    trial.check_keys()
}
