//! Compares ringdove with Valkey and Redis in one run, with one thread and with two.
//!
//! Run with `cargo bench --bench comparison`. It needs `valkey-server`, `redis-server`, `redis-benchmark` and
//! `redis-cli` on the `PATH`, and takes about five minutes. `cargo bench --bench comparison -- cluster` runs only that
//! part; the other parts are `strings`, `collections`, `heavy` and `memory`.
//!
//! The servers take turns within each round, so that other work on the machine affects all of them.

use ringdove_testkit::bench::load::Load;
use ringdove_testkit::bench::redis::{IN_MEMORY, Redis, TempDirectory};
use ringdove_testkit::bench::redis_benchmark::{Commands, RedisBenchmark};
use ringdove_testkit::bench::servers::{Node, Server, cpu_us_of, output};
use ringdove_testkit::bench::{Failure, block_on, median, results};
use std::net::SocketAddr;
use std::time::Duration;
use tokio::process::Command;

const VALKEY: &str = "valkey-server";
const REDIS: &str = "redis-server";
const ROUNDS: usize = 5;
const CLIENTS: u32 = 50;
const KEYS: u64 = 1_000_000;
/// Each row has the commands in flight per client, and the number of commands per round.
const PIPELINES: [(u32, u64); 2] = [(1, 50_000), (16, 400_000)];
/// Each row has a command, and the number of commands per round. The collections grow to about 20 elements.
const COLLECTIONS: [(&str, u64); 5] = [
    ("SADD set:__rand_int__ elt:__rand_int__", 400_000),
    ("HSET hash:__rand_int__ elt:__rand_int__ val:__rand_int__", 400_000),
    ("ZADD zset:__rand_int__ __rand_int__ elt:__rand_int__", 400_000),
    ("LPUSH list:__rand_int__ elt:__rand_int__", 400_000),
    ("RPOP list:__rand_int__", 300_000),
];
const COLLECTION_KEYS: u64 = 100_000;
const SCRIPT: &str = "for i = 1, 20 do redis.call('INCR', KEYS[1]) end";
/// The number of sorted sets in the heavy load, and the number of members of each.
const SORTED_SETS: u64 = 500;
/// How long to wait for the memory of a new server to become stable.
const REST: Duration = Duration::from_secs(2);

/// One column of the table: a server or a cluster.
struct Side {
    name: String,
    /// The address that receives the load.
    at: SocketAddr,
    servers: Vec<Server>,
}

impl Side {
    fn ringdove(threads: &str, nodes: Vec<Node>) -> Side {
        let (name, at) = (format!("ringdove, --threads {threads}"), nodes[0].resp);
        Side { name, at, servers: nodes.into_iter().map(|node| node.server).collect() }
    }

    fn other(name: String, nodes: Vec<Redis>) -> Side {
        Side { name, at: nodes[0].at, servers: nodes.into_iter().map(|node| node.server).collect() }
    }
}

/// Returns the name and the version of a server program.
async fn title(program: &str) -> Result<String, Failure> {
    let said = output(Command::new(program).arg("--version")).await?;
    let mut words = said.split_whitespace();
    let (name, version) = (words.next(), words.find_map(|word| word.strip_prefix("v=")));
    Ok(format!("{} {}", name.unwrap_or(program), version.unwrap_or_default()))
}

async fn single_servers(directory: &TempDirectory) -> Result<Vec<Side>, Failure> {
    let mut sides = Vec::new();
    for threads in ["1", "2"] {
        sides.push(Side::ringdove(threads, vec![Node::start(&["--threads", threads]).await?]));
    }
    let others: [(&str, &[&str]); 3] = [(VALKEY, &[]), (VALKEY, &["--io-threads", "2"]), (REDIS, &[])];
    for (program, flags) in others {
        let server = Redis::start_program(program, directory, &[IN_MEMORY, flags].concat()).await?;
        sides.push(Side::other(format!("{} {}", title(program).await?, flags.join(" ")), vec![server]));
    }
    Ok(sides)
}

async fn clusters(directory: &TempDirectory) -> Result<Vec<Side>, Failure> {
    let mut sides = Vec::new();
    for threads in ["1", "2"] {
        let flags: &[&str] = &["--threads", threads];
        sides.push(Side::ringdove(threads, Node::cluster(&[flags; 3]).await?));
    }
    for program in [VALKEY, REDIS] {
        sides.push(Side::other(title(program).await?, Redis::cluster_of_program(program, directory).await?));
    }
    Ok(sides)
}

fn print_heading(what: &str, sides: &[Side]) {
    println!();
    print_row(what, sides.iter().map(|side| side.name.trim_end().to_owned()));
    println!("|---{}|", "|---".repeat(sides.len()));
}

fn print_row(what: &str, cells: impl Iterator<Item = String>) {
    println!("| {what} | {} |", cells.collect::<Vec<_>>().join(" | "));
}

