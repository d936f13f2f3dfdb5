//! What the benchmarks share.
//!
//! The benchmarks start servers and loads with the code of `ringdove bench compare`, which this module re-exports.
//! [`results`] runs a benchmark and stores its results for the chart. [`costs`] measures single commands.

pub mod costs;
pub mod results;

pub use ringdove_cli::rig::{chart, client, kinds, load, redis, redis_benchmark, servers};

/// An error that stops a benchmark.
pub type Failure = Box<dyn std::error::Error>;

/// Runs a future on a runtime of one thread. The nodes and loads that the future starts run the program under test.
pub fn block_on<T>(future: impl Future<Output = Result<T, Failure>>) -> Result<T, Failure> {
    ringdove_cli::rig::set_program(crate::program::current());
    tokio::runtime::Builder::new_current_thread().enable_all().build()?.block_on(future)
}

/// Returns the median, or NaN if there are no values. For an even count, returns the lower middle value.
pub fn median(values: impl IntoIterator<Item = f64>) -> f64 {
    let mut values: Vec<f64> = values.into_iter().collect();
    values.sort_by(f64::total_cmp);
    values.get(values.len().saturating_sub(1) / 2).copied().unwrap_or(f64::NAN)
}
