//! Kills, pauses, partitions and slows down clusters of real processes, with one short run for each fault.
//! For longer runs, see `cargo run --release --features chaos --example chaos -- --help`.
//!
//! A violated guarantee fails the test. Missed timing targets are only reported, because a busy machine can
//! miss them even when ringdove works correctly.

// The tests in `tests/it` share this module. The tests here use only a part of it.
mod bank;
#[allow(dead_code)]
#[path = "../it/harness/mod.rs"]
mod harness;
// `examples/chaos.rs` shares this module. Only the example saves results to a file.
#[allow(dead_code)]
mod operations;
mod queues;
mod rig;
mod sentinel;

use operations::{scenarios, side_by_side, trial};
use rig::stage::{Effort, Settings, run};
use std::time::Duration;

/// Runs the short variant of a fault test once.
#[track_caller]
fn smoke(name: &str) {
    if name.starts_with("upgrade") && rig::upgrade::released().is_none() {
        if !std::env::var("RINGDOVE_RELEASED").is_ok_and(|path| path == "none") {
            harness::tools::missing("RINGDOVE_RELEASED names no released program; see .ci/run");
        }
        return;
    }
    if name.starts_with("upgrade-") && !rig::upgrade::release_has_directories() {
        return eprintln!("SKIPPED: the released program has no data directories");
    }
    // Run one test at a time, because concurrent clusters would slow each other down.
    let _turn = harness::cluster::turn();
    let row = rig::rows::ROWS.iter().find(|row| row.name == name).expect("a row");
    let settings = Settings {
        effort: Effort::Smoke,
        folder: std::env::var_os("RINGDOVE_CHAOS_DIR").map(Into::into),
        random_for: Duration::from_secs(6),
    };
    let report = run(row, 0, &settings);
    println!("{}", report.line());
    if let Some(folder) = &settings.folder {
        let summary = rig::report::table(std::slice::from_ref(&report));
        std::fs::write(folder.join(format!("{name}.md")), summary).expect("a directory that exists");
    }
    assert!(report.breaches.is_empty(), "{:#?}", report.breaches);
}

/// Runs the short operations scenarios. Several run concurrently, because they spend most of their time
/// waiting.
#[test]
fn operations_scenarios() {
    let _turn = harness::cluster::turn();
    let is_possible = |scenario: &&scenarios::Scenario| match scenario.needs.missing() {
        None => true,
        Some(reason) => {
            harness::tools::missing(&format!("{}: {reason}", scenario.name));
            false
        }
    };
    let chosen = scenarios::all().filter(|scenario| scenario.is_tested).filter(is_possible);
    let folder = std::env::var_os("RINGDOVE_CHAOS_DIR").map(Into::into);
    let options = trial::Options { program: None, folder, short: true };
    let mut failed = Vec::new();
    side_by_side::run(chosen.map(|scenario| (scenario, 0)).collect(), 4, &options, |verdict| {
        println!("{}", verdict.line());
        if !verdict.faults.is_empty() {
            failed.push(verdict.line());
        }
    });
    assert!(failed.is_empty(), "{}", failed.join("\n"));
}

macro_rules! rows {
    ($($test:ident: $name:literal,)*) => {
        $(#[test] fn $test() { smoke($name); })*

        #[test]
        fn every_row_is_run() {
            let run = [$($name),*];
            for row in rig::rows::ROWS {
                assert!(run.contains(&row.name), "{} has no test", row.name);
            }
        }
    };
}

rows! {
    kill: "kill",
    kill_of_the_leader: "kill-leader",
    pause: "pause",
    flicker: "flicker",
    cut: "cut",
    deaf: "deaf",
    mute: "mute",
    bridge: "bridge",
    loss: "loss",
    slow: "slow",
    clock: "clock",
    rolling_restart: "rolling",
    upgrade_and_return: "upgrade",
    upgrade_and_return_with_directories: "upgrade-data",
    upgrade_of_a_stopped_cluster: "upgrade-stopped",
    upgrade_with_outages: "upgrade-outage",
    grow_and_shrink: "grow",
    kill_during_migration: "migration",
    two_of_three_copies: "two-of-three",
    second_kill: "second-kill",
    refill: "refill",
    all_killed: "all-killed",
    random: "random",
}
