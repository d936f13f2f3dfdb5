//! Scenarios in which the wall clocks are an hour apart. Expiry must still be accurate to one second.

use super::{CLOCKS, secs};
use crate::fake_clock;
use crate::faults::keys::Keys;
use crate::faults::rows::Row;
use crate::faults::stage::{Done, Stage};
use crate::resp::Resp;
use ringdove_core::resp::Reply;
use std::time::{Duration, Instant};

pub static SCENARIOS: &[Row] = &[
    Row {
        name: "clock-behind-stop",
        title: "a node whose clock is an hour behind is stopped",
        act: |stage| long_lived(stage, 2, "-3600", End::Stop),
        ..CLOCKS
    },
    Row {
        name: "clock-behind-kill",
        title: "a node whose clock is an hour behind is killed",
        act: |stage| long_lived(stage, 2, "-3600", End::Kill),
        ..CLOCKS
    },
    Row {
        name: "clock-ahead-stop",
        title: "a node whose clock is an hour ahead is stopped",
        act: |stage| long_lived(stage, 2, "+3600", End::Stop),
        ..CLOCKS
    },
    Row {
        name: "clock-ahead-kill",
        title: "the same, killed before its keys expire: they expire in time",
        act: |stage| short_lived(stage, 2, "+3600"),
        ..CLOCKS
    },
    Row {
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
fn form_skewed(stage: &mut Stage, skewed: usize, by_seconds: &str) -> Done {
    let library = fake_clock::library().ok_or("libfaketime is not installed")?;
    stage.hosts.command_lines[skewed].environment =
        fake_clock::environment(library, ("FAKETIME", by_seconds.to_owned()));
    stage.form(3)
}

/// Checks that TTLs of ten minutes stay correct when the node with the shifted clock exits.
fn long_lived(stage: &mut Stage, skewed: usize, by_seconds: &str, end: End) -> Done {
    const LIVE: Duration = secs(600);
    form_skewed(stage, skewed, by_seconds)?;
    stage.keys = Keys { count: 3_000, value_bytes: 10 };
    let from = Instant::now();
    stage.keys.write(stage.hosts.resp(0), &["EX", "600"])?;
    let to = Instant::now();
    check_lives(stage, from, to, LIVE)?;
    match end {
        End::Kill => stage.kill(&[skewed]),
        End::Stop => _ = stage.stop(skewed, secs(60))?,
    }
    stage.settle()?;
    stage.check_keys()?;
    check_lives(stage, from, to, LIVE)
}

/// Reads the time to live of every key at every node.
fn check_lives(stage: &mut Stage, from: Instant, to: Instant, live: Duration) -> Done {
    for host in stage.hosts.running() {
        let mut resp = Resp::connect(stage.hosts.resp(host)).map_err(|error| error.to_string())?;
        let (mut wrong, mut example) = (0, String::new());
        for number in 0..stage.keys.count {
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
            let of = stage.keys.count;
            stage.breach(format!("p{}: {wrong} of {of} times to live are wrong: {example}", host + 1));
        }
    }
    Ok(())
}

/// Checks that keys with a TTL of 5 s expire on time after the node with the shifted clock is killed.
fn short_lived(stage: &mut Stage, skewed: usize, by_seconds: &str) -> Done {
    form_skewed(stage, skewed, by_seconds)?;
    stage.keys = Keys { count: 3_000, value_bytes: 10 };
    stage.keys.write(stage.hosts.resp(0), &["EX", "5"])?;
    let written = Instant::now();
    stage.kill(&[skewed]);
    stage.settle()?;
    stage.pause_for((secs(5) + ERROR_MAX).saturating_sub(written.elapsed()));
    for host in stage.hosts.running() {
        let right = stage.keys.count - stage.keys.read(stage.hosts.resp(host), &stage.keys.numbers())?.len();
        if right > 0 {
            let after = written.elapsed().as_secs_f64();
            stage.breach(format!(
                "p{}: {right} keys that live for 5 s are there after {after:.1} s",
                host + 1
            ));
        }
    }
    Ok(())
}

/// Checks absolute expiry times that a client computes from a node's reply to `TIME`.
fn first_ahead(stage: &mut Stage) -> Done {
    form_skewed(stage, 0, "+3600")?;
    stage.keys = Keys { count: 1_000, value_bytes: 10 };
    for host in 0..3 {
        let mut resp = Resp::connect(stage.hosts.resp(host)).map_err(|error| error.to_string())?;
        let from = Instant::now();
        let Reply::Array(time) = resp.words("TIME").map_err(|error| error.to_string())? else {
            return Err("TIME tells no time".to_owned());
        };
        let Some(Reply::Bulk(seconds)) = time.first() else { return Err(format!("TIME: {time:?}")) };
        let seconds: u64 = String::from_utf8_lossy(seconds).parse().map_err(|_| "TIME tells no number")?;
        stage.keys.write(stage.hosts.resp(host), &["EXAT", &(seconds + 600).to_string()])?;
        stage.mark(format_args!("keys written by the time of p{}", host + 1));
        // The seconds of TIME are rounded down.
        check_lives(stage, from.checked_sub(secs(1)).unwrap_or(from), from, secs(600))?;
    }
    Ok(())
}
