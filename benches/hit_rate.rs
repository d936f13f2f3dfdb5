//! Compares the hit rates of ringdove and Valkey as caches that keep the same number of keys.
//!
//! Run with `cargo bench --bench hit_rate`. It needs `valkey-server` on the `PATH`, and takes a few minutes.
//! `cargo bench --bench hit_rate -- lfu` runs only the rows whose names contain `lfu`.
//!
//! A client reads keys with a Zipf distribution, and writes each key that it misses. The keys are spread over four
//! databases of different popularity. Both servers receive the same requests at the same rate. Ringdove runs first, and
//! Valkey's memory limit is then adjusted until Valkey keeps as many keys.

use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};
use ringdove_testkit::bench::servers::{Node, START_TIMEOUT, Server};
use ringdove_testkit::bench::{Failure, block_on};
use std::io::{BufRead, BufReader, Write};
use std::net::{SocketAddr, TcpListener, TcpStream};
use std::time::{Duration, Instant};

const KEYS: usize = 100_000;
const SKEW: f64 = 0.99;
const VALUE_BYTES: usize = 500;
/// The memory of a single node, in which about a tenth of the keys fit.
const MEMORY_BYTES: u64 = 6 << 20;
/// The first half of the requests warms the cache up, and the second half is measured.
const REQUESTS: usize = 400_000;
const PIPELINE: usize = 200;
const DATABASES: usize = 4;

/// One comparison: the policy, the number of ringdove nodes, and the most reads per second.
const ROWS: &[(&str, usize, Option<u32>)] = &[
    ("allkeys-lru", 1, None),
    ("allkeys-lfu", 1, None),
    ("allkeys-random", 1, None),
    ("volatile-lru", 1, None),
    ("volatile-lfu", 1, None),
    ("volatile-random", 1, None),
    ("volatile-ttl", 1, None),
    ("allkeys-lru", 1, Some(5_000)),
    ("allkeys-lfu", 1, Some(5_000)),
    ("allkeys-lru", 3, None),
    ("allkeys-lfu", 3, None),
];

/// The result of one run.
struct Run {
    hit_percent: f64,
    /// The mean number of keys during the measured half.
    keys: f64,
    reads_per_s: f64,
}

struct Connection(BufReader<TcpStream>);

impl Connection {
    fn open(at: SocketAddr) -> std::io::Result<Connection> {
        let stream = TcpStream::connect(at)?;
        stream.set_nodelay(true)?;
        Ok(Connection(BufReader::new(stream)))
    }

    /// Runs a pipeline of inline commands, and returns the first line of each reply.
    fn run(&mut self, commands: &[String]) -> Result<Vec<String>, Failure> {
        self.0.get_mut().write_all((commands.join("\r\n") + "\r\n").as_bytes())?;
        let mut replies = Vec::new();
        for command in commands {
            let mut line = String::new();
            if self.0.read_line(&mut line)? == 0 || line.starts_with('-') {
                return Err(format!("{command:.30} failed: {line}").into());
            }
            if line.starts_with('$') && !line.starts_with("$-1") {
                self.0.skip_until(b'\n')?;
            }
            replies.push(line.trim_end().to_owned());
        }
        Ok(replies)
    }

    fn count_keys(&mut self) -> Result<f64, Failure> {
        let commands =
            (0..DATABASES).flat_map(|database| [format!("SELECT {database}"), "DBSIZE".to_owned()]);
        let replies = self.run(&commands.collect::<Vec<_>>())?;
        Ok(replies.iter().filter_map(|reply| reply.strip_prefix(':')?.parse::<f64>().ok()).sum())
    }
}

/// The database of the key with this rank of popularity. Databases 0 and 1 share the most popular keys, database 2 has
/// keys of middling popularity, and database 3 has the long tail.
fn database_of(rank: usize) -> usize {
    match rank {
        0..5_000 => rank % 2,
        5_000..30_000 => 2,
        _ => 3,
    }
}

/// The ranks of the requested keys.
fn requests() -> Vec<usize> {
    let mut total = 0.0;
    let weights = (1..=KEYS).map(|rank| (rank as f64).powf(-SKEW));
    let totals: Vec<f64> = weights
        .map(|weight| {
            total += weight;
            total
        })
        .collect();
    let mut random = StdRng::seed_from_u64(1);
    let points = (0..REQUESTS).map(|_| random.random_range(0.0..total));
    points.map(|point| totals.partition_point(|&sum| sum < point)).collect()
}

