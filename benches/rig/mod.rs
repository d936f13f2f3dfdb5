//! Shared code for the benchmarks that start servers.
//!
//! - [`servers`] starts servers as child processes, and reads their CPU time and memory use.
//! - [`load`] generates load with `ringdove bench`. [`client`] and [`kinds`] send other commands.
//! - [`redis`] and [`redis_benchmark`] run Redis's server and its load generator.
//! - [`results`] stores results for the chart, which [`chart`] draws.
//!
//! `ringdove bench compare` uses the same code, except for the results.
#![allow(dead_code, unused_imports, reason = "each benchmark uses its part, and none the tests of it")]

#[path = "../../src/cli/src/bench/compare/chart.rs"]
pub mod chart;
#[path = "../../src/cli/src/bench/compare/client.rs"]
pub mod client;
#[path = "../../src/cli/src/http.rs"]
mod http;
#[path = "../../src/cli/src/bench/compare/kinds.rs"]
pub mod kinds;
#[path = "../../src/cli/src/bench/compare/load.rs"]
pub mod load;
#[path = "../../src/cli/src/ready.rs"]
mod ready;
#[path = "../../src/cli/src/bench/compare/redis.rs"]
pub mod redis;
#[path = "../../src/cli/src/bench/compare/redis_benchmark.rs"]
pub mod redis_benchmark;
pub mod results;
#[path = "../../src/cli/src/bench/compare/servers.rs"]
pub mod servers;

use std::path::PathBuf;

/// An error that stops a benchmark.
pub type Failure = Box<dyn std::error::Error>;

/// The program under test, built with the profile of the benchmarks.
pub fn program() -> std::io::Result<PathBuf> {
    Ok(env!("CARGO_BIN_EXE_ringdove").into())
}

/// Runs a future on a runtime of one thread.
pub fn block_on<T>(future: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(future)
}

/// Returns the median, or NaN if there are no values. For an even count, returns the lower middle value.
pub fn median(values: impl IntoIterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.into_iter().collect();
    values.sort_by(f64::total_cmp);
    values.get(values.len().saturating_sub(1) / 2).copied().unwrap_or(f64::NAN)
}
