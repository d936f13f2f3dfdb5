//! Runs servers and loads as child processes, for `ringdove bench compare` and for the benchmarks in `benches/`.
//!
//! - [`servers`] starts ringdove's nodes, and reads the CPU time and memory use of any server.
//! - [`load`] generates load with `ringdove bench`. [`client`] and [`kinds`] send other commands.
//! - [`redis`] and [`redis_benchmark`] run Redis's server and its load generator.
//! - [`chart`] draws results.

pub mod chart;
pub mod client;
pub mod kinds;
pub mod load;
pub mod redis;
pub mod redis_benchmark;
pub mod servers;

use std::io;
use std::path::PathBuf;
use std::sync::OnceLock;

static PROGRAM: OnceLock<PathBuf> = OnceLock::new();

/// Names the `ringdove` program that runs nodes and loads, for callers that are not that program. Only the first call counts.
pub fn set_program(path: PathBuf) {
    PROGRAM.get_or_init(|| path);
}

/// The path of the program under test, which is the current executable unless [`set_program`] has named another.
fn program() -> io::Result<PathBuf> {
    PROGRAM.get().cloned().map_or_else(std::env::current_exe, Ok)
}
