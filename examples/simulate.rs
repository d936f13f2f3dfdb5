//! Simulates clusters that run the production engine. The same seed always produces the same run.
//!
//! ```text
//! cargo run --release --example simulate -- --seeds 1000
//! cargo run --profile test --example simulate -- --seed 42 --trace
//! ```
//!
//! Options:
//!
//! - `--seeds N` runs N seeds, and `--start S` sets the first of them.
//! - `--seed S` runs a single seed. Add `--trace` to print its events.
//! - `--seconds T` injects faults for T simulated seconds in each run (default: 60).
//! - `--operations` simulates only operator actions such as restarts, without clients.
//! - `--outages` runs only the seeds that include outages of nodes with data directories.
//! - `--imports` runs only the seeds in which a standby follows the cluster.
//! - `--full` runs only the seeds whose clusters are nearly full, which are the multiples of 3.
//! - `--caches` runs only the seeds in which the full workload meets a policy that evicts any key.
//! - `--drills` simulates only small pairs of a source and a standby, which lose power, directories and memory.
//! - `--mutant NAME` injects a deliberate bug. A release build needs the feature `mutants` for that.
//! - `--threads N` sets the number of threads (default: one per core).
//! - `--members N` runs a different experiment: it forms an empty cluster of N nodes, kills one node, and
//!   reports how fast the cluster converges.
//!
//! If a run violates a guarantee, the program prints the command that replays the run, writes the trace to a
//! file, and exits with status 1. So does a campaign of 200 runs or more in which a checker of its kinds of run has judged no case.

use ringdove_sim::campaign::{self, Campaign};
use ringdove_sim::fleet;
use ringdove_sim::scenario::Scenario;
use ringdove_sim::trace::VirtualTime;
use std::process::ExitCode;

/// With the system allocator, the simulation would spend a tenth of its time on allocation.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const USAGE: &str = "usage: simulate [--seeds N] [--start S] [--seed S] [--seconds T] [--threads N] [--trace] [--operations] [--outages] [--imports] [--full] [--caches] [--drills] [--members N]";

fn main() -> ExitCode {
    let mut campaign = Campaign { progress: true, ..Campaign::default() };
    let (mut single, mut trace, mut members) = (false, false, 0);
    let mut args = std::env::args().skip(1);
    while let Some(arg) = args.next() {
        let mut number = || args.next().and_then(|value| value.parse::<u64>().ok());
        let known = match arg.as_str() {
            "--trace" => {
                trace = true;
                Some(())
            }
            "--operations" => {
                campaign.only_operations = true;
                Some(())
            }
            "--outages" => {
                campaign.only_outages = true;
                Some(())
            }
            "--imports" => {
                campaign.only_imports = true;
                Some(())
            }
            "--full" => {
                campaign.only_full = true;
                Some(())
            }
            "--caches" => {
                campaign.only_caches = true;
                Some(())
            }
            "--drills" => {
                campaign.only_drills = true;
                Some(())
            }
            #[cfg(any(debug_assertions, feature = "mutants"))]
            "--mutant" => {
                use ringdove_core::mutants::{Mutant, Mutation};
                let name = args.next().unwrap_or_default();
                let mut known = Mutant::ALL.into_iter().chain(Mutant::OF_OUTAGES);
                known.find(|mutant| format!("{mutant:?}") == name).map(|mutant| {
                    (campaign.mutation, campaign.first_only) = (Mutation::of(mutant), true);
                })
            }
            "--members" => number().map(|value| members = value as usize),
            "--seeds" => number().map(|value| campaign.seeds = value),
            "--start" => number().map(|value| campaign.start = value),
            "--seconds" => number().map(|value| campaign.fault_s = value),
            "--threads" => number().map(|value| campaign.threads = value as usize),
            "--seed" => number().map(|value| {
                single = true;
                (campaign.start, campaign.seeds) = (value, 1);
            }),
            _ => None,
        };
        if known.is_none() {
            eprintln!("{USAGE}");
            return ExitCode::from(2);
        }
    }
    if members > 0 {
        println!("{}", fleet::converge(members, campaign.start));
        return ExitCode::SUCCESS;
    }
    if single {
        return one(&campaign, trace);
    }
    let report = campaign.run();
    println!("{report}");
    ExitCode::from(u8::from(!report.has_passed()))
}

fn one(campaign: &Campaign, trace: bool) -> ExitCode {
    if trace {
        let filter = tracing_subscriber::EnvFilter::try_from_default_env()
            .unwrap_or_else(|_| tracing_subscriber::EnvFilter::new(campaign::TRACE_FILTER));
        tracing_subscriber::fmt()
            .with_env_filter(filter)
            .with_timer(VirtualTime)
            .with_writer(std::io::stdout)
            .init();
    }
    let scenario =
        Scenario { fault_s: campaign.fault_s, mutation: campaign.mutation, ..Scenario::new(campaign.start) };
    match campaign.simulate(&scenario) {
        Ok((summary, operations)) => {
            println!("seed {}: {summary:#?}, {operations:#?}", scenario.seed);
            ExitCode::SUCCESS
        }
        Err(violation) => {
            println!("seed {}: {violation}", scenario.seed);
            ExitCode::FAILURE
        }
    }
}
