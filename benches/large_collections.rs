//! Measures the p99 latency of small GETs while a collection of 10 million elements is filled, copied,
//! migrated, shrunk and deleted.
//!
//! The GETs go to three nodes: the collection's primary, the migration target, and a node of another cluster,
//! which gives the baseline for an equally busy machine. GETs are scheduled at fixed intervals, and their
//! latencies are corrected for coordinated omission.
//!
//! The migration target is always busy, so it gets its own core. A process that shared this core would wait
//! for milliseconds, and the benchmark would measure the kernel's time slices.
//!
//! Run with `cargo bench --bench large_collections`. Add `-- hash`, `list`, `set` or `zset` to select a type.

use hdrhistogram::Histogram;
use ringdove_testkit::bench::client::Client;
use ringdove_testkit::bench::kinds::Kind;
use ringdove_testkit::bench::servers::Node;
use ringdove_testkit::bench::{Failure, block_on, results};
use std::io;
use std::net::SocketAddr;
use std::ops::Range;
use std::process::Command;
use std::sync::atomic::AtomicBool;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::{Arc, OnceLock};
use std::time::{Duration, Instant};

const ELEMENTS: u64 = 10_000_000;
const PER_COMMAND: u64 = 10;
const PIPELINE: u64 = 100;
const GET_EVERY: Duration = Duration::from_micros(500);
/// The minimum time for which a phase is measured, because a node still frees memory after it has replied.
const PHASE: Duration = Duration::from_secs(2);

/// Writes and returns a key whose primary is the client's node. The node redirects writes of other keys.
fn own_key(client: &mut Client) -> io::Result<String> {
    let mut keys = (0..100).map(|number| format!("{{{number}}}"));
    let key = keys.find(|key| client.push(&format!("SET {key} value")).send().is_ok());
    key.ok_or_else(|| io::Error::other("the node takes no key"))
}

/// Latencies of GETs in microseconds, until `is_over`.
fn probe(at: SocketAddr, is_over: &AtomicBool) -> io::Result<Histogram<u64>> {
    let (mut client, mut us) = (Client::connect(at)?, Histogram::new(2).map_err(io::Error::other)?);
    let get = format!("GET {}", own_key(&mut client)?);
    while !is_over.load(Relaxed) {
        std::thread::sleep(GET_EVERY);
        let start = Instant::now();
        client.push(&get).send()?;
        let (took, every) = (start.elapsed().as_micros() as u64, GET_EVERY.as_micros() as u64);
        us.record_correct(took, every).map_err(io::Error::other)?;
    }
    Ok(us)
}

/// Runs `work`, and prints the GET latencies of the nodes during that time.
async fn watch<T>(
    phase: &str,
    nodes: [SocketAddr; 3],
    work: impl Future<Output = io::Result<T>>,
) -> Result<T, Failure> {
    let is_over = Arc::new(AtomicBool::new(false));
    let probes = nodes.map(|at| {
        let is_over = is_over.clone();
        std::thread::spawn(move || probe(at, &is_over))
    });
    tokio::time::sleep(20 * GET_EVERY).await;
    let start = Instant::now();
    let result = work.await?;
    print!("{phase:<12} {:>6.1}", start.elapsed().as_secs_f64());
    tokio::time::sleep(PHASE.saturating_sub(start.elapsed())).await;
    is_over.store(true, Relaxed);
    for probe in probes {
        let us = probe.join().map_err(|_| "a probe has panicked")??;
        print!(" {:>9} {:>7} {:>7}", us.value_at_quantile(0.5), us.value_at_quantile(0.99), us.max());
    }
    println!();
    Ok(result)
}

/// Sends commands for all elements.
fn for_all(client: &mut Client, command: impl Fn(Range<u64>) -> String) -> io::Result<()> {
    for number in 0..ELEMENTS / PER_COMMAND {
        client.push(&command(number * PER_COMMAND..(number + 1) * PER_COMMAND));
        if number % PIPELINE == 0 {
            client.send()?;
        }
    }
    client.send()
}

fn removal(kind: Kind, key: &str, numbers: Range<u64>) -> String {
    match kind {
        Kind::Hash => Kind::Set.add(key, numbers).replacen("SADD", "HDEL", 1),
        Kind::List => format!("LPOP {key} {PER_COMMAND}"),
        Kind::Set => format!("SPOP {key} {PER_COMMAND}"),
        Kind::SortedSet => format!("ZPOPMIN {key} {PER_COMMAND}"),
    }
}

