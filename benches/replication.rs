//! Measures the throughput of replicated writes, and the CPU time per write.
//!
//! Two nodes run in separate processes. The first is the primary of nearly all partitions, so it rarely
//! forwards a write.
//!
//! Run with `cargo bench --bench replication`.

use ringdove_testkit::bench::load::Load;
use ringdove_testkit::bench::servers::{Node, cpu_us_of};
use ringdove_testkit::bench::{Failure, block_on, median, results};

const ROUNDS: usize = 3;
/// Clients, and writes in flight per client.
const LOADS: [(u32, u32); 3] = [(1, 1), (50, 1), (50, 8)];
/// Maximum number of writes of a single client.
const LONE_REQUESTS_MAX: u64 = 10_000;
/// Number of writes per run.
const REQUESTS: u64 = 150_000;

struct Run {
    per_second: f64,
    cpu_us: f64,
    p50_us: f64,
}

async fn run(nodes: &[Node], clients: u32, pipeline: u32, requests: u64) -> Result<Run, Failure> {
    let cpu = || cpu_us_of(nodes.iter().map(|node| &node.server));
    let before = cpu();
    let measured = Load::new("0:1", clients, pipeline, requests).run(nodes[0].resp).await?;
    let cpu_us = (cpu() - before) / requests as f64;
    Ok(Run { per_second: measured.per_second, cpu_us, p50_us: measured.sets.p50_us })
}

async fn bench() -> Result<(), Failure> {
    let nodes = Node::cluster(&[&["--weight", "10000"], &["--weight", "1"]]).await?;
    Load::new("0:1", 50, 16, 0).fill(nodes[0].resp).await?;
    println!("replicated SETs of 64 B, two nodes, medians of {ROUNDS}; CPU is of both nodes");
    println!("{:>8} {:>10} {:>12} {:>9} {:>8}", "clients", "under way", "writes/s", "CPU-us", "p50 ms");
    let mut rows = Vec::new();
    for (clients, pipeline) in LOADS {
        let mut runs = Vec::new();
        for _ in 0..ROUNDS {
            let requests = if clients * pipeline == 1 { LONE_REQUESTS_MAX } else { REQUESTS };
            runs.push(run(&nodes, clients, pipeline, requests).await?);
        }
        let of = |figure: fn(&Run) -> f64| median(runs.iter().map(figure));
        let (per_second, cpu_us, p50_us) =
            (of(|run| run.per_second), of(|run| run.cpu_us), of(|run| run.p50_us));
        let under_way = clients * pipeline;
        println!("{clients:>8} {under_way:>10} {per_second:>12.0} {cpu_us:>9.2} {:>8.2}", p50_us / 1e3);
        rows.push(serde_json::json!({
            "under_way": under_way, "per_second": per_second, "cpu_us": cpu_us, "p50_us": p50_us,
        }));
    }
    results::keep("replication", &rows.into())
}

fn main() {
    results::run("replication", || block_on(bench()));
}
