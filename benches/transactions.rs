//! Measures distributed transactions in a cluster of three nodes. The first table compares transactions on two partitions with replicated
//! `SET`s. The second shows how the rate of overlapping transactions depends on the number of clients, with a delay between the nodes.
//!
//! The clients know nothing about the cluster. Each sends one request at a time to one node, with random keys.
//!
//! Run with `cargo bench --bench transactions`.

use ringdove_testkit::bench::client::Client;
use ringdove_testkit::bench::servers::{Node, cpu_us_of};
use ringdove_testkit::bench::{Failure, block_on, median, results};
use ringdove_testkit::network::relay::Relays;
use ringdove_testkit::ports::free_port;
use std::collections::BTreeSet;
use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

const ROUNDS: usize = 5;
const ROUND: Duration = Duration::from_secs(1);
const KEYS: u32 = 1_000_000;

/// The duration of each case with overlapping transactions.
const CASE: Duration = Duration::from_secs(3);
const SHARED_KEYS: u32 = 10_000;
const CLIENTS: [usize; 4] = [1, 4, 16, 64];
/// The least time that the relays add to a round trip between two nodes.
const DELAY: Duration = Duration::from_millis(2);

/// A name, and a function that adds one request to a client's pipeline.
type Load = (&'static str, fn(&mut Client));

const LOADS: [Load; 3] = [
    ("`SET`", |client| _ = client.push(&set_random_key())),
    ("two random keys", |client| transaction(client, &set_random_key())),
    ("one hot key and one random key", |client| transaction(client, "INCR hot")),
];

/// A name, and a function that draws one of the shared keys.
type Distribution = (&'static str, fn() -> u32);

/// The probability of a skewed key is about inversely proportional to its number, as in Zipf's law.
const DISTRIBUTIONS: [Distribution; 2] = [
    ("uniform", || rand::random_range(0..SHARED_KEYS)),
    ("skewed", || f64::from(SHARED_KEYS).powf(rand::random()) as u32),
];

/// Adds one request to a client's pipeline.
type Push<'a> = &'a (dyn Fn(&mut Client) + Sync);

/// The figures of one round. Only the requests that have succeeded count, except in `errors`.
struct Figures {
    median_us: f64,
    per_s: f64,
    /// The nodes' CPU time per request.
    cpu_us: f64,
    errors: usize,
}

fn set_random_key() -> String {
    format!("SET key:{} value", rand::random_range(0..KEYS))
}

fn transaction(client: &mut Client, first: &str) {
    client.push("MULTI").push(first).push(&set_random_key()).push("EXEC");
}

/// Sends requests for one round, and returns their latencies in microseconds. A request that gets an error has none.
fn send(at: SocketAddr, length: Duration, push: Push<'_>) -> io::Result<Vec<Option<f64>>> {
    let (mut client, began, mut latencies) = (Client::connect(at)?, Instant::now(), Vec::new());
    while began.elapsed() < length {
        push(&mut client);
        let sent: Instant = Instant::now();
        latencies.push(match client.send() {
            Ok(()) => Some(sent.elapsed().as_secs_f64() * 1e6),
            Err(reply) if reply.kind() == io::ErrorKind::Other => None,
            Err(error) => return Err(error),
        });
    }
    Ok(latencies)
}

/// Runs one round, which ends when the last request has its reply.
fn round(nodes: &[Node], clients: usize, length: Duration, push: Push<'_>) -> io::Result<Figures> {
    let cpu_us = || cpu_us_of(nodes.iter().map(|node| &node.server));
    let (before_us, began) = (cpu_us(), Instant::now());
    let requests: Vec<Vec<Option<f64>>> = std::thread::scope(|scope| {
        let addresses = nodes.iter().map(|node| node.resp).cycle().take(clients);
        let threads: Vec<_> = addresses.map(|at| scope.spawn(move || send(at, length, push))).collect();
        threads.into_iter().map(|thread| thread.join().expect("no client panics")).collect::<io::Result<_>>()
    })?;
    let requests: Vec<Option<f64>> = requests.concat();
    let latencies: Vec<f64> = requests.iter().flatten().copied().collect();
    let (count, errors) = (latencies.len() as f64, requests.len() - latencies.len());
    let per_s: f64 = count / began.elapsed().as_secs_f64();
    Ok(Figures { median_us: median(latencies), per_s, cpu_us: (cpu_us() - before_us) / count, errors })
}

async fn compare_with_set() -> Result<(), Failure> {
    let nodes: Vec<Node> = Node::cluster(&[&[], &[], &[]]).await?;
    println!("three nodes, medians of {ROUNDS} alternating rounds\n");
    println!(
        "| request | clients | median latency | requests per second | CPU time |\n|---|---|---|---|---|"
    );
    for clients in [1, 48] {
        let mut rounds: [Vec<[f64; 3]>; LOADS.len()] = Default::default();
        for _ in 0..ROUNDS {
            for ((name, push), rounds) in LOADS.iter().zip(&mut rounds) {
                let Figures { median_us, per_s, cpu_us, errors } = round(&nodes, clients, ROUND, push)?;
                if errors > 0 {
                    return Err(format!("{name}: {errors} requests of {clients} clients have failed").into());
                }
                rounds.push([median_us, per_s, cpu_us]);
            }
        }
        for ((name, _), rounds) in LOADS.iter().zip(&rounds) {
            let [latency_us, rate, cpu_us] = [0, 1, 2].map(|at| median(rounds.iter().map(|round| round[at])));
            println!("| {name} | {clients} | {latency_us:.0} µs | {rate:.0} | {cpu_us:.0} µs |");
        }
    }
    Ok(())
}

/// Starts three nodes that reach each other only through delaying relays.
async fn distant_cluster() -> Result<(Vec<Node>, Relays), Failure> {
    let addresses = || [(); 3].map(|()| SocketAddr::from(([127, 0, 0, 1], free_port())));
    let (fronts, listeners) = (addresses(), addresses());
    let relays = Relays::start(fronts.to_vec(), listeners.to_vec());
    relays.set(|rules| rules.delay = DELAY / 2);
    let mut nodes: Vec<Node> = Vec::new();
    for (front, listener) in fronts.into_iter().zip(listeners) {
        let [front, listener, seed] = [front, listener, fronts[0]].map(|address| address.to_string());
        let mut flags: Vec<&str> = vec!["--quic", &listener, "--advertise", &front];
        if !nodes.is_empty() {
            flags.extend(["--seed", &seed]);
        }
        nodes.push(Node::start(&flags).await?);
    }
    Node::wait_for_copies(&nodes).await?;
    Ok((nodes, relays))
}

async fn overlap() -> Result<(), Failure> {
    let (nodes, _relays) = distant_cluster().await?;
    let set_ms: f64 = round(&nodes, 1, ROUND, &LOADS[0].1)?.median_us / 1e3;
    println!("\ntransactions per second on {SHARED_KEYS} keys, by the number of clients");
    println!(
        "at least {DELAY:?} for a round trip between the nodes, with which a `SET` takes {set_ms:.1} ms\n"
    );
    let counts: String = CLIENTS.map(|clients| clients.to_string()).join(" | ");
    println!("| width | keys | {counts} | last / best | errors |\n|{}", "---|".repeat(CLIENTS.len() + 4));
    for width in [2, 10, 100] {
        for (name, draw) in DISTRIBUTIONS {
            let push = |client: &mut Client| {
                let mut keys: BTreeSet<u32> = BTreeSet::new();
                while keys.len() < width {
                    keys.insert(draw());
                }
                // The primary of the first key coordinates, so the lowest key must not always be the first.
                let mut keys: Vec<u32> = keys.into_iter().collect();
                keys.rotate_left(rand::random_range(0..width));
                client.push("MULTI");
                for key in keys {
                    client.push(&format!("SET shared:{key} value"));
                }
                client.push("EXEC");
            };
            let (mut rates, mut errors) = ([0.0; CLIENTS.len()], 0);
            for (clients, rate) in CLIENTS.into_iter().zip(&mut rates) {
                let figures: Figures = round(&nodes, clients, CASE, &push)?;
                (*rate, errors) = (figures.per_s, errors + figures.errors);
            }
            let ratio: f64 = rates[CLIENTS.len() - 1] / rates.into_iter().fold(0.0, f64::max);
            let rates: String = rates.map(|rate| format!("{rate:.0}")).join(" | ");
            println!("| {width} | {name} | {rates} | {ratio:.2} | {errors} |");
        }
    }
    Ok(())
}

fn main() {
    results::run("transactions", || block_on(compare_with_set()).and_then(|()| block_on(overlap())));
}
