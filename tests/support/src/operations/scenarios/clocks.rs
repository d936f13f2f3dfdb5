//! Scenarios in which the wall clocks are an hour apart. Expiry must still be accurate to one second.

use super::{Needs, PLAIN, Scenario, secs};
use crate::fake_clock;
use crate::operations::allowance::allowance;
use crate::operations::keys::Keys;
use crate::operations::trial::{Done, Trial};
use crate::resp::Resp;
use ringdove_core::resp::Reply;
use rustix::process::Signal;
use std::time::{Duration, Instant};

const CLOCKS: Scenario = Scenario { needs: Needs::Clocks, ..PLAIN };

pub static SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "clock-behind-stop",
        title: "a node whose clock is an hour behind is stopped",
        act: |trial| long_lived(trial, 2, "-3600", End::Stop),
        ..CLOCKS
    },
    Scenario {
        name: "clock-behind-kill",
        title: "a node whose clock is an hour behind is killed",
        act: |trial| long_lived(trial, 2, "-3600", End::Kill),
        ..CLOCKS
    },
    Scenario {
        name: "clock-ahead-stop",
        title: "a node whose clock is an hour ahead is stopped",
        act: |trial| long_lived(trial, 2, "+3600", End::Stop),
        ..CLOCKS
    },
    Scenario {
        name: "clock-ahead-kill",
        title: "the same, killed before its keys expire: they expire in time",
        act: |trial| short_lived(trial, 2, "+3600"),
        ..CLOCKS
    },
    Scenario {
        name: "clock-first-ahead",
        title: "the first node's clock is an hour ahead: EXAT by the time that a node tells",
        act: first_ahead,
        ..CLOCKS
    },
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    Stop,
    Kill,
}

/// Maximum error of a time to live.
const ERROR_MAX: Duration = secs(1);

/// Forms a cluster of three nodes, with a shifted wall clock on host `skewed`.
fn form_skewed(trial: &mut Trial, skewed: usize, by_seconds: &str) -> Done {
    let library = fake_clock::library().ok_or("libfaketime is not installed")?;
    trial.hosts.command_lines[skewed].environment =
        fake_clock::environment(library, ("FAKETIME", by_seconds.to_owned()));
    trial.form(3)
}

/// Checks that TTLs of ten minutes stay correct when the node with the shifted clock exits.
fn long_lived(trial: &mut Trial, skewed: usize, by_seconds: &str, end: End) -> Done {
    const LIVE: Duration = secs(600);
    form_skewed(trial, skewed, by_seconds)?;
    trial.keys = Keys { count: 3_000, value_bytes: 10 };
    let from = Instant::now();
    trial.keys.write(trial.hosts.resp(0), &["EX", "600"])?;
    let to = Instant::now();
    check_lives(trial, from, to, LIVE)?;
    match end {
        End::Kill => trial.kill(&[skewed]),
        End::Stop => {
            trial.hosts.at(skewed).signal(Signal::TERM);
            trial.hosts.wait_for_end(skewed, allowance(secs(60)))?;
            trial.step(format_args!("p{} has left", skewed + 1));
        }
    }
    trial.settle()?;
    trial.check_keys()?;
    check_lives(trial, from, to, LIVE)
}

/// Reads the time to live of every key at every node.
fn check_lives(trial: &mut Trial, from: Instant, to: Instant, live: Duration) -> Done {
    for host in trial.hosts.running() {
        let mut resp = Resp::connect(trial.hosts.resp(host)).map_err(|error| error.to_string())?;
        let (mut wrong, mut example) = (0, String::new());
        for number in 0..trial.keys.count {
            let asked = Instant::now();
            let name = Keys::name(number);
            let reply = resp.call(&["PTTL", &name]).map_err(|error| error.to_string())?;
            // The key was written between `from` and `to`, and read between `asked` and now.
            let least = live.saturating_sub(from.elapsed() + ERROR_MAX).as_millis() as i64;
            let most = (live + ERROR_MAX).saturating_sub(asked - to).as_millis() as i64;
            if !matches!(reply, Reply::Integer(ms) if (least..=most).contains(&ms)) {
                wrong += 1;
                example = format!("{name} has {reply:?} ms instead of {least} to {most}");
            }
        }
        if wrong > 0 {
            let of = trial.keys.count;
            trial.fault(format!("p{}: {wrong} of {of} times to live are wrong: {example}", host + 1));
        }
    }
    Ok(())
}

/// Checks that keys with a TTL of 5 s expire on time after the node with the shifted clock is killed.
fn short_lived(trial: &mut Trial, skewed: usize, by_seconds: &str) -> Done {
    form_skewed(trial, skewed, by_seconds)?;
    trial.keys = Keys { count: 3_000, value_bytes: 10 };
    trial.keys.write(trial.hosts.resp(0), &["EX", "5"])?;
    let written = Instant::now();
    trial.kill(&[skewed]);
    trial.settle()?;
    trial.pause((secs(5) + ERROR_MAX).saturating_sub(written.elapsed()));
    let all: Vec<usize> = (0..trial.keys.count).collect();
    for host in trial.hosts.running() {
        let found = trial.keys.read(trial.hosts.resp(host), &all)?;
        let after = written.elapsed().as_secs_f64();
        if found.right > 0 {
            let right = found.right;
            trial
                .fault(format!("p{}: {right} keys that live for 5 s are there after {after:.1} s", host + 1));
        }
    }
    Ok(())
}

/// Checks absolute expiry times that a client computes from a node's reply to `TIME`.
fn first_ahead(trial: &mut Trial) -> Done {
    form_skewed(trial, 0, "+3600")?;
    trial.keys = Keys { count: 1_000, value_bytes: 10 };
    for host in 0..3 {
        let mut resp = Resp::connect(trial.hosts.resp(host)).map_err(|error| error.to_string())?;
        let from = Instant::now();
        let Reply::Array(time) = resp.words("TIME").map_err(|error| error.to_string())? else {
            return Err("TIME tells no time".to_owned());
        };
        let Some(Reply::Bulk(seconds)) = time.first() else { return Err(format!("TIME: {time:?}")) };
        let seconds: u64 = String::from_utf8_lossy(seconds).parse().map_err(|_| "TIME tells no number")?;
        trial.keys.write(trial.hosts.resp(host), &["EXAT", &(seconds + 600).to_string()])?;
        trial.step(format_args!("keys written by the time of p{}", host + 1));
        // The seconds of TIME are rounded down.
        check_lives(trial, from.checked_sub(secs(1)).unwrap_or(from), from, secs(600))?;
    }
    Ok(())
}