/// Returns a command other than COPY that copies all elements, if the type has such a command.
fn store(kind: Kind, key: &str, copy: &str) -> Option<String> {
    match kind {
        Kind::Hash | Kind::List => None,
        Kind::Set => Some(format!("SUNIONSTORE {copy} {key}")),
        Kind::SortedSet => Some(format!("ZRANGESTORE {copy} {key} 0 -1")),
    }
}

/// Returns a range delete that removes half of the elements, if the type has such a command.
fn cut(kind: Kind, key: &str) -> Option<String> {
    match kind {
        Kind::Hash | Kind::Set => None,
        Kind::List => Some(format!("LTRIM {key} {} -1", ELEMENTS / 2)),
        Kind::SortedSet => Some(format!("ZREMRANGEBYRANK {key} 0 {}", ELEMENTS / 2 - 1)),
    }
}

/// Binds the target to the last core, and this process and the other nodes to the rest.
fn share_cores(target: &Node, others: [&Node; 2]) -> io::Result<()> {
    static CORES: OnceLock<usize> = OnceLock::new();
    let cores = *CORES.get_or_init(|| std::thread::available_parallelism().map_or(1, usize::from));
    let bind = |cores: &str, process: Option<u32>| {
        let process = process.ok_or_else(|| io::Error::other("a node has ended"))?.to_string();
        let output =
            Command::new("taskset").args(["--all-tasks", "--cpu-list", "--pid", cores, &process]).output()?;
        let said = String::from_utf8_lossy(&output.stderr);
        if output.status.success() { Ok(()) } else { Err(io::Error::other(said.trim())) }
    };
    let last_of_rest = cores.checked_sub(2).ok_or_else(|| io::Error::other("there is only one core"))?;
    bind(&(cores - 1).to_string(), target.server.id())?;
    let mut rest = others.map(|node| node.server.id()).into_iter().chain([Some(std::process::id())]);
    rest.try_for_each(|process| bind(&format!("0-{last_of_rest}"), process))
}

async fn bench(kind: Kind) -> Result<(), Failure> {
    let flags = ["--replicas", "1", "--resp-redirect"];
    let (pair, other) = (Node::cluster(&[&flags, &flags]).await?, Node::start(&[]).await?);
    if let Err(error) = share_cores(&pair[1], [&pair[0], &other]) {
        println!("the nodes share their cores, as taskset failed: {error}");
    }
    let nodes = [pair[0].resp, pair[1].resp, other.resp];
    let mut client = Client::connect(nodes[0])?;
    let tag = own_key(&mut client)?;
    let [key, copy] = ["large", "copy"].map(|name| format!("{tag}{name}"));
    println!(
        "{:<12} {:>6} {:>25} {:>25} {:>25}",
        kind.name(),
        "s",
        "primary: p50, p99, most",
        "target",
        "other"
    );
    watch("idle", nodes, async { Ok(()) }).await?;
    watch("grows", nodes, async { for_all(&mut client, |numbers| kind.add(&key, numbers)) }).await?;
    watch("is copied", nodes, async { client.push(&format!("COPY {key} {copy}")).send() }).await?;
    if let Some(command) = store(kind, &key, &copy) {
        watch("is stored", nodes, async { client.push(&command).send() }).await?;
    }
    if let Some(command) = cut(kind, &copy) {
        watch("is halved", nodes, async { client.push(&command).send() }).await?;
        client.push(&format!("COPY {key} {copy} REPLACE")).send()?;
    }
    watch("shrinks", nodes, async { for_all(&mut client, |numbers| removal(kind, &copy, numbers)) }).await?;
    let migrate = async {
        client.push("CONFIG SET replicas 2").send()?;
        Node::wait_for_copies(&pair).await
    };
    watch("migrates", nodes, migrate).await?;
    let (phase, command) = match kind {
        Kind::Hash | Kind::List => ("is deleted", format!("DEL {key}")),
        Kind::Set | Kind::SortedSet => ("expires", format!("PEXPIRE {key} 1")),
    };
    watch(phase, nodes, async { client.push(&command).send() }).await
}

fn main() {
    let named = Kind::ALL.into_iter().find(|kind| std::env::args().any(|word| word == kind.name()));
    let mut kinds = Kind::ALL.into_iter().filter(|&kind| named.is_none_or(|named| named == kind));
    results::run("large_collections", || kinds.try_for_each(|kind| block_on(bench(kind))));
}