fn measure(at: SocketAddr, requests: &[usize], reads_per_s: Option<f64>) -> Result<Run, Failure> {
    let (mut connection, value, start) = (Connection::open(at)?, "v".repeat(VALUE_BYTES), Instant::now());
    let (mut hits, mut counts) = (0, Vec::new());
    for (number, batch) in requests.chunks(PIPELINE).enumerate() {
        let is_measured = number * PIPELINE >= requests.len() / 2;
        for database in 0..DATABASES {
            let ranks: Vec<usize> =
                batch.iter().copied().filter(|&rank| database_of(rank) == database).collect();
            let select = || [format!("SELECT {database}")].into_iter();
            let reads = select().chain(ranks.iter().map(|rank| format!("GET key:{rank:06}")));
            let replies = connection.run(&reads.collect::<Vec<_>>())?;
            let missed = ranks.iter().zip(&replies[1..]).filter(|(_, reply)| *reply == "$-1");
            let writes = missed.map(|(rank, _)| format!("SET key:{rank:06} {value} EX 3600"));
            let misses = connection.run(&select().chain(writes).collect::<Vec<_>>())?.len() - 1;
            hits += if is_measured { ranks.len() - misses } else { 0 };
        }
        if is_measured && number % 25 == 0 {
            counts.push(connection.count_keys()?);
        }
        if let Some(rate) = reads_per_s {
            let due = Duration::from_secs_f64(((number + 1) * PIPELINE) as f64 / rate);
            std::thread::sleep(due.saturating_sub(start.elapsed()));
        }
    }
    Ok(Run {
        hit_percent: 100.0 * hits as f64 / (requests.len() / 2) as f64,
        keys: counts.iter().sum::<f64>() / counts.len() as f64,
        reads_per_s: requests.len() as f64 / start.elapsed().as_secs_f64(),
    })
}

async fn ringdove(policy: &str, nodes: usize, requests: &[usize], rate: Option<f64>) -> Result<Run, Failure> {
    let memory = MEMORY_BYTES.to_string();
    let flags = ["--max-memory", &memory, "--eviction", policy];
    let cluster = Node::cluster(&vec![&flags[..]; nodes]).await?;
    measure(cluster[0].resp, requests, rate)
}

/// Runs the requests on a Valkey that keeps about as many keys as ringdove did, at ringdove's rate.
async fn valkey(policy: &str, requests: &[usize], ours: &Run) -> Result<Run, Failure> {
    let at = TcpListener::bind("127.0.0.1:0")?.local_addr()?;
    let mut command = tokio::process::Command::new("valkey-server");
    command.args(["--bind", "127.0.0.1", "--port", &at.port().to_string(), "--save", ""]);
    command.args(["--logfile", "/dev/null", "--maxmemory-policy", policy]);
    let _server =
        Server::spawn(&mut command).map_err(|error| format!("valkey-server doesn't run: {error}"))?;
    let start = Instant::now();
    let mut connection = loop {
        match Connection::open(at) {
            Err(_) if start.elapsed() < START_TIMEOUT => tokio::time::sleep(Duration::from_millis(20)).await,
            result => break result?,
        }
    };
    let mut limit =
        |bytes: f64| connection.run(&["FLUSHALL".to_owned(), format!("CONFIG SET maxmemory {bytes:.0}")]);
    let mut bytes = MEMORY_BYTES as f64;
    for _ in 0..10 {
        limit(bytes)?;
        let keys = measure(at, &requests[..REQUESTS / 3], None)?.keys;
        if (keys / ours.keys - 1.0).abs() < 0.005 {
            break;
        }
        bytes += (ours.keys - keys) * (VALUE_BYTES + 100) as f64;
    }
    limit(bytes)?;
    measure(at, requests, Some(ours.reads_per_s))
}

fn main() -> Result<(), Failure> {
    let filter = std::env::args().skip(1).find(|arg| !arg.starts_with('-')).unwrap_or_default();
    let requests = requests();
    println!("| policy | reads/s | keys, ringdove | keys, Valkey | hits, ringdove | hits, Valkey |");
    println!("|---|---|---|---|---|---|");
    for &(policy, nodes, rate) in ROWS {
        let pace = if rate.is_some() { "slow" } else { "fast" };
        let name = format!("{policy}, {nodes} {}, {pace}", if nodes == 1 { "node" } else { "nodes" });
        if name.contains(&filter) {
            let ours = block_on(ringdove(policy, nodes, &requests, rate.map(f64::from)))?;
            let theirs = block_on(valkey(policy, &requests, &ours))?;
            println!(
                "| {name} | {:.0} | {:.0} | {:.0} | {:.1}% | {:.1}% |",
                ours.reads_per_s, ours.keys, theirs.keys, ours.hit_percent, theirs.hit_percent
            );
        }
    }
    Ok(())
}
