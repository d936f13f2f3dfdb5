//! Injects faults into a cluster of real processes, and checks the replies that its clients received.
//!
//! ```text
//! cargo run --example chaos -- --fault kill --smoke                 # a short first try
//! cargo run --release --example chaos -- --all                      # each fault once
//! cargo run --release --example chaos -- --fault kill --runs 20
//! cargo run --release --example chaos -- --random --minutes 10
//! cargo run --release --example chaos -- --operations --runs 20     # each scenario
//! cargo run --release --example chaos -- --scenario restart-each-1s
//! cargo run --release --example chaos -- --list
//! ```
//!
//! Operations scenarios test what operators do, such as starting, restarting and replacing nodes. Their
//! results are saved in `target/chaos/operations/results.tsv`. A run that already has a result for the same
//! build is skipped, so an interrupted invocation can be resumed.
//!
//! A summary of the fault runs is written to `target/chaos/summary.md`. Each run also gets a directory there,
//! with the history of requests, the nodes' logs and a chart (`timeline.svg`).
//!
//! When run as root, this program creates a network namespace for each node. Otherwise the nodes use loopback
//! addresses, and UDP relays inject the network faults. Clock faults need libfaketime (Debian: `faketime`).

use clap::Parser;
use ringdove_testkit::faults::report::{Report, table};
use ringdove_testkit::faults::rows::{ROWS, Row};
use ringdove_testkit::faults::stage::{Effort, Settings, run};
use ringdove_testkit::operations::results::{self, Line, Results};
use ringdove_testkit::operations::{scenarios, side_by_side};
use ringdove_testkit::program;
use std::path::PathBuf;
use std::process::ExitCode;
use std::time::Duration;

/// Inject faults into a cluster of real processes, and check the replies that its clients received.
#[derive(Parser)]
struct Arguments {
    /// Inject the fault with this name (see --list); may be given several times
    #[arg(long, value_name = "NAME")]
    fault: Vec<String>,
    /// Inject every fault except the random ones
    #[arg(long)]
    all: bool,
    /// Divide the chosen faults into COUNT parts, and inject only those of part NUMBER
    #[arg(long, value_name = "NUMBER/COUNT", default_value = "1/1", value_parser = part)]
    part: (usize, usize),
    /// Inject a sequence of random faults
    #[arg(long)]
    random: bool,
    /// Duration of the random faults
    #[arg(long, default_value_t = 10)]
    minutes: u64,
    /// Run every operations scenario
    #[arg(long)]
    operations: bool,
    /// Run the operations scenario with this name (see --list); may be given several times
    #[arg(long, value_name = "NAME")]
    scenario: Vec<String>,
    /// Number of operations scenarios to run concurrently
    #[arg(long, default_value_t = 3)]
    at_once: usize,
    /// Run operations scenarios against this program instead of building one; needs --build
    #[arg(long, requires = "build")]
    program: Option<PathBuf>,
    /// The build name under which results are recorded
    #[arg(long, value_name = "COMMIT")]
    build: Option<String>,
    /// Number of runs of each fault or scenario
    #[arg(long, default_value_t = 1)]
    runs: u32,
    /// Number of the first run; a run's number selects the node that fails
    #[arg(long, default_value_t = 0)]
    first: u32,
    /// Start the nodes with this failure timeout, such as 250ms
    #[arg(long, value_name = "TIME")]
    failure_timeout: Option<String>,
    /// Run the short variants, as CI does
    #[arg(long)]
    smoke: bool,
    /// List the faults and scenarios
    #[arg(long)]
    list: bool,
    /// Output directory
    #[arg(long, default_value = "target/chaos")]
    folder: PathBuf,
}

impl Arguments {
    fn settings(&self, folder: PathBuf, program: Option<PathBuf>) -> Settings {
        let effort = if self.smoke { Effort::Smoke } else { Effort::Full };
        let (random_for, failure_timeout) =
            (Duration::from_secs(self.minutes * 60), self.failure_timeout.clone());
        Settings { effort, folder: Some(folder), program, random_for, failure_timeout }
    }
}

/// Parses the value of `--part`.
fn part(text: &str) -> Result<(usize, usize), String> {
    let numbers =
        text.split_once('/').and_then(|(number, count)| Some((number.parse().ok()?, count.parse().ok()?)));
    numbers
        .filter(|&(number, count)| (1..=count).contains(&number))
        .ok_or("expected a value such as 2/4".to_owned())
}

fn main() -> ExitCode {
    let arguments = Arguments::parse();
    if arguments.list {
        println!("faults:");
        ROWS.iter().for_each(|row| println!("  {:<20} {}", row.name, row.title));
        println!("operations scenarios:");
        scenarios::all().for_each(|scenario| println!("  {:<20} {}", scenario.name, scenario.title));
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
    let (part, parts) = arguments.part;
    let rows: Vec<&'static Row> = ROWS.iter().filter(chosen).skip(part - 1).step_by(parts).collect();
    if rows.is_empty() {
        eprintln!("which fault? see --list and --help");
        return ExitCode::FAILURE;
    }
    if !build() {
        return ExitCode::FAILURE;
    }
    let settings = arguments.settings(arguments.folder.clone(), None);
    let mut reports: Vec<Report> = Vec::new();
    for row in rows {
        for number in arguments.first..arguments.first + arguments.runs {
            println!("{}: starting {} nodes, and clients that keep them busy", row.title, row.nodes);
            let report = run(row, number, &settings);
            println!("{}{}\n", report.story(), report.conclusion());
            reports.push(report);
            // Update the summary after each run, because the whole series may take a long time.
            if let Err(error) = std::fs::write(arguments.folder.join("summary.md"), table(&reports)) {
                eprintln!("{}: {error}", arguments.folder.display());
            }
        }
    }
    println!("The summary, the histories and the nodes' logs are in {}.", arguments.folder.display());
    let sound = reports.iter().all(|report| report.breaches.is_empty());
    if sound { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

/// Runs the operations scenarios that have no result yet.
fn operate(arguments: &Arguments) -> ExitCode {
    let is_chosen =
        |scenario: &&Row| arguments.operations || arguments.scenario.iter().any(|name| name == scenario.name);
    let is_possible = |scenario: &&'static Row| match (scenario.missing)() {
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
    let chosen: Vec<&'static Row> = scenarios::all().filter(is_chosen).filter(is_possible).collect();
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
    // Run every scenario once before repeating any of them.
    let numbers = arguments.first..arguments.first + arguments.runs;
    let runs = numbers.flat_map(|number| chosen.iter().map(move |&scenario| (scenario, number)));
    let runs: Vec<_> =
        runs.filter(|(scenario, number)| !results.has(scenario.name, *number, &build)).collect();
    println!("{} runs to do with build {build}; results in {}", runs.len(), file.display());
    let settings = arguments.settings(folder, arguments.program.clone());
    side_by_side::run(runs, arguments.at_once, &settings, |report| {
        println!("{}", report.line());
        if let Err(error) = results.add(Line::of(&report, &build)) {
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

/// Builds `ringdove` with the same profile as this example, because `cargo run --example` does not build it.
/// Naming the example too gives the program the same features, so that the libraries are not compiled again.
fn build() -> bool {
    let Some(mut command) = program::cargo_build() else { return true };
    command.args(["--bin", "ringdove", "--example", "chaos"]);
    if cfg!(feature = "chaos") {
        command.args(["--features", "chaos"]);
    }
    if !cfg!(debug_assertions) {
        command.arg("--release");
    }
    command.status().is_ok_and(|status| status.success())
}
