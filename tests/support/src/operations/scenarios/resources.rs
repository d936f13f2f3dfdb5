//! Scenarios in which memory is nearly full, or nothing reads a node's log output.

use super::{PLAIN, Scenario, ms, secs};
use crate::operations::allowance::allowance;
use crate::operations::keys::Keys;
use crate::operations::trial::{Done, Trial};
use crate::resp::Resp;
use ringdove_core::resp::Reply;
use rustix::process::Signal;
use std::io::Write;
use std::time::{Duration, Instant};

/// `--max-memory` of the nodes, and the maximum factor by which they may exceed it.
const MEMORY: (&str, f64) = ("20mb", 20.0 * 1024.0 * 1024.0);
const EXCESS_MAX: f64 = 1.1;

pub static SCENARIOS: &[Scenario] = &[
    Scenario {
        name: "memory-kill",
        title: "one of three full nodes is killed",
        act: |trial| full(trial, usize::MAX, End::Kill),
        ..PLAIN
    },
    Scenario {
        name: "memory-stop",
        title: "one of three nodes that are 70 % full is stopped",
        act: |trial| full(trial, 20_000, End::Stop),
        ..PLAIN
    },
    Scenario {
        name: "unread-log",
        title: "a node's log goes to a full pipe while another node is restarted",
        act: unread_log,
        ..PLAIN
    },
];

#[derive(Clone, Copy, PartialEq, Eq)]
enum End {
    Kill,
    Stop,
}

fn full(trial: &mut Trial, keys_max: usize, end: End) -> Done {
    for host in 0..3 {
        trial.hosts.add_flags(host, &["--max-memory", MEMORY.0]);
    }
    trial.form(3)?;
    fill(trial, keys_max)?;
    match end {
        End::Kill => trial.kill(&[2]),
        End::Stop => {
            trial.hosts.at(2).signal(Signal::TERM);
            let status = trial.hosts.wait_for_end(2, allowance(secs(60)))?;
            trial.step(format_args!("p3 ended: {status}"));
        }
    }
    // Replicas are rebuilt within seconds, and memory use is stable after that.
    let since = Instant::now();
    let mut most: f64 = 0.0;
    while since.elapsed() < trial.either(secs(8), secs(20)) {
        for host in 0..2 {
            let status = trial.hosts.status(host)?;
            let own = status.member(&status.node).ok_or("a node that is no member")?;
            most = most.max(own.bytes as f64 / MEMORY.1);
        }
        trial.pause(ms(100));
    }
    trial.figure("of max-memory", most);
    if most > EXCESS_MAX {
        trial.fault(format!("a node holds {most:.2} times its --max-memory"));
    }
    trial.recover()?;
    trial.check_keys()
}

/// Writes values of 1,000 bytes until a node is full, or `keys_max` are written.
fn fill(trial: &mut Trial, keys_max: usize) -> Done {
    let mut resp = Resp::connect(trial.hosts.resp(0)).map_err(|error| error.to_string())?;
    trial.keys = Keys { count: 0, value_bytes: 1_000 };
    while trial.keys.count < keys_max {
        let count = trial.keys.count;
        match resp.call(&["SET", &Keys::name(count), &trial.keys.value(count)]) {
            Ok(Reply::Simple(_)) => trial.keys.count += 1,
            Ok(Reply::Error(error)) if error.starts_with("OOM") => break,
            other => return Err(format!("SET of key {count}: {other:?}")),
        }
    }
    let count = trial.keys.count;
    trial.figure("keys", count as f64);
    trial.step(format_args!("{count} keys written"));
    Ok(())
}

/// The capacity of a pipe on Linux, and the part of it that is left for the node.
const PIPE_BYTES: usize = 64 << 10;
const LEFT_BYTES: usize = 4 << 10;

fn unread_log(trial: &mut Trial) -> Done {
    let (_reader, mut pipe) = std::io::pipe().map_err(|error| error.to_string())?;
    pipe.write_all(&vec![b'\n'; PIPE_BYTES - LEFT_BYTES]).map_err(|error| error.to_string())?;
    for host in 0..3 {
        trial.hosts.add_seeds(host, &[0, 1, 2]);
    }
    trial.start([0, 1], Duration::ZERO);
    trial.step("start p3 with a pipe that takes 4 KiB more");
    trial.hosts.launch(2, Some(pipe.into()));
    trial.settle()?;
    trial.write_keys(2_000, 100)?;
    for _ in 0..trial.either(3, 8) {
        trial.kill(&[1]);
        trial.pause(ms(2_500));
        trial.start([1], Duration::ZERO);
        trial.recover()?;
        trial.settle()?;
    }
    trial.check_keys()
}
