//! Runs simulated clusters of the production engine, each decided by its seed.
//!
//! ```text
//! cargo run --release --example simulate -- --seeds 1000
//! cargo run --example simulate -- --seed 42 --trace
//! ```
//!
//! `--members N` forms a fleet of so many nodes without data instead, kills one and tells how fast it
//! converged. Options: `--seeds N` how many, `--start S` the first; `--seed S` just one; `--seconds T` of faults in
//! each (60); `--operations` only restarts nodes and the like, without clients; `--outages` skips the seeds
//! without outages of nodes with data folders; `--mutant NAME` puts a bug in, with the feature `mutants`;
//! `--threads N` (all cores); `--trace` prints what happens (with `--seed`). Exits with 1 if
//! a promise was broken, after printing the line that replays the run and writing its trace to a file.

use ringdove_sim::campaign::{self, Campaign};
use ringdove_sim::scenario::Scenario;
use ringdove_sim::{fleet, operations};
use std::process::ExitCode;

/// A tenth of the time would go into the system's allocator.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

const USAGE: &str = "usage: simulate [--seeds N] [--start S] [--seed S] [--seconds T] [--threads N] [--trace] [--operations] [--outages] [--members N]";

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
            #[cfg(feature = "mutants")]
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
    ExitCode::from(u8::from(!report.broken.is_empty()))
}

fn one(campaign: &Campaign, trace: bool) -> ExitCode {
    if trace {
        let filter = tracing_subscriber::EnvFilter::try_from_default_env()
            .unwrap_or_else(|_| tracing_subscriber::EnvFilter::new(campaign::TRACE_FILTER));
        tracing_subscriber::fmt().with_env_filter(filter).without_time().with_writer(std::io::stdout).init();
    }
    let scenario =
        Scenario { fault_s: campaign.fault_s, mutation: campaign.mutation, ..Scenario::new(campaign.start) };
    match scenario.run().and_then(|summary| Ok((summary, operations::run(scenario.seed, scenario.mutation)?)))
    {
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
