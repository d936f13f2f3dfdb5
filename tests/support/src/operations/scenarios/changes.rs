//! Nodes that are added, replaced, reconfigured and stopped at inconvenient moments.

use super::{NAMES, PLAIN, ms, secs};
use crate::faults::rows::Row;
use crate::faults::stage::{Done, Stage};
use crate::resp::Resp;
use rustix::process::Signal;
use std::time::{Duration, Instant};

pub static SCENARIOS: &[Row] = &[
    Row {
        name: "join-then-kill",
        title: "a second node joins one with 60,000 keys, which is killed when the second is ready",
        act: join_then_kill,
        ..PLAIN
    },
    Row {
        name: "grow-then-kill",
        title: "1, 2, 3 nodes under load; the first is killed 0.4 s after the third starts",
        act: grow_then_kill,
        ..PLAIN
    },
    Row {
        name: "pair-restart",
        title: "a second node joins one with slow copies, which is killed and restarted before they are complete",
        act: pair_restart,
        ..PLAIN
    },
    Row {
        name: "more-copies",
        title: "three nodes with one copy are told to keep two; then one is killed",
        act: more_copies,
        ..PLAIN
    },
    Row {
        name: "new-secret",
        title: "a rolling restart changes the secret, static seeds",
        act: |stage| new_secret(stage, false),
        ..PLAIN
    },
    Row {
        name: "new-secret-dns",
        title: "the same with one host name",
        act: |stage| new_secret(stage, true),
        ..NAMES
    },
    Row {
        name: "copied-unit-file",
        title: "a fourth node has the name and the advertised address of the first",
        hosts: 4,
        act: copied_unit_file,
        ..PLAIN
    },
    Row {
        name: "early-stop",
        title: "nodes are stopped while they start, form a cluster, or join",
        act: early_stop,
        ..PLAIN
    },
    Row {
        name: "short-grace",
        title: "SIGTERM, SIGKILL 5 s later and a restart, one node after the other, with slow copies",
        act: short_grace,
        ..PLAIN
    },
];

fn join_then_kill(stage: &mut Stage) -> Done {
    stage.hosts.add_seeds(1, &[0]);
    stage.start([0], Duration::ZERO);
    stage.recover()?;
    stage.write_keys(stage.either(20_000, 60_000), 100)?;
    stage.start([1], Duration::ZERO);
    let took = stage.wait("the second node is ready", secs(15), |hosts| hosts.is_ready(1))?;
    // `Stage::kill` would permit lost keys, but this scenario must keep every key.
    stage.hosts.kill(0);
    stage.mark(format_args!("p2 was ready after {:.2} s; killed p1", took.as_secs_f64()));
    stage.recover()?;
    stage.check_keys()
}

fn grow_then_kill(stage: &mut Stage) -> Done {
    stage.hosts.add_seeds(1, &[0]);
    stage.hosts.add_seeds(2, &[0]);
    stage.start([0], Duration::ZERO);
    stage.recover()?;
    stage.write_keys(2_000, 100)?;
    let (of_second, of_others) = (stage.clients(&[1], 3, ms(25)), stage.clients(&[0, 2], 3, ms(25)));
    stage.pause_for(secs(2));
    stage.start([1], Duration::ZERO);
    stage.settle()?;
    stage.start([2], Duration::ZERO);
    stage.pause_for(ms(400));
    // The first two members held all replicas before the third node started.
    stage.hosts.kill(0);
    stage.mark("killed p1");
    stage.pause_for(secs(12));
    // The restarted node has no seeds, so by design it serves alone until the others find it. The third node
    // uses it as its only seed, and may join it in the meantime. The clients of both end before the restart.
    of_others.stop();
    stage.start([0], Duration::ZERO);
    stage.recover()?;
    drop((of_second, of_others));
    stage.check_keys()
}

fn pair_restart(stage: &mut Stage) -> Done {
    stage.hosts.add_flags(0, &["--copy-rate", "100kb"]);
    stage.start([0], Duration::ZERO);
    stage.recover()?;
    stage.write_keys(5_000, 100)?;
    (0..2).for_each(|host| stage.hosts.add_seeds(host, &[0, 1]));
    stage.start([1], Duration::ZERO);
    stage.pause_for(secs(3));
    stage.kill(&[0]);
    stage.pause_for(secs(2));
    stage.start([0], Duration::ZERO);
    stage.recover()?;
    stage.check_keys()
}

fn more_copies(stage: &mut Stage) -> Done {
    (0..3).for_each(|host| stage.hosts.add_flags(host, &["--replicas", "1"]));
    stage.form(3)?;
    stage.write_keys(6_000, 100)?;
    let mut resp = Resp::connect(stage.hosts.resp(1)).map_err(|error| error.to_string())?;
    let reply = resp.words("CONFIG SET replicas 2").map_err(|error| error.to_string())?;
    stage.mark(format_args!("two copies are asked for: {reply:?}"));
    stage.wait("the setting is in force", secs(15), |hosts| match hosts.status(0)?.settings.replicas {
        2 => Ok(()),
        other => Err(format!("{other} copies")),
    })?;
    stage.settle()?;
    // `Stage::kill` would permit lost keys, but this scenario must keep every key.
    stage.hosts.kill(2);
    stage.mark("killed p3");
    stage.recover()?;
    stage.check_keys()
}

