//! Kills and restarts one of three nodes with data directories under load, and measures the time until all
//! its replicas are in sync again.
//!
//! Run with `cargo bench --bench returning`. It needs 5 GB of memory and 10 GB of disk space.

use ringdove_testkit::bench::client::Client;
use ringdove_testkit::bench::load::Load;
use ringdove_testkit::bench::servers::Node;
use ringdove_testkit::bench::{Failure, block_on, median, results};
use std::net::SocketAddr;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};

/// Each node stores two thirds of the keys, which is 1 GB.
const KEYS: u64 = 1_500_000;
const VALUE_BYTES: u32 = 1_000;
const WRITES_PER_S: u32 = 10_000;
const WRITERS: u32 = 4;
const PIPELINE: u32 = 25;
const AWAY: Duration = Duration::from_secs(10);
const TIMEOUT: Duration = Duration::from_secs(120);
const ROUNDS: usize = 3;

/// Writes that were sent so far.
static WRITTEN: AtomicU64 = AtomicU64::new(0);

/// Writes random keys at a fixed rate, and catches up after a failover.
fn write(at: SocketAddr) -> std::io::Result<()> {
    let (mut client, mut due) = (Client::connect(at)?, Instant::now());
    let value = "v".repeat(VALUE_BYTES as usize);
    loop {
        for _ in 0..PIPELINE {
            client.push(&format!("SET key:{:012} {value}", rand::random_range(0..KEYS)));
        }
        let _in_doubt = client.send();
        WRITTEN.fetch_add(PIPELINE.into(), Relaxed);
        due += Duration::from_secs(1) * PIPELINE * WRITERS / WRITES_PER_S;
        std::thread::sleep(due.saturating_duration_since(Instant::now()));
    }
}

/// Waits until all partitions are fully replicated, and `node` has no learners and holds more than half of
/// the partitions. Returns the number of snapshot bytes that the node has received.
async fn back(node: &Node) -> Result<f64, Failure> {
    loop {
        let status = node.status().await?;
        let mut members = status["members"].as_array().into_iter().flatten();
        let has_all = members.any(|member| {
            let count = |role: &str| member[role].as_u64().unwrap_or(0);
            let copies = count("primaries") + count("backups");
            member["resp"] == node.resp.to_string() && count("learners") == 0 && copies > 128
        });
        if has_all && status["under_replicated_partitions"] == 0 {
            return Ok(status["counters"]["snapshot_bytes_received"].as_f64().ok_or("no counter")?);
        }
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

async fn bench() -> Result<(), Failure> {
    let directory = tempfile::tempdir_in(env!("CARGO_TARGET_TMPDIR"))?;
    let [a, b, c] = ["a", "b", "c"].map(|name| directory.path().join(name).display().to_string());
    let flags = [("a", &a), ("b", &b), ("c", &c)].map(|(name, data)| ["--name", name, "--data", data]);
    let mut nodes = Node::cluster(&[&flags[0], &flags[1], &flags[2]]).await?;
    let (at, seed) = (nodes[0].resp, nodes[0].quic.to_string());
    Load { keys: KEYS, value_bytes: VALUE_BYTES, ..Load::new("0:1", 20, 16, 0) }.fill(at).await?;
    for _ in 0..WRITERS {
        std::thread::spawn(move || write(at));
    }
    let mut all_s = Vec::new();
    for _ in 0..ROUNDS {
        let quic = nodes.pop().ok_or("no node")?.quic.to_string();
        let before = WRITTEN.load(Relaxed);
        tokio::time::sleep(AWAY).await;
        let start = Instant::now();
        let node = Node::start(&[&flags[2][..], &["--seed", &seed, "--quic", &quic]].concat()).await?;
        let serves_s = start.elapsed().as_secs_f64();
        let missed = (WRITTEN.load(Relaxed) - before) as f64 * 2.0 / 3.0 * f64::from(VALUE_BYTES);
        let received = tokio::time::timeout(TIMEOUT, back(&node)).await??;
        let back_s = start.elapsed().as_secs_f64();
        println!(
            "serves after {serves_s:.1} s, has all copies after {back_s:.1} s; was sent {:.2} times the {:.0} MB missed",
            received / missed,
            missed / 1e6
        );
        all_s.push(back_s);
        nodes.push(node);
        Node::wait_for_copies(&nodes).await?;
    }
    println!("median: {:.1} s", median(all_s));
    Ok(())
}

fn main() {
    results::run("returning", || block_on(bench()));
}
