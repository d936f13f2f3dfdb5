//! Stores benchmark results as JSON under `target/bench-results`, where the chart reads them.

use super::Failure;
use serde_json::Value;
use std::path::PathBuf;

fn directory() -> PathBuf {
    crate::program::build_directory().with_file_name("bench-results")
}

/// Stores the figures of a benchmark in place of the previous ones.
pub fn keep(name: &str, figures: &Value) -> Result<(), Failure> {
    std::fs::create_dir_all(directory())?;
    Ok(std::fs::write(directory().join(format!("{name}.json")), format!("{figures:#}\n"))?)
}

/// The last figures of a benchmark; `Null` if it never ran.
pub fn kept(name: &str) -> Value {
    let text = std::fs::read_to_string(directory().join(format!("{name}.json"))).unwrap_or_default();
    serde_json::from_str(&text).unwrap_or_default()
}

/// Whether cargo only checks that the benchmarks run (`cargo test --benches`).
pub fn is_trial() -> bool {
    !std::env::args().any(|argument| argument == "--bench")
}

/// Runs the benchmark in the file `name`. If it fails, prints the error and ends the process with
/// code 1.
pub fn run(name: &str, bench: impl FnOnce() -> Result<(), Failure>) {
    if is_trial() {
        println!("{name}: nothing is measured without `cargo bench`");
        return;
    }
    println!("\n== {name} ==");
    if let Err(error) = bench() {
        eprintln!("{name}: {error}");
        std::process::exit(1);
    }
}
