//! Checks that simulated clusters keep their guarantees under random faults.
//!
//! A failure prints the seed and the command that replays it.

use ringdove_sim::campaign::Campaign;
use ringdove_sim::scenario::Scenario;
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
    assert!(report.broken.is_empty(), "{report}");
    assert_eq!(report.totals.undecided, 0, "histories must be decidable: {report}");
    assert!(report.runs < 10 || report.totals.work.sessions > 0, "idle times must end some keys: {report}");
    let full = report.totals.capacity;
    let has_promised: bool = full.promised_writes > 0 && full.tasks_without_eviction > 0;
    assert!(full.runs < 10 || has_promised, "nearly full runs must promise something: {report}");
}

#[test]
fn the_same_seed_gives_the_same_run() {
    for seed in [3, 50] {
        let scenario = Scenario { fault_s: 10, ..Scenario::new(seed) };
        assert_eq!(scenario.run(), scenario.run(), "seed {seed}");
    }
}
