//! Nodes that are killed and restarted by their supervisor.

use super::{PLAIN, ms, secs};
use crate::faults::rows::Row;
use crate::faults::stage::{Done, Stage};
use crate::operations::steps::RECOVERY;
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use ringdove_server::admin_http::Health;
use std::time::{Duration, Instant};

pub static SCENARIOS: &[Row] = &[
    Row {
        name: "restart-each-0.1s",
        title: "three nodes killed and restarted, 0.1 s apart",
        act: |stage| restart_each(stage, ms(100)),
        ..PLAIN
    },
    Row {
        name: "restart-each-1s",
        title: "three nodes killed and restarted, 1 s apart",
        act: |stage| restart_each(stage, secs(1)),
        ..PLAIN
    },
    Row {
        name: "restart-each-3s",
        title: "three nodes killed and restarted, 3 s apart",
        act: |stage| restart_each(stage, secs(3)),
        ..PLAIN
    },
    Row {
        name: "restart-each-5s",
        title: "three nodes killed and restarted, 5 s apart",
        act: |stage| restart_each(stage, secs(5)),
        ..PLAIN
    },
    Row {
        name: "restart-each-6s",
        title: "three nodes killed and restarted, 6 s apart",
        act: |stage| restart_each(stage, secs(6)),
        ..PLAIN
    },
    Row {
        name: "restart-randomly",
        title: "nodes killed and restarted in a random order at random intervals",
        hosts: 5,
        act: restart_randomly,
        ..PLAIN
    },
    Row {
        name: "restart-two-0.1s",
        title: "two of three nodes killed together, restarted after 0.1 s",
        act: |stage| two_killed(stage, ms(100)),
        ..PLAIN
    },
    Row {
        name: "restart-two-0.5s",
        title: "the same, after 0.5 s",
        act: |stage| two_killed(stage, ms(500)),
        ..PLAIN
    },
    Row {
        name: "accept-loss",
        title: "the same, after 5 s: the third can't know that it missed nothing; one accept-loss at any node",
        act: |stage| two_killed(stage, secs(5)),
        ..PLAIN
    },
    Row {
        name: "accept-loss-of-seven",
        title: "three of the five voters of seven members killed, one accept-loss at any node",
        hosts: 7,
        act: voters_killed,
        ..PLAIN
    },
];

/// Kills each node in turn, and restarts it immediately with the same command line.
fn restart_each(stage: &mut Stage, apart: Duration) -> Done {
    stage.form(3)?;
    stage.write_keys(2_000, 100)?;
    stage.pause_for(secs(3));
    for host in 0..3 {
        if host > 0 {
            stage.pause_for(apart);
        }
        stage.kill(&[host]);
        stage.start([host], Duration::ZERO);
    }
    stage.recover()?;
    stage.check_keys()
}

/// A surviving node continues without an operator only if the killed nodes restart within this time. After a
/// longer gap, the survivor cannot know whether they continued without it.
const IN_SYNC: Duration = secs(1);

/// Two of three nodes are killed together and restarted later.
fn two_killed(stage: &mut Stage, down: Duration) -> Done {
    stage.form(3)?;
    stage.write_keys(6_000, 100)?;
    stage.kill(&[1, 2]);
    let killed = Instant::now();
    stage.pause_for(down);
    stage.start([1, 2], Duration::ZERO);
    for host in [1, 2] {
        stage.wait("a restarted node listens", RECOVERY, |hosts| hosts.listens(host))?;
    }
    let took = killed.elapsed();
    stage.report.figure("listening again s", took.as_secs_f64());
    // On a busy machine a restart may take longer than intended.
    if down > IN_SYNC || (took > IN_SYNC && stage.recover().is_err()) {
        accept_loss(stage)?;
    }
    stage.recover()?;
    stage.check_keys()
}

/// Repeats `accept-loss` until it succeeds. Each run sends the command to a different node.
fn accept_loss(stage: &mut Stage) -> Done {
    let running = stage.hosts.running();
    let asked = running[stage.report.run as usize % running.len()];
    let mut reply = String::new();
    // The node refuses the command until it is certain that the other members are gone.
    let took = stage.wait("accept-loss", RECOVERY, |hosts| {
        reply = hosts.command(asked, &["accept-loss", "--of-members", "--yes"])?;
        Ok(())
    })?;
    stage.report.figure("accepted s", took.as_secs_f64());
    stage.mark(format_args!("accept-loss at p{}: {reply}", asked + 1));
    Ok(())
}

/// Kills three of the five voters in a cluster of seven. Most members survive, but Raft loses its quorum.
fn voters_killed(stage: &mut Stage) -> Done {
    stage.form(7)?;
    stage.write_keys(7_000, 100)?;
    let voters = stage.hosts.status(0)?.voters;
    let mut victims = Vec::new();
    for host in 0..7 {
        if voters.contains(&stage.hosts.status(host)?.node) {
            victims.push(host);
        }
    }
    let first = stage.report.run as usize % victims.len();
    victims.rotate_left(first);
    victims.truncate(3);
    stage.kill(&victims);
    accept_loss(stage)?;
    stage.recover()?;
    stage.check_keys()?;
    stage.start(victims, Duration::ZERO);
    stage.recover()?;
    stage.check_keys()
}

/// Nodes of a cluster of three or five are killed and restarted in a random order at random intervals.
fn restart_randomly(stage: &mut Stage) -> Done {
    let mut random = StdRng::seed_from_u64(u64::from(stage.report.run));
    let count = if stage.report.run.is_multiple_of(2) { 5 } else { 3 };
    stage.form(count)?;
    stage.write_keys(5_000, 100)?;
    let intervals = [ms(100), secs(1), secs(3), secs(5), secs(6)];
    for _ in 0..stage.either(3, 8) {
        let host = random.random_range(0..count);
        if stage.hosts.running().contains(&host) {
            stage.kill(&[host]);
        } else {
            stage.start([host], Duration::ZERO);
        }
        stage.pause_for(intervals[random.random_range(0..intervals.len())]);
    }
    let stopped: Vec<usize> = (0..count).filter(|host| !stage.hosts.running().contains(host)).collect();
    stage.start(stopped, Duration::ZERO);
    if let Err(reason) = stage.recover() {
        // Most members were down for too long: the others can't know whether they missed writes.
        let lacks_majority = |host: usize| {
            stage.hosts.status(host).is_ok_and(|status| {
                status.member(&status.node).is_some() && status.health == Health::NoMajority
            })
        };
        if !(0..count).any(lacks_majority) {
            return Err(reason);
        }
        accept_loss(stage)?;
        stage.recover()?;
    }
    stage.check_keys()
}
