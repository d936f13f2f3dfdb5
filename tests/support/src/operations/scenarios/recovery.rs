//! Nodes that are killed and restarted by their supervisor.

use super::{PLAIN, Scenario, ms, secs};
use crate::operations::trial::{Done, RECOVERY, Trial};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use ringdove_server::admin_http::Health;
use std::time::{Duration, Instant};

pub static SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "restart-each-0.1s",
        title: "three nodes killed and restarted, 0.1 s apart",
        act: |trial| restart_each(trial, ms(100)),
        ..PLAIN
    },
    Scenario {
        name: "restart-each-1s",
        title: "three nodes killed and restarted, 1 s apart",
        act: |trial| restart_each(trial, secs(1)),
        ..PLAIN
    },
    Scenario {
        name: "restart-each-3s",
        title: "three nodes killed and restarted, 3 s apart",
        act: |trial| restart_each(trial, secs(3)),
        ..PLAIN
    },
    Scenario {
        name: "restart-each-5s",
        title: "three nodes killed and restarted, 5 s apart",
        act: |trial| restart_each(trial, secs(5)),
        ..PLAIN
    },
    Scenario {
        name: "restart-each-6s",
        title: "three nodes killed and restarted, 6 s apart",
        act: |trial| restart_each(trial, secs(6)),
        ..PLAIN
    },
    Scenario {
        name: "restart-randomly",
        title: "nodes killed and restarted in a random order at random intervals",
        hosts: 5,
        act: restart_randomly,
        ..PLAIN
    },
    Scenario {
        name: "restart-two-0.1s",
        title: "two of three nodes killed together, restarted after 0.1 s",
        act: |trial| two_killed(trial, ms(100)),
        ..PLAIN
    },
    Scenario {
        name: "restart-two-0.5s",
        title: "the same, after 0.5 s",
        act: |trial| two_killed(trial, ms(500)),
        ..PLAIN
    },
    Scenario {
        name: "accept-loss",
        title: "the same, after 5 s: the third can't know that it missed nothing; one accept-loss at any node",
        act: |trial| two_killed(trial, secs(5)),
        ..PLAIN
    },
    Scenario {
        name: "accept-loss-of-seven",
        title: "three of the five voters of seven members killed, one accept-loss at any node",
        hosts: 7,
        act: voters_killed,
        ..PLAIN
    },
];

/// Kills each node in turn, and restarts it immediately with the same command line.
fn restart_each(trial: &mut Trial, apart: Duration) -> Done {
    trial.form(3)?;
    trial.write_keys(2_000, 100)?;
    trial.pause(secs(3));
    for host in 0..3 {
        if host > 0 {
            trial.pause(apart);
        }
        trial.kill(&[host]);
        trial.start([host], Duration::ZERO);
    }
    trial.recover()?;
    trial.check_keys()
}

/// A surviving node continues without an operator only if the killed nodes restart within this time. After a
/// longer gap, the survivor cannot know whether they continued without it.
const IN_SYNC: Duration = secs(1);

/// Two of three nodes are killed together and restarted later.
fn two_killed(trial: &mut Trial, down: Duration) -> Done {
    trial.form(3)?;
    trial.write_keys(6_000, 100)?;
    trial.kill(&[1, 2]);
    let killed = Instant::now();
    trial.pause(down);
    trial.start([1, 2], Duration::ZERO);
    for host in [1, 2] {
        trial.wait("a restarted node listens", RECOVERY, |hosts| hosts.listens(host))?;
    }
    let took = killed.elapsed();
    trial.figure("listening again s", took.as_secs_f64());
    // On a busy machine a restart may take longer than intended.
    if down > IN_SYNC || (took > IN_SYNC && trial.recover().is_err()) {
        accept_loss(trial)?;
    }
    trial.recover()?;
    trial.check_keys()
}

/// Repeats `accept-loss` until it succeeds. Each run sends the command to a different node.
fn accept_loss(trial: &mut Trial) -> Done {
    let running = trial.hosts.running();
    let asked = running[trial.run as usize % running.len()];
    let mut reply = String::new();
    // The node refuses the command until it is certain that the other members are gone.
    let took = trial.wait("accept-loss", RECOVERY, |hosts| {
        reply = hosts.command(asked, &["accept-loss", "--of-members", "--yes"])?;
        Ok(())
    })?;
    trial.figure("accepted s", took.as_secs_f64());
    trial.step(format_args!("accept-loss at p{}: {reply}", asked + 1));
    Ok(())
}

/// Kills three of the five voters in a cluster of seven. Most members survive, but Raft loses its quorum.
fn voters_killed(trial: &mut Trial) -> Done {
    trial.form(7)?;
    trial.write_keys(7_000, 100)?;
    let voters = trial.hosts.status(0)?.voters;
    let mut victims = Vec::new();
    for host in 0..7 {
        if voters.contains(&trial.hosts.status(host)?.node) {
            victims.push(host);
        }
    }
    let first = trial.run as usize % victims.len();
    victims.rotate_left(first);
    victims.truncate(3);
    trial.kill(&victims);
    accept_loss(trial)?;
    trial.recover()?;
    trial.check_keys()?;
    trial.start(victims, Duration::ZERO);
    trial.recover()?;
    trial.check_keys()
}

/// Nodes of a cluster of three or five are killed and restarted in a random order at random intervals.
fn restart_randomly(trial: &mut Trial) -> Done {
    let mut random = StdRng::seed_from_u64(u64::from(trial.run));
    let count = if trial.run.is_multiple_of(2) { 5 } else { 3 };
    trial.form(count)?;
    trial.write_keys(5_000, 100)?;
    let intervals = [ms(100), secs(1), secs(3), secs(5), secs(6)];
    for _ in 0..trial.either(3, 8) {
        let host = random.random_range(0..count);
        if trial.hosts.running().contains(&host) {
            trial.kill(&[host]);
        } else {
            trial.start([host], Duration::ZERO);
        }
        trial.pause(intervals[random.random_range(0..intervals.len())]);
    }
    let stopped: Vec<usize> = (0..count).filter(|host| !trial.hosts.running().contains(host)).collect();
    trial.start(stopped, Duration::ZERO);
    if let Err(reason) = trial.recover() {
        // Most members were down for too long: the others can't know whether they missed writes.
        let lacks_majority = |host: usize| {
            trial.hosts.status(host).is_ok_and(|status| {
                status.member(&status.node).is_some() && status.health == Health::NoMajority
            })
        };
        if !(0..count).any(lacks_majority) {
            return Err(reason);
        }
        accept_loss(trial)?;
        trial.recover()?;
    }
    trial.check_keys()
}
