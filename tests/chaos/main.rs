//! Kills, pauses, partitions and slows down clusters of real processes, with one short run for each fault.
//! `cargo test` runs one fault of each basic kind, and CI runs the others too. For longer runs, see
//! `cargo run --release --features chaos --example chaos -- --help`.
//!
//! A violated guarantee fails the test. Missed timing targets are only reported, because a busy machine can
//! miss them even when ringdove works correctly.

mod bank;
mod links;
mod queues;
mod reads;
mod sentinel;
mod standby;

use ringdove_testkit::faults::stage::{Effort, Settings, run};
use ringdove_testkit::faults::{report, rows, upgrade};
use ringdove_testkit::operations::{scenarios, trial};
use ringdove_testkit::permits::{busy_permits, permit};
use ringdove_testkit::{program, tools};
use std::time::Duration;

/// Runs the short variant of a fault test once.
#[track_caller]
fn smoke(name: &str) {
    if name.starts_with("upgrade") && program::released().is_none() {
        return;
    }
    if name.starts_with("upgrade-") && !upgrade::release_has_directories() {
        return tools::skip("the released program has no data directories");
    }
    let _permits = busy_permits();
    let row = rows::ROWS.iter().find(|row| row.name == name).expect("a row");
    let settings = Settings {
        effort: Effort::Smoke,
        folder: std::env::var_os("RINGDOVE_CHAOS_DIR").map(Into::into),
        random_for: Duration::from_secs(6),
    };
    let report = run(row, 0, &settings);
    println!("{}", report.line());
    if let Some(folder) = &settings.folder {
        let summary = report::table(std::slice::from_ref(&report));
        std::fs::write(folder.join(format!("{name}.md")), summary).expect("a directory that exists");
    }
    assert!(report.breaches.is_empty(), "{:#?}", report.breaches);
}

/// Runs the short variant of an operations scenario once.
#[track_caller]
fn operate(name: &str) {
    let scenario = scenarios::all().find(|scenario| scenario.name == name).expect("a scenario");
    if let Some(reason) = scenario.needs.missing() {
        return tools::missing(&reason);
    }
    let _permit = permit();
    let folder = std::env::var_os("RINGDOVE_CHAOS_DIR").map(Into::into);
    let verdict = trial::run(scenario, 0, &trial::Options { program: None, folder, short: true });
    println!("{}", verdict.line());
    assert!(verdict.faults.is_empty(), "{}", verdict.line());
}

/// Defines a test for each name that calls `$run` with that name, and may list the names in the constant `$names`.
macro_rules! tests {
    ($run:ident, $($(#[$attribute:meta])* $test:ident: $name:literal,)*) => {
        $(#[test] $(#[$attribute])* fn $test() { $run($name); })*
    };
    (const $names:ident, $run:ident, $($(#[$attribute:meta])* $test:ident: $name:literal,)*) => {
        tests! { $run, $($(#[$attribute])* $test: $name,)* }

        const $names: &[&str] = &[$($name),*];
    };
}

#[test]
fn every_row_is_run() {
    for row in rows::ROWS {
        assert!(ROWS.contains(&row.name), "{} has no test", row.name);
    }
}

tests! {
    operate,
    operations_start_together: "start-together",
    operations_start_own_first: "start-own-first",
    operations_start_dns_late: "start-dns-late",
    operations_start_mistyped: "start-mistyped",
    operations_restart_each_soon: "restart-each-1s",
    operations_restart_two_soon: "restart-two-0.5s",
    operations_accept_loss: "accept-loss",
    operations_isolated_restart: "isolated-restart",
    #[ignore = "CI runs it"]
    operations_replace_all_after: "replace-all-after",
    #[ignore = "CI runs it"]
    operations_memory_kill: "memory-kill",
    operations_unread_log: "unread-log",
    operations_clock_behind_stop: "clock-behind-stop",
    operations_reused_address_named: "reused-address-named",
}

tests! {
    const ROWS, smoke,
    #[ignore = "CI runs it"]
    kill: "kill",
    kill_of_the_leader: "kill-leader",
    pause: "pause",
    #[ignore = "CI runs it"]
    flicker: "flicker",
    cut: "cut",
    #[ignore = "CI runs it"]
    deaf: "deaf",
    #[ignore = "CI runs it"]
    mute: "mute",
    #[ignore = "CI runs it"]
    bridge: "bridge",
    #[ignore = "CI runs it"]
    loss: "loss",
    #[ignore = "CI runs it"]
    zone: "zone",
    #[ignore = "CI runs it"]
    slow: "slow",
    #[ignore = "CI runs it"]
    clock: "clock",
    #[ignore = "CI runs it"]
    rolling_restart: "rolling",
    upgrade_and_return: "upgrade",
    upgrade_and_return_with_directories: "upgrade-data",
    upgrade_of_a_stopped_cluster: "upgrade-stopped",
    upgrade_with_outages: "upgrade-outage",
    #[ignore = "CI runs it"]
    grow_and_shrink: "grow",
    kill_during_migration: "migration",
    #[ignore = "CI runs it"]
    two_of_three_copies: "two-of-three",
    #[ignore = "CI runs it"]
    second_kill: "second-kill",
    #[ignore = "CI runs it"]
    refill: "refill",
    #[ignore = "CI runs it"]
    all_killed: "all-killed",
    #[ignore = "CI runs it"]
    random: "random",
}