/// Sends `requests` commands to each side in each round, and prints the medians of the CPU time and of the rate. `send`
/// returns the commands per second.
async fn measure(
    what: &str,
    sides: &[Side],
    requests: u64,
    send: impl AsyncFn(SocketAddr) -> std::io::Result<f64>,
) -> Result<(), Failure> {
    let mut runs: Vec<Vec<(f64, f64)>> = vec![Vec::new(); sides.len()];
    for round in 0..ROUNDS {
        for index in (0..sides.len()).map(|turn| (round + turn) % sides.len()) {
            let Side { at, servers, .. } = &sides[index];
            let before_us = cpu_us_of(servers);
            let per_second = send(*at).await?;
            runs[index].push(((cpu_us_of(servers) - before_us) / requests as f64, per_second));
        }
    }
    let cell = |runs: &Vec<(f64, f64)>| {
        let (cpu_us, per_second) =
            (median(runs.iter().map(|run| run.0)), median(runs.iter().map(|run| run.1)));
        format!("{cpu_us:.2} ({:.0})", per_second / 1e3)
    };
    print_row(what, runs.iter().map(cell));
    Ok(())
}

/// A load of 16 commands in flight per client. `redis-benchmark` replaces each `__rand_int__` with a number below `keys`.
fn pipelined(command: &'static str, keys: u64, requests: u64) -> RedisBenchmark {
    RedisBenchmark {
        commands: Commands::Other(command),
        clients: CLIENTS,
        pipeline: 16,
        requests,
        value_bytes: 16,
        keys,
        threads: 1,
        is_cluster_aware: false,
    }
}

async fn strings(what: &str, sides: &[Side]) -> Result<(), Failure> {
    print_heading(what, sides);
    let is_cluster_aware = sides[0].servers.len() > 1;
    let load = |ratio, pipeline, requests| Load {
        keys: KEYS,
        is_cluster_aware,
        ..Load::new(ratio, CLIENTS, pipeline, requests)
    };
    for side in sides {
        load("0:1", 64, 0).fill(side.at).await?;
    }
    for (pipeline, requests) in PIPELINES {
        for (name, ratio) in [("SET", "0:1"), ("GET", "1:0")] {
            let send = async |at| Ok(load(ratio, pipeline, requests).run(at).await?.per_second);
            measure(&format!("`{name}`, pipeline {pipeline}"), sides, requests, send).await?;
        }
    }
    Ok(())
}

async fn collections(sides: &[Side]) -> Result<(), Failure> {
    print_heading("small collections", sides);
    for (command, requests) in COLLECTIONS {
        let (name, load) = (command.split(' ').next(), pipelined(command, COLLECTION_KEYS, requests));
        measure(&format!("`{}`", name.unwrap_or(command)), sides, requests, async |at| load.run(at).await)
            .await?;
    }
    Ok(())
}

/// Commands that cost the server much more than they cost the load generator.
async fn heavy(sides: &[Side]) -> Result<(), Failure> {
    print_heading("heavy commands", sides);
    let mut hash = String::new();
    let pairs = " __rand_int__ elt:__rand_int__".repeat(20);
    let zadd: &'static str = format!("ZADD zset:__rand_int__{pairs}").leak();
    for side in sides {
        let port = side.at.port().to_string();
        hash = output(Command::new("redis-cli").args(["-p", &port, "SCRIPT", "LOAD", SCRIPT])).await?;
        pipelined(zadd, SORTED_SETS, 40_000).run(side.at).await?;
    }
    let evalsha: &'static str = format!("EVALSHA {} 1 key:__rand_int__", hash.trim()).leak();
    for (what, load) in [
        ("script of 20 `INCR`s", pipelined(evalsha, COLLECTION_KEYS, 32_000)),
        ("`ZADD` of 20 members", pipelined(zadd, SORTED_SETS, 32_000)),
    ] {
        measure(what, sides, load.requests, async |at| load.run(at).await).await?;
    }
    Ok(())
}

async fn memory(directory: &TempDirectory) -> Result<(), Failure> {
    for (what, ttl_s) in [("without a TTL", None), ("with a TTL", Some(86_400))] {
        let sides = single_servers(directory).await?;
        if ttl_s.is_none() {
            print_heading("bytes per entry", &sides);
        }
        tokio::time::sleep(REST).await;
        let mut cells = Vec::new();
        for Side { at, servers, .. } in &sides {
            let before = servers[0].resident_bytes();
            Load { keys: KEYS, ttl_s, ..Load::new("0:1", CLIENTS, 64, 0) }.fill(*at).await?;
            cells.push(format!("{:.0}", (servers[0].resident_bytes() - before) / KEYS as f64));
        }
        print_row(what, cells.into_iter());
    }
    Ok(())
}

async fn bench() -> Result<(), Failure> {
    for program in [VALKEY, REDIS, "redis-benchmark", "redis-cli"] {
        if let Err(error) = title(program).await {
            println!("nothing is measured, because {program} doesn't run: {error}");
            return Ok(());
        }
    }
    let parts: Vec<String> = std::env::args().skip(1).filter(|arg| !arg.starts_with('-')).collect();
    let is_wanted = |part: &str| parts.is_empty() || parts.iter().any(|wanted| wanted == part);
    let directory = TempDirectory::create()?;
    println!("CPU time per command in µs (thousands of commands per second), medians of {ROUNDS} rounds");
    if is_wanted("strings") {
        strings("one node", &single_servers(&directory).await?).await?;
    }
    if is_wanted("collections") {
        collections(&single_servers(&directory).await?).await?;
    }
    if is_wanted("heavy") {
        heavy(&single_servers(&directory).await?).await?;
    }
    if is_wanted("cluster") {
        strings("three nodes", &clusters(&directory).await?).await?;
    }
    if is_wanted("memory") {
        memory(&directory).await?;
    }
    Ok(())
}

fn main() {
    results::run("comparison", || block_on(bench()));
}
