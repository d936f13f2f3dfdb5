//! Checks that simulated clusters keep their guarantees under random faults.
//!
//! A failure prints the seed and the command that replays it.

use ringdove_core::mutants::Mutation;
use ringdove_sim::campaign::Campaign;
use ringdove_sim::operations;
use ringdove_sim::scenario::Scenario;

/// With the system allocator, the simulation would spend a tenth of its time on allocation.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The number of seeds that `cargo test` runs; `RINGDOVE_SIM_SEEDS` overrides it.
const SEEDS: u64 = 30;
/// The number of seeds that CI runs. Its long run uses `examples/simulate.rs`.
const CI_SEEDS: u64 = 200;

#[test]
fn every_seed_keeps_every_promise() {
    let seeds = std::env::var("RINGDOVE_SIM_SEEDS").ok().and_then(|seeds| seeds.parse().ok());
    passes(Campaign { seeds: seeds.unwrap_or(SEEDS), ..Campaign::default() });
}

#[test]
#[ignore = "CI runs it"]
fn further_seeds_keep_every_promise() {
    passes(Campaign { start: SEEDS + 1, seeds: CI_SEEDS - SEEDS, ..Campaign::default() });
}

fn passes(campaign: Campaign) {
    let report = campaign.run();
    println!("{report}");
    assert!(report.broken.is_empty(), "{report}");
    assert_eq!(report.totals.undecided, 0, "histories must be decidable: {report}");
}

/// Replays seeds that once found bugs, including these:
///
/// - A stalled delta transfer never released its send window.
/// - A learner of a partition with a single replica attached at a position before the commit point.
/// - The last replies of a node that had been reset were attributed to its next incarnation.
/// - A pair waited forever for its voter, which had been restored from a backup that was taken at another address.
/// - A partition was recovered from a complete learner that had missed acknowledged writes.
/// - A node that was paused during a job extended the timeouts of later operations.
#[test]
#[ignore = "CI runs it"]
fn seeds_that_found_faults_pass() {
    for seed in [
        1_087, 1_251, 2_016, 2_539, 3_662, 5_717, 6_313, 6_499, 8_477, 10_045, 10_773, 14_036, 20_869,
        23_519, 24_438, 26_860, 40_380, 46_770,
    ] {
        assert_eq!(Scenario::new(seed).run().err(), None, "seed {seed}");
    }
    assert_eq!(operations::run(8_345, Mutation::default()).err(), None);
}

#[test]
fn the_same_seed_gives_the_same_run() {
    for seed in [3, 50] {
        let scenario = Scenario { fault_s: 10, ..Scenario::new(seed) };
        assert_eq!(scenario.run(), scenario.run(), "seed {seed}");
    }
}
