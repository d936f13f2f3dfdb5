//! Generates load with `redis-benchmark`.

use super::servers::output;
use std::io;
use std::net::SocketAddr;
use std::time::Duration;
use tokio::process::Command;

/// The timeout of a run. It is needed because `redis-benchmark` retries forever if a cluster refuses its commands.
const RUN_TIMEOUT: Duration = Duration::from_secs(600);

/// The commands that are sent.
#[derive(Clone, Copy)]
pub enum Commands {
    Set,
    Get,
    /// `MSET` with ten keys. `Mget` also uses ten keys.
    Mset,
    Mget,
    /// Any other command, with its arguments separated by spaces.
    Other(&'static str),
}

#[derive(Clone, Copy)]
pub struct RedisBenchmark {
    pub commands: Commands,
    pub clients: u32,
    /// Commands in flight per client.
    pub pipeline: u32,
    /// Number of commands.
    pub requests: u64,
    pub value_bytes: u32,
    /// Random numbers in keys are below this.
    pub keys: u64,
    pub threads: u32,
    /// Whether each client uses one node of the cluster, and only keys that this node serves. `redis-benchmark` then
    /// chooses one slot of each node, and puts the hash tag of that slot into all keys.
    pub is_cluster_aware: bool,
}

impl RedisBenchmark {
    /// Sends the load. Returns the number of commands answered per second.
    pub async fn run(&self, at: SocketAddr) -> io::Result<f64> {
        let mut command = self.command(at);
        let report = tokio::time::timeout(RUN_TIMEOUT, output(&mut command)).await.map_err(|_| {
            io::Error::other(format!("redis-benchmark takes longer than {RUN_TIMEOUT:?} against {at}"))
        })??;
        per_second(&report).ok_or_else(|| io::Error::other(format!("redis-benchmark says {report:?}")))
    }

    fn command(&self, at: SocketAddr) -> Command {
        let mut command = Command::new("redis-benchmark");
        command.args(["-h", &at.ip().to_string(), "-p", &at.port().to_string(), "--csv"]);
        let numbers: [(&str, u64); 5] = [
            ("-c", self.clients.into()),
            ("-d", self.value_bytes.into()),
            ("-r", self.keys),
            ("-P", self.pipeline.into()),
            ("-n", self.requests),
        ];
        for (flag, number) in numbers {
            command.args([flag, &number.to_string()]);
        }
        if self.threads > 1 {
            command.args(["--threads", &self.threads.to_string()]);
        }
        command.args(self.is_cluster_aware.then_some("--cluster"));
        match self.commands {
            Commands::Set => command.args(["-t", "set"]),
            Commands::Get => command.args(["-t", "get"]),
            Commands::Mset => command.args(["-t", "mset"]),
            // `redis-benchmark` has no test for MGET.
            Commands::Mget => command.arg("MGET").args(["key:__rand_int__"; 10]),
            Commands::Other(words) => command.args(words.split(' ')),
        };
        command
    }
}

/// Parses the throughput from a CSV report, in which a row such as `"SET","52301.25","0.895",…` follows the header.
fn per_second(report: &str) -> Option<f64> {
    let row = report.lines().rfind(|line| line.starts_with('"'))?;
    row.split(',').nth(1)?.trim_matches('"').parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reports() {
        let report = "\"test\",\"rps\",\"avg_latency_ms\"\n\"MSET (10 keys)\",\"52301.25\",\"0.9\"\n\n";
        assert_eq!(per_second(report), Some(52_301.25));
        for strange in ["", "\"test\",\"rps\"\n", "ERROR: no"] {
            assert_eq!(per_second(strange), None, "{strange}");
        }
    }
}
