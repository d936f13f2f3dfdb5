//! Keeps a table of feature flags in three programs, each of which embeds a node. With three replicas, every program reads
//! the flags from its own memory, and still sees every change as soon as that change is acknowledged.
//!
//! ```text
//! cargo run --release --example feature_flags
//! ```
//!
//! The program starts two more copies of itself. Each prints the latency of its reads once a second. The first reads may be
//! slow, because they go to another program until the local replicas are complete.

use ringdove::config::NodeConfig;
use ringdove::embed::LocalCaller;
use ringdove::{JsonMap, Node};
use std::error::Error;
use std::time::{Duration, Instant};
use tokio::process::{Child, Command};

type Flags = JsonMap<str, bool, LocalCaller>;

const FLAGS: [&str; 4] = ["dark-mode", "new-checkout", "search-suggestions", "maintenance"];
const ROUNDS: usize = 4;
const READS_PER_ROUND: usize = 2_000;

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let args: Vec<String> = std::env::args().skip(1).collect();
    match &args[..] {
        [] => lead().await,
        [name, seed] => follow(name, seed).await,
        _ => Err("this example takes no arguments".into()),
    }
}

/// The first program sets the flags, and starts the other two.
async fn lead() -> Result<(), Box<dyn Error>> {
    let node: Node = start("first", None).await?;
    let flags: Flags = node.open("flags").await?;
    for flag in FLAGS {
        flags.set(flag, &true).await?;
    }
    let (program, seed) = (std::env::current_exe()?, node.client_address().to_string());
    let spawn = |name: &str| Command::new(&program).args([name, &seed]).kill_on_drop(true).spawn();
    let others: [Child; 2] = [spawn("second")?, spawn("third")?];
    measure("first", &flags).await?;
    for mut other in others {
        if !other.wait().await?.success() {
            return Err("another program has failed".into());
        }
    }
    Ok(())
}

async fn follow(name: &str, seed: &str) -> Result<(), Box<dyn Error>> {
    let node: Node = start(name, Some(seed)).await?;
    measure(name, &node.open("flags").await?).await?;
    node.shutdown().await;
    Ok(())
}

async fn start(name: &str, seed: Option<&str>) -> Result<Node, Box<dyn Error>> {
    let mut config = NodeConfig::default();
    config.cluster.replicas = 3;
    let mut builder = Node::builder().config(config).ephemeral_ports().partitions(16).name(name);
    if let Some(seed) = seed {
        builder = builder.seed(seed)?;
    }
    Ok(builder.start().await?)
}

async fn measure(name: &str, flags: &Flags) -> Result<(), Box<dyn Error>> {
    for round in 1..=ROUNDS {
        tokio::time::sleep(Duration::from_secs(1)).await;
        let mut latencies: Vec<Duration> = Vec::with_capacity(READS_PER_ROUND);
        for flag in FLAGS.iter().cycle().take(READS_PER_ROUND) {
            let start = Instant::now();
            flags.get(flag).await?.ok_or("a flag is missing")?;
            latencies.push(start.elapsed());
        }
        latencies.sort();
        let [median, p99]: [Duration; 2] = [50, 99].map(|percent| latencies[READS_PER_ROUND * percent / 100]);
        println!(
            "{name:<6} round {round}: a read takes {median:.1?} in the median, and {p99:.1?} at the 99th percentile"
        );
    }
    Ok(())
}
