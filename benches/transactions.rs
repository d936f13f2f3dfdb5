//! Measures transactions on two partitions of a cluster of three nodes, beside replicated `SET`s.
//!
//! The clients know nothing about the cluster. Each sends one request at a time to one node, with random keys.
//!
//! Run with `cargo bench --bench transactions`.

use ringdove_testkit::bench::client::Client;
use ringdove_testkit::bench::servers::{Node, cpu_us_of};
use ringdove_testkit::bench::{Failure, block_on, median, results};
use std::io;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

const ROUNDS: usize = 5;
const ROUND: Duration = Duration::from_secs(1);
const KEYS: u32 = 1_000_000;

/// A name, and a function that adds one request to a client's pipeline.
type Load = (&'static str, fn(&mut Client));

const LOADS: [Load; 3] = [
    ("`SET`", |client| _ = client.push(&set_random_key())),
    ("two random keys", |client| transaction(client, &set_random_key())),
    ("one hot key and one random key", |client| transaction(client, "INCR hot")),
];

fn set_random_key() -> String {
    format!("SET key:{} value", rand::random_range(0..KEYS))
}

fn transaction(client: &mut Client, first: &str) {
    client.push("MULTI").push(first).push(&set_random_key()).push("EXEC");
}

/// Sends requests for one round, and returns their latencies in microseconds.
fn send(at: SocketAddr, push: fn(&mut Client)) -> io::Result<Vec<f64>> {
    let (mut client, began, mut latencies) = (Client::connect(at)?, Instant::now(), Vec::new());
    while began.elapsed() < ROUND {
        push(&mut client);
        let sent: Instant = Instant::now();
        client.send()?;
        latencies.push(sent.elapsed().as_secs_f64() * 1e6);
    }
    Ok(latencies)
}

/// Runs one round. Returns the median latency, the requests per second, and the nodes' CPU time per request.
fn round(nodes: &[Node], clients: usize, push: fn(&mut Client)) -> io::Result<[f64; 3]> {
    let cpu_us = || cpu_us_of(nodes.iter().map(|node| &node.server));
    let (before_us, began) = (cpu_us(), Instant::now());
    let latencies: Vec<Vec<f64>> = std::thread::scope(|scope| {
        let addresses = nodes.iter().map(|node| node.resp).cycle().take(clients);
        let threads: Vec<_> = addresses.map(|at| scope.spawn(move || send(at, push))).collect();
        threads.into_iter().map(|thread| thread.join().expect("no client panics")).collect::<io::Result<_>>()
    })?;
    let latencies: Vec<f64> = latencies.concat();
    let (count, seconds) = (latencies.len() as f64, began.elapsed().as_secs_f64());
    Ok([median(latencies), count / seconds, (cpu_us() - before_us) / count])
}

async fn bench() -> Result<(), Failure> {
    let nodes: Vec<Node> = Node::cluster(&[&[], &[], &[]]).await?;
    println!("three nodes, medians of {ROUNDS} alternating rounds\n");
    println!(
        "| request | clients | median latency | requests per second | CPU time |\n|---|---|---|---|---|"
    );
    for clients in [1, 48] {
        let mut rounds: [Vec<[f64; 3]>; LOADS.len()] = Default::default();
        for _ in 0..ROUNDS {
            for ((_, push), rounds) in LOADS.iter().zip(&mut rounds) {
                rounds.push(round(&nodes, clients, *push)?);
            }
        }
        for ((name, _), rounds) in LOADS.iter().zip(&rounds) {
            let [latency_us, rate, cpu_us] = [0, 1, 2].map(|at| median(rounds.iter().map(|round| round[at])));
            println!("| {name} | {clients} | {latency_us:.0} µs | {rate:.0} | {cpu_us:.0} µs |");
        }
    }
    Ok(())
}

fn main() {
    results::run("transactions", || block_on(bench()));
}
