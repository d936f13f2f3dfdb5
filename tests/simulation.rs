//! Checks that simulated clusters keep their guarantees under random faults.
//!
//! A failure prints the seed and the command that replays it.

use ringdove_sim::campaign::Campaign;
use ringdove_sim::cases::Checker;
use ringdove_sim::scenario::Scenario;
use ringdove_sim::terms::FaultMode;
use ringdove_sim::testing::seed_count;

/// With the system allocator, the simulation would spend a tenth of its time on allocation.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

/// The number of seeds that `cargo test` runs. `RINGDOVE_SIM_SEEDS` overrides it, and is 200 in CI.
const SEEDS: u64 = 4;

#[test]
fn every_seed_keeps_every_promise() {
    let campaign = Campaign { seeds: seed_count(SEEDS), ..Campaign::default() };
    let report = campaign.run();
    println!("{report}");
    assert!(report.has_passed(), "{report}");
    assert_eq!(
        report.totals.cases.excused(Checker::Linearizability),
        0,
        "histories must be decidable: {report}"
    );
}

#[test]
fn the_same_seed_gives_the_same_run() {
    for seed in [3, 50] {
        let scenario = Scenario { fault_s: 10, ..Scenario::new(seed) };
        assert_eq!(scenario.run(), scenario.run(), "seed {seed}");
    }
}

#[test]
fn directories_of_earlier_levels_are_migrated() {
    let failures: Vec<String> = (0..seed_count(5))
        .filter(|seed| std::env::var("ONLY").map_or(true, |only| only == seed.to_string()))
        .filter(|&seed| {
            matches!(Scenario::new(seed).fault_mode(), FaultMode::Survivable | FaultMode::Outages)
        })
        .filter_map(|seed| {
            let level = ringdove_core::ids::Level(2 + (seed % 5) as u16);
            let result = Scenario { fault_s: 20, ..Scenario::new(seed) }.run_migration(level);
            Some(format!("seed {seed} at level {level}: {:.600}", result.err()?.to_string()))
        })
        .collect();
    assert!(failures.is_empty(), "{}", failures.join("\n"));
}
