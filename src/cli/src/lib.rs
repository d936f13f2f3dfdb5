//! The `ringdove` command line. Each subcommand has its own module.
//!
//! Start with [`run`], which parses the arguments and calls a subcommand. `node` runs a node, and `client` connects the
//! subcommands that talk to a running cluster.
#![forbid(unsafe_code)]

mod accept_loss;
mod backup;
mod bench;
mod certs;
mod client;
mod console;
mod dev;
mod forget;
mod http;
mod import;
mod leave;
mod node;
mod observing;
mod one_node;
mod progress;
mod promote;
mod ready;
mod service_manager;
mod signals;
mod status;
mod transfer;
mod usage;

/// For the benchmarks of this workspace. These items may change at any time.
#[doc(hidden)]
pub use bench::rig;

use clap::{Parser, Subcommand};
use std::fmt;
use std::process::ExitCode;

/// A distributed in-memory key/value store: a shared pool of memory across machines.
///
/// Without a command, ringdove starts one node on loopback, as `ringdove node` does.
#[derive(Parser)]
#[command(name = "ringdove", version = VERSION, long_version = LONG_VERSION, after_help = EXAMPLES)]
struct Cli {
    #[command(subcommand)]
    command: Option<Command>,
}

/// Nodes with the same protocol version can form a cluster, whatever their builds.
const VERSION: &str = concat!(env!("CARGO_PKG_VERSION"), " (protocol 6)");

/// `VERSION` plus the supported feature levels and the commit, for bug reports. `build.rs` sets `RINGDOVE_COMMIT`.
const LONG_VERSION: &str =
    concat!(env!("CARGO_PKG_VERSION"), " (protocol 6)\nlevels 2 to 6, commit ", env!("RINGDOVE_COMMIT"));

const EXAMPLES: &str = "\
Examples:
  ringdove                               one node; talk to it with redis-cli
  ringdove node --seed 127.0.0.1:7379 --resp 127.0.0.1:0 --quic 127.0.0.1:0 --admin 127.0.0.1:0
                                         a second node on the same machine
  ringdove dev --nodes 3                 a local cluster to play with
  ringdove set greeting hello && ringdove get greeting
  ringdove status --watch";

#[derive(Subcommand)]
enum Command {
    // The help text is on `NodeArgs`.
    Node(Box<node::NodeArgs>),
    /// Run a local cluster of several processes, for development
    Dev(dev::DevArgs),
    /// Show members, partitions, replication and migrations
    ///
    /// Exits with 1 if the node reports that some keys are unavailable.
    Status(status::StatusArgs),
    /// Measure throughput and latency over RESP or QUIC
    Bench(bench::BenchArgs),
    /// Create certificates, as an alternative to a shared secret
    #[command(subcommand)]
    Certs(certs::CertsCommand),
    #[command(flatten)]
    Data(client::DataCommand),
}

/// Why a command failed, for the person who ran it.
#[derive(Debug)]
struct Failure(String);

impl<E: std::error::Error> From<E> for Failure {
    fn from(error: E) -> Failure {
        Failure(error.to_string())
    }
}

impl fmt::Display for Failure {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

/// The result of a command: an exit code, or the reason why it failed.
type Outcome = Result<ExitCode, Failure>;

/// Parses the command line and runs it.
///
/// `before_serving` is called first if the subcommand runs nodes. The program uses it to set up its allocator.
pub fn run(before_serving: fn()) -> ExitCode {
    let command = Cli::try_parse().unwrap_or_else(|error| usage::refuse(error)).command;
    if matches!(command, None | Some(Command::Node(_) | Command::Dev(_))) {
        before_serving();
    }
    let outcome = match command {
        None => node::run(node::NodeArgs::default()),
        Some(Command::Node(args)) => node::run(*args),
        Some(Command::Dev(args)) => dev::run(args),
        Some(Command::Status(args)) => status::run(args),
        Some(Command::Bench(args)) => bench::run(args),
        Some(Command::Certs(command)) => certs::run(command),
        Some(Command::Data(command)) => client::run(command),
    };
    outcome.unwrap_or_else(|failure| {
        eprintln!("ringdove: {failure}");
        ExitCode::FAILURE
    })
}

/// Runs a command's future on a runtime of one thread.
fn block_on<T>(future: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(future)
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;
    use ringdove_core::ids::Level;

    #[test]
    fn the_command_line_is_consistent() {
        Cli::command().debug_assert();
        let (oldest, newest) = (Level::FIRST, Level::NEWEST);
        assert!(VERSION.ends_with(&format!(" (protocol {newest})")));
        assert!(LONG_VERSION.starts_with(&format!("{VERSION}\nlevels {oldest} to {newest}, commit ")));
    }

    #[test]
    fn node_help_lists_all_headings_and_settings() {
        let mut command = Cli::command();
        let node = command.find_subcommand_mut("node").unwrap().render_long_help().to_string();
        for heading in
            ["Cluster:", "Addresses:", "Security:", "Memory:", "Clients:", "Operation:", "Examples:"]
        {
            assert!(node.contains(heading), "{heading} is missing in\n{node}");
        }
        for key in ringdove_server::config::Settings::KEYS {
            assert!(node.contains(&format!("--{}", key.replace('_', "-"))), "{key}");
        }
        assert!(node.contains("RINGDOVE_MAX_MEMORY"));
    }
}
