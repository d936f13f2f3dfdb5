//! Measures reads at followers, on three nodes with three replicas in three zones. One operation in twenty is a write.
//!
//! - The CPU time of all nodes if every command goes to one node, and if it goes to its primary.
//! - The time of an embedded `get` on a member of such a cluster, and on a single node.
//! - The share of a Rust client's reads that leave its zone.
//!
//! Run with `cargo bench --bench replica_reads`.

use ringdove::codec::Binary;
use ringdove::embed::LocalCaller;
use ringdove::{Client, ClientConfig, Map};
use ringdove_testkit::bench::load::Load;
use ringdove_testkit::bench::servers::{Node, cpu_us_of};
use ringdove_testkit::bench::{Failure, block_on, median, results};
use std::time::{Duration, Instant};

const ROUNDS: usize = 5;
const READS_PER_WRITE: usize = 19;
/// Clients, commands in flight per client, and number of commands.
const LOADS: [(u32, u32, u64); 2] = [(50, 1, 60_000), (50, 16, 500_000)];
/// The number of keys of the Rust programs.
const KEYS: usize = 10_000;
const ZONES: [&str; 3] = ["a", "b", "c"];

async fn cluster(count: usize) -> Result<Vec<Node>, Failure> {
    let flags: [[&str; 4]; 3] = ZONES.map(|zone| ["--replicas", "3", "--zone", zone]);
    Ok(Node::cluster(&flags.each_ref().map(|flags| &flags[..])[..count]).await?)
}

fn random_key() -> String {
    format!("key:{:012}", rand::random_range(0..KEYS))
}

/// The CPU time per command in microseconds, through the first node and at the primaries.
async fn cpu_us(nodes: &[Node], (clients, pipeline, requests): (u32, u32, u64)) -> Result<[f64; 2], Failure> {
    let mut runs: [Vec<f64>; 2] = Default::default();
    for _ in 0..ROUNDS {
        for (is_cluster_aware, runs) in [false, true].into_iter().zip(&mut runs) {
            let cpu = || cpu_us_of(nodes.iter().map(|node| &node.server));
            let before: f64 = cpu();
            Load { is_cluster_aware, ..Load::new("19:1", clients, pipeline, requests) }
                .run(nodes[0].resp)
                .await?;
            runs.push((cpu() - before) / requests as f64);
        }
    }
    Ok(runs.map(median))
}

/// The percentage of reads that the node in the client's zone has not answered by itself.
async fn percent_across_zones(nodes: &[Node]) -> Result<f64, Failure> {
    const WRITES: usize = 2_000;
    let local_reads = async || -> Result<f64, Failure> {
        Ok(nodes[1].status().await?["counters"]["local_reads"].as_f64().ok_or("a counter is missing")?)
    };
    let client = Client::connect(ClientConfig::new([nodes[0].quic.to_string()]).zone(ZONES[1])).await?;
    let (map, before): (Map<str, Vec<u8>, Client, Binary>, f64) =
        (client.open_unnamed().codec(Binary).await?, local_reads().await?);
    for _ in 0..WRITES {
        map.set(&random_key(), &vec![7; 64]).await?;
        for _ in 0..READS_PER_WRITE {
            map.get(&random_key()).await?;
        }
    }
    Ok(100.0 - 100.0 * (local_reads().await? - before) / (WRITES * READS_PER_WRITE) as f64)
}

/// The mean time of a `get` in nanoseconds.
async fn get_ns(map: &Map<str, Vec<u8>, LocalCaller, Binary>, has_writes: bool) -> Result<f64, Failure> {
    const WRITES: usize = 2_000;
    let mut reading: Duration = Duration::ZERO;
    for _ in 0..WRITES {
        if has_writes {
            map.set(&random_key(), &vec![7; 64]).await?;
        }
        let keys: [String; READS_PER_WRITE] = std::array::from_fn(|_| random_key());
        let start = Instant::now();
        for key in &keys {
            map.get(key).await?.ok_or("a key is missing")?;
        }
        reading += start.elapsed();
    }
    Ok(reading.as_nanos() as f64 / (WRITES * READS_PER_WRITE) as f64)
}

/// Prints the time of a `get` on a member and on a single node.
async fn compare_embedded() -> Result<(), Failure> {
    let (others, builder) = (cluster(2).await?, || ringdove::Node::builder().ephemeral_ports());
    let member = builder().zone(ZONES[2]).seed(&others[0].quic.to_string())?.start().await?;
    while !others[0].is_settled(3).await? {
        tokio::time::sleep(Duration::from_millis(100)).await;
    }
    let single = builder().start().await?;
    let maps: [Map<str, Vec<u8>, LocalCaller, Binary>; 2] =
        [member.open_unnamed().codec(Binary).await?, single.open_unnamed().codec(Binary).await?];
    for (map, number) in maps.iter().flat_map(|map| (0..KEYS).map(move |number| (map, number))) {
        map.set(&format!("key:{number:012}"), &vec![7; 64]).await?;
    }
    for (has_writes, load) in [(true, "with writes"), (false, "without writes")] {
        let mut runs: [Vec<f64>; 2] = Default::default();
        for _ in 0..ROUNDS {
            for (map, runs) in maps.iter().zip(&mut runs) {
                runs.push(get_ns(map, has_writes).await?);
            }
        }
        let [member, single] = runs.map(median);
        println!(
            "embedded get {load}: {member:.0} ns on a member, {single:.0} ns on a single node, ratio {:.2}",
            member / single
        );
    }
    Ok(())
}

async fn bench() -> Result<(), Failure> {
    let nodes: Vec<Node> = cluster(3).await?;
    Load::new("0:1", 50, 16, 0).fill(nodes[0].resp).await?;
    for load in LOADS {
        let ([one, primaries], pipeline) = (cpu_us(&nodes, load).await?, load.1);
        println!(
            "pipeline {pipeline}: {one:.2} µs through one node, {primaries:.2} µs at the primaries, ratio {:.2}",
            one / primaries
        );
    }
    println!("reads that leave the client's zone: {:.2} %", percent_across_zones(&nodes).await?);
    drop(nodes);
    compare_embedded().await
}

fn main() {
    results::run("replica_reads", || block_on(bench()));
}