fn new_secret(stage: &mut Stage, by_name: bool) -> Done {
    for host in 0..3 {
        if by_name {
            stage.seed_by_name(host, &[0, 1, 2])?;
        } else {
            stage.hosts.add_seeds(host, &[0, 1, 2]);
        }
    }
    stage.start(0..3, Duration::ZERO);
    stage.settle()?;
    stage.write_keys(2_000, 100)?;
    stage.stop(0, secs(60))?;
    let secret = ("RINGDOVE_SECRET".to_owned(), "another secret, long enough for everybody".to_owned());
    stage.hosts.command_lines[0].environment.push(secret);
    stage.start([0], Duration::ZERO);
    let restarted = Instant::now();
    while restarted.elapsed() < stage.either(secs(10), secs(20)) {
        if stage.hosts.is_ready(0).is_ok() {
            stage.breach("the node with another secret is ready, in a cluster of its own");
            break;
        }
        stage.pause_for(ms(100));
    }
    let names_the_reason = |line: &String| line.contains("secret") || line.contains("refuse");
    if !stage.hosts.log(0).iter().any(names_the_reason) {
        stage.breach("the log of the node with another secret doesn't name the reason");
    }
    // The first node holds no data, and the other nodes form a cluster without it.
    stage.hosts.kill(0);
    stage.recover()?;
    stage.check_keys()
}

fn copied_unit_file(stage: &mut Stage) -> Done {
    stage.form(3)?;
    stage.write_keys(2_000, 100)?;
    let first = stage.hosts.network.seed(0);
    stage.hosts.add_seeds(3, &[0, 1, 2]);
    stage.hosts.command_lines[3].name = Some("p1".to_owned());
    stage.hosts.add_flags(3, &["--advertise", &first]);
    let clients = stage.clients(&[0, 1, 2], 2, ms(40));
    stage.start([3], Duration::ZERO);
    stage.pause_for(secs(10));
    for host in 0..3 {
        stage.hosts.is_ready(host)?;
    }
    drop(clients);
    stage.check_keys()
}

/// Asks a node to stop, and checks that it does so soon and without an error.
fn stop_soon(stage: &mut Stage, host: usize, what: &str) -> Done {
    let status = stage.stop(host, secs(15))?;
    if !status.success() {
        stage.breach(format!("a node that is stopped {what} ends with {status}"));
    }
    Ok(())
}

/// Starts a node and waits until it listens. Before then, the node may not have installed its signal
/// handlers.
fn start_listening(stage: &mut Stage, host: usize) -> Done {
    stage.start([host], Duration::ZERO);
    stage.wait("a node listens", secs(10), |hosts| hosts.listens(host)).map(drop)
}

fn early_stop(stage: &mut Stage) -> Done {
    for after in [ms(0), ms(300), secs(2)] {
        start_listening(stage, 0)?;
        stage.pause_for(after);
        stop_soon(stage, 0, &format!("{after:?} after its start"))?;
    }
    for host in 0..3 {
        stage.hosts.add_seeds(host, &[0, 1, 2]);
    }
    // Stop a node while the cluster is forming.
    stage.start(0..3, Duration::ZERO);
    stage.pause_for(secs(1));
    stop_soon(stage, 2, "while the cluster forms")?;
    stage.settle()?;
    stage.write_keys(stage.either(10_000, 40_000), 100)?;
    for after in [ms(0), ms(300), ms(800), ms(1_500)] {
        start_listening(stage, 2)?;
        stage.pause_for(after);
        stop_soon(stage, 2, &format!("{after:?} into its join"))?;
    }
    stage.recover()?;
    stage.check_keys()
}

fn short_grace(stage: &mut Stage) -> Done {
    for host in 0..3 {
        stage.hosts.add_flags(host, &["--copy-rate", "3mb"]);
    }
    stage.form(3)?;
    stage.write_keys(stage.either(8_000, 40_000), 1_000)?;
    let clients = stage.clients(&[0, 1, 2], 2, ms(40));
    for host in 0..stage.either(1, 3) {
        stage.hosts.at(host).signal(Signal::TERM);
        if stage.hosts.wait_for_end(host, secs(5)).is_err() {
            stage.kill(&[host]);
        }
        stage.start([host], Duration::ZERO);
        stage.wait("ready again", secs(60), |hosts| hosts.is_ready(host))?;
    }
    stage.recover()?;
    stage.check_all_kept();
    drop(clients);
    stage.check_keys()
}
