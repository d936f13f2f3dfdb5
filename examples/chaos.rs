//! Breaks a cluster of real processes in every way that the table of faults knows, and checks what
//! its clients saw.
//!
//! ```text
//! cargo run --release --example chaos -- --all                      # every row once
//! cargo run --release --example chaos -- --fault kill --runs 20
//! cargo run --release --example chaos -- --random --minutes 10
//! cargo run --release --example chaos -- --operations --runs 20     # what operators do, 20 times each
//! cargo run --release --example chaos -- --scenario restart-each-1s
//! cargo run --release --example chaos -- --list
//! ```
//!
//! The operations scenarios have a file of results, `target/chaos/operations/results.tsv`. Runs that are in it with the
//! same build are not repeated, so an invocation continues where the last one ended.
//!
//! A summary goes to `target/chaos/summary.md`, and for each run its history, what every node wrote
//! and a drawing (`timeline.svg`) to a directory beside it. As root it makes a network namespace for
//! every node; otherwise the nodes are on loopback, with relays of UDP packets between them. The
//! clocks need libfaketime (Debian: `faketime`).

// Shared with the tests, which use more of it.
#[allow(dead_code)]
#[path = "../tests/it/harness/mod.rs"]
mod harness;
#[path = "../tests/chaos/operations/mod.rs"]
mod operations;
#[path = "../tests/chaos/rig/mod.rs"]
mod rig;

use clap::Parser;
use operations::results::{self, Line, Results};
use operations::scenarios::{self, Scenario};
use operations::{side_by_side, trial};
use rig::report::{Report, table};
use rig::rows::{ROWS, Row};
use rig::stage::{Effort, Settings, run};
use std::path::PathBuf;
use std::process::{Command, ExitCode};
use std::time::Duration;

