//! Scenarios in which memory is nearly full, or nothing reads a node's log output.

use super::{PLAIN, ms, secs};
use crate::faults::keys::Keys;
use crate::faults::rows::Row;
use crate::faults::stage::{Done, Stage};
use ringdove_core::resp::Reply;
use std::io::Write;
use std::time::{Duration, Instant};

/// `--max-memory` of the nodes, and the maximum factor by which they may exceed it.
const MEMORY: (&str, f64) = ("20mb", 20.0 * 1024.0 * 1024.0);
const EXCESS_MAX: f64 = 1.1;

pub static SCENARIOS: &[Row] = &[
    Row {
        name: "memory-kill",
        title: "one of three full nodes is killed",
        act: |stage| full(stage, usize::MAX, End::Kill),
        ..PLAIN
    },
    Row {
        name: "memory-stop",
        title: "one of three nodes that are 70 % full is stopped",
        act: |stage| full(stage, 20_000, End::Stop),
        ..PLAIN
    },
    Row {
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

fn full(stage: &mut Stage, keys_max: usize, end: End) -> Done {
    for host in 0..3 {
        stage.hosts.add_flags(host, &["--max-memory", MEMORY.0]);
    }
    stage.form(3)?;
    fill(stage, keys_max)?;
    match end {
        End::Kill => stage.kill(&[2]),
        End::Stop => _ = stage.stop(2, secs(60))?,
    }
    // Replicas are rebuilt within seconds, and memory use is stable after that.
    let since = Instant::now();
    let mut most: f64 = 0.0;
    while since.elapsed() < stage.either(secs(8), secs(20)) {
        for host in 0..2 {
            let status = stage.hosts.status(host)?;
            let own = status.member(&status.node).ok_or("a node that is no member")?;
            most = most.max(own.bytes as f64 / MEMORY.1);
        }
        stage.pause_for(ms(100));
    }
    stage.report.figure("of max-memory", most);
    if most > EXCESS_MAX {
        stage.breach(format!("a node holds {most:.2} times its --max-memory"));
    }
    stage.recover()?;
    stage.check_keys()
}

/// Writes values of 1,000 bytes until a node is full, or `keys_max` are written.
fn fill(stage: &mut Stage, keys_max: usize) -> Done {
    stage.keys = Keys { count: 0, value_bytes: 1_000 };
    // Pipelines are faster, and single writes then find the exact limit.
    for batch in [100, 1] {
        while stage.keys.count < keys_max {
            let numbers: Vec<usize> = (stage.keys.count..keys_max).take(batch).collect();
            let refused = stage.keys.write_once(stage.hosts.resp(0), &numbers, &[])?;
            let is_full = |reply: &Reply| reply.error().is_some_and(|error| error.starts_with("OOM"));
            if let Some((number, reply)) = refused.iter().find(|(_, reply)| !is_full(reply)) {
                return Err(format!("SET of key {number}: {reply:?}"));
            }
            stage.keys.count = refused.first().map_or(stage.keys.count + numbers.len(), |first| first.0);
            if !refused.is_empty() {
                break;
            }
        }
    }
    let count = stage.keys.count;
    stage.report.figure("keys", count as f64);
    stage.mark(format_args!("{count} keys written"));
    Ok(())
}

/// The capacity of a pipe on Linux, and the part of it that is left for the node.
const PIPE_BYTES: usize = 64 << 10;
const LEFT_BYTES: usize = 4 << 10;

fn unread_log(stage: &mut Stage) -> Done {
    let (_reader, mut pipe) = std::io::pipe().map_err(|error| error.to_string())?;
    pipe.write_all(&vec![b'\n'; PIPE_BYTES - LEFT_BYTES]).map_err(|error| error.to_string())?;
    for host in 0..3 {
        stage.hosts.add_seeds(host, &[0, 1, 2]);
    }
    stage.start([0, 1], Duration::ZERO);
    stage.mark("start p3 with a pipe that takes 4 KiB more");
    stage.hosts.launch(2, Some(pipe.into()));
    stage.settle()?;
    stage.write_keys(2_000, 100)?;
    for _ in 0..stage.either(3, 8) {
        stage.kill(&[1]);
        stage.pause_for(ms(2_500));
        stage.start([1], Duration::ZERO);
        stage.recover()?;
        stage.settle()?;
    }
    stage.check_keys()
}