/// Break a cluster of real processes, and check what its clients saw.
#[derive(Parser)]
struct Arguments {
    /// A fault, by its name in --list; may be given several times
    #[arg(long, value_name = "NAME")]
    fault: Vec<String>,
    /// Every fault but the random ones
    #[arg(long)]
    all: bool,
    /// Random faults, one after the other
    #[arg(long)]
    random: bool,
    /// How long random faults go on
    #[arg(long, default_value_t = 10)]
    minutes: u64,
    /// Every operations scenario
    #[arg(long)]
    operations: bool,
    /// An operations scenario, by its name in --list; may be given several times
    #[arg(long, value_name = "NAME")]
    scenario: Vec<String>,
    /// Operations scenarios at once
    #[arg(long, default_value_t = 3)]
    at_once: usize,
    /// The program that operations scenarios start, instead of one built from this source; needs --build
    #[arg(long, requires = "build")]
    program: Option<PathBuf>,
    /// The name of its build in the results
    #[arg(long, value_name = "COMMIT")]
    build: Option<String>,
    /// How often each
    #[arg(long, default_value_t = 1)]
    runs: u32,
    /// The number of the first run, which decides which node it happens to
    #[arg(long, default_value_t = 0)]
    first: u32,
    /// Shorter, as in CI
    #[arg(long)]
    smoke: bool,
    /// Say which faults there are
    #[arg(long)]
    list: bool,
    /// Where everything is written
    #[arg(long, default_value = "target/chaos")]
    folder: PathBuf,
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if arguments.list {
        println!("faults:");
        ROWS.iter().for_each(|row| println!("  {:<20} {}", row.name, row.title));
        println!("operations scenarios (*: part of cargo test):");
        for scenario in scenarios::all() {
            let mark = if scenario.is_tested { '*' } else { ' ' };
            println!("{mark} {:<20} {}", scenario.name, scenario.title);
        }
        return ExitCode::SUCCESS;
    }
    if arguments.operations || !arguments.scenario.is_empty() {
        return operate(&arguments);
    }
    let chosen = |row: &&Row| {
        let is_random = row.name == "random";
        arguments.fault.iter().any(|name| name == row.name)
            || (arguments.all && !is_random)
            || (arguments.random && is_random)
    };
    let rows: Vec<&'static Row> = ROWS.iter().filter(chosen).collect();
    if rows.is_empty() {
        eprintln!("which fault? see --list and --help");
        return ExitCode::FAILURE;
    }
    if !build() {
        return ExitCode::FAILURE;
    }
    let settings = Settings {
        effort: if arguments.smoke { Effort::Smoke } else { Effort::Full },
        folder: Some(arguments.folder.clone()),
        random_for: Duration::from_secs(arguments.minutes * 60),
    };
    let mut reports: Vec<Report> = Vec::new();
    for row in rows {
        for number in arguments.first..arguments.first + arguments.runs {
            let report = run(row, number, &settings);
            println!("{}", report.line());
            reports.push(report);
            // After each, as many runs take long.
            if let Err(error) = std::fs::write(arguments.folder.join("summary.md"), table(&reports)) {
                eprintln!("{}: {error}", arguments.folder.display());
            }
        }
    }
    println!("\n{}", table(&reports));
    let sound = reports.iter().all(|report| report.breaches.is_empty());
    if sound { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Runs the operations scenarios that have no result yet.
fn operate(arguments: &Arguments) -> ExitCode {
    let is_chosen = |scenario: &&Scenario| {
        arguments.operations || arguments.scenario.iter().any(|name| name == scenario.name)
    };
    let is_possible = |scenario: &&'static Scenario| match scenario.needs.missing() {
        None => true,
        Some(reason) => {
            eprintln!("{} is left out: {reason}", scenario.name);
            false
        }
    };
    let is_known = |name: &&String| scenarios::all().any(|scenario| scenario.name == **name);
    if let Some(unknown) = arguments.scenario.iter().find(|name| !is_known(name)) {
        eprintln!("no scenario is named {unknown}; see --list");
        return ExitCode::FAILURE;
    }
    let chosen: Vec<&'static Scenario> = scenarios::all().filter(is_chosen).filter(is_possible).collect();
    let build = arguments.build.clone().unwrap_or_else(results::build);
    if arguments.program.is_none() && !self::build() {
        return ExitCode::FAILURE;
    }
    let folder = arguments.folder.join("operations");
    let file = folder.join("results.tsv");
    let mut results = match Results::open(&file) {
        Ok(results) => results,
        Err(error) => {
            eprintln!("{}: {error}", file.display());
            return ExitCode::FAILURE;
        }
    };
    // Each scenario once before any is run again.
    let numbers = arguments.first..arguments.first + arguments.runs;
    let runs = numbers.flat_map(|number| chosen.iter().map(move |&scenario| (scenario, number)));
    let runs: Vec<_> =
        runs.filter(|(scenario, number)| !results.has(scenario.name, *number, &build)).collect();
    println!("{} runs to do with build {build}; results in {}", runs.len(), file.display());
    let options =
        trial::Options { program: arguments.program.clone(), folder: Some(folder), short: arguments.smoke };
    side_by_side::run(runs, arguments.at_once, &options, |verdict| {
        println!("{}", verdict.line());
        if let Err(error) = results.add(Line::of(&verdict, &build)) {
            eprintln!("{}: {error}", file.display());
        }
    });
    let names: Vec<&str> = chosen.iter().map(|scenario| scenario.name).collect();
    println!("\n{}", results.table(&build, &names));
    let of_build = |line: &&Line| line.build == build && names.contains(&line.scenario.as_str());
    match results.lines.iter().filter(of_build).all(|line| line.passed) {
        true => ExitCode::SUCCESS,
        false => ExitCode::FAILURE,
    }
}

/// Builds the program under test as this one was built. Cargo doesn't for an example.
fn build() -> bool {
    let Some(cargo) = std::env::var_os("CARGO") else { return true };
    let mut command = Command::new(cargo);
    command.args(["build", "--quiet", "--bin", "ringdove"]);
    if !cfg!(debug_assertions) {
        command.arg("--release");
    }
    command.status().is_ok_and(|status| status.success())
}
