//! Checks the Promela models of recovery, distributed transactions, reads at followers, reads of several keys,
//! repeated commands and standbys in `tests/model` with Spin.
//!
//! Each test searches all states within some bounds and expects no violation. It then replaces single
//! rules by broken ones, and expects a violation within the same bounds. `settings.pml` and
//! `transactions.pml` explain the bounds and the broken rules.

use ringdove_testkit::permits::busy_permits;
use ringdove_testkit::tools;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

const MODEL: &str = "recovery.pml";

// The properties, by their names in `properties.pml`.
const SERVES_EVERY_WRITE: &str = "serves_every_write";
const KEEPS_LOST_WRITE: &str = "keeps_lost_write";
const CONTINUES_WITH_ALL: &str = "continues_with_all";
const CONTINUES_WITH_MAJORITY: &str = "continues_with_majority";

// The model of reads of several keys, and its properties.
const SPLIT_READS: &str = "split_reads.pml";
const IS_ATOMIC: &str = "is_atomic";
const IS_FRESH: &str = "is_fresh";

/// The programs that turn the model into a verifier.
struct Toolchain {
    spin: PathBuf,
    cc: PathBuf,
}

/// The result of one search.
struct Search {
    /// What the verifier has printed.
    report: String,
    /// The steps that lead to the violation, one per line. Empty if there is no violation.
    trace: String,
}

impl Toolchain {
    fn find() -> Option<Toolchain> {
        Some(Toolchain { spin: tools::find(&["spin"])?, cc: tools::find(&["cc"])? })
    }

    /// Builds and runs the verifier. `settings` has the form `NAME=VALUE NAME=VALUE`.
    fn search(&self, model: &str, settings: &str, optimization: &str) -> Search {
        let temporary = tempfile::tempdir().expect("a temporary directory");
        let directory = temporary.path();
        let sources = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/model");
        for entry in fs::read_dir(sources).expect("the directory of the model") {
            let path = entry.expect("a directory entry").path();
            if path.extension().is_some_and(|extension| extension == "pml") {
                fs::copy(&path, directory.join(path.file_name().expect("a file name"))).expect("a copy");
            }
        }
        let spin = |action: &str| {
            let definitions = settings.split_whitespace().map(|setting| format!("-D{setting}"));
            // With -o2, Spin keeps all variables in the state, also those that it takes for unused.
            run(Command::new(&self.spin).args(definitions).args(["-o2", action, model]), directory)
        };
        spin("-a");
        let flags = [optimization, "-w", "-DSAFETY", "-DNOREDUCE", "-DNOFAIR", "-DMEMLIM=1024"];
        run(Command::new(&self.cc).args(flags).args(["-o", "pan", "pan.c"]), directory);
        // With -b, a search that reaches the depth limit is an error.
        let report =
            run(Command::new(directory.join("pan")).args(["-b", "-m100000", "-w22", "-n"]), directory);

        let has_trail = directory.join(format!("{model}.trail")).exists();
        let replay = if has_trail { spin("-t") } else { String::new() };
        let steps: Vec<&str> =
            replay.lines().map(str::trim).filter(|line| line.starts_with("node ")).collect();
        Search { report, trace: steps.join("\n") }
    }
}

impl Search {
    /// Whether the verifier has stored every reachable state in full and has found no error.
    fn is_complete_and_clean(&self) -> bool {
        let signs_of_gaps = ["Search not completed", "max search depth too small", "out of memory"];
        self.report.contains("Full statespace search")
            && self.report.contains(", errors: 0\n")
            && !signs_of_gaps.iter().any(|sign| self.report.contains(sign))
    }

    fn states(&self) -> &str {
        let count = self.report.lines().find_map(|line| line.trim().strip_suffix(" states, stored"));
        count.unwrap_or("an unknown number of")
    }
}

/// Runs a program that must succeed, and returns its standard output.
fn run(command: &mut Command, directory: &Path) -> String {
    let result = command.current_dir(directory).output();
    let output = result.unwrap_or_else(|error| panic!("{command:?} did not start: {error}"));
    let printed = String::from_utf8_lossy(&output.stdout).into_owned();
    let errors = String::from_utf8_lossy(&output.stderr);
    assert!(output.status.success(), "{command:?} failed:\n{printed}{errors}");
    printed
}

/// Like [`check_model`], for the model of recovery.
fn check(bounds: &str, broken_rules: &[(&str, &str)]) {
    check_model(MODEL, bounds, broken_rules);
}

/// Checks that the design has all properties within `bounds`, and that each broken rule violates the
/// property that is listed with it.
fn check_model(model: &str, bounds: &str, broken_rules: &[(&str, &str)]) {
    let Some(toolchain) = Toolchain::find() else { return };
    // A search occupies a core and up to 1 GB of memory.
    let _permit = busy_permits();

    let search = toolchain.search(model, bounds, "-O1");
    assert!(search.is_complete_and_clean(), "{bounds}:\n{}\n{}", search.report, search.trace);
    println!("{bounds}: {} states", search.states());

    for (rule, property) in broken_rules {
        // These searches end early, so an optimized verifier would not repay its compilation.
        let Search { report, trace } = toolchain.search(model, &format!("{bounds} BROKEN={rule}"), "-O0");
        let is_caught = report.contains(&format!("assertion violated {property} "));
        assert!(is_caught, "{rule} should violate {property} with {bounds}:\n{report}\n{trace}");
        println!("{rule} violates {property}:\n{trace}");
    }
}

#[test]
fn a_split_pair_loses_nothing() {
    check("NODES=2 FORMED=1 KILLS=2 REQUESTS=1 CUTS=1 LATE=3", &[("SILENCE_SUFFICES", SERVES_EVERY_WRITE)]);
}

#[test]
fn a_split_pair_continues_once_its_voter_has_returned_without_its_log() {
    check("NODES=2 KILLS=3 CUTS=1 EMPTIED=1 LATE=3", &[]);
}

#[test]
fn a_pair_survives_kills_and_power_cuts() {
    check(
        "NODES=2 FORMED=1 KILLS=3 POWER_CUTS=1 LATE=3 TAKEOVER=1",
        &[
            ("NO_WAIT", SERVES_EVERY_WRITE),
            ("WAIT_BY_JOURNAL", SERVES_EVERY_WRITE),
            ("LOG_NOT_SYNCED", SERVES_EVERY_WRITE),
        ],
    );
}

#[test]
fn a_pair_survives_kills_while_a_member_stops_or_leaves() {
    check(
        "NODES=2 FORMED=1 KILLS=3 REQUESTS=1 LATE=3 TAKEOVER=1",
        &[("LEAVER_TAKES_OVER", SERVES_EVERY_WRITE), ("REMOVED_VOTER_IS_PASSIVE", CONTINUES_WITH_ALL)],
    );
}

#[test]
fn the_loser_of_a_split_pair_keeps_its_data() {
    check(
        "NODES=2 FORMED=1 KILLS=2 REQUESTS=1 CUTS=1 LATE=3 TAKEOVER=1",
        &[("LOSER_DISCARDS", KEEPS_LOST_WRITE)],
    );
}

#[test]
fn growth_from_one_member_to_three_survives_kills() {
    check("NODES=3 FORMED=1 KILLS=2 TAKEOVER=1", &[]);
}

#[test]
fn growth_of_a_pair_survives_late_tables() {
    check("NODES=3 FORMED=2 KILLS=2 LATE=2 TAKEOVER=1", &[("GROWTH_UNCONFIRMED", SERVES_EVERY_WRITE)]);
}

#[test]
fn three_voters_survive_restarts() {
    check("NODES=3 KILLS=3", &[("ALL_WAIT", CONTINUES_WITH_MAJORITY)]);
}

#[test]
fn three_voters_survive_a_cut_link() {
    check("NODES=3 KILLS=1 CUTS=1", &[("VOTE_NOT_SYNCED", SERVES_EVERY_WRITE)]);
}

#[test]
fn leaving_survives_a_kill() {
    check("NODES=3 KILLS=1 REQUESTS=2 TAKEOVER=1", &[]);
}

#[test]
fn the_switch_of_levels_survives_kills_among_three() {
    check(
        "NODES=3 LEVEL=3 KILLS=2",
        &[("NO_PROMISE", SERVES_EVERY_WRITE), ("RESUMED_DROPS_ID", CONTINUES_WITH_ALL)],
    );
}

#[test]
fn the_switch_of_levels_survives_kills_in_a_pair() {
    check("NODES=2 FORMED=1 LEVEL=3 KILLS=3 REQUESTS=1 LATE=3 TAKEOVER=1", &[]);
}

#[test]
fn the_switch_of_levels_survives_power_cuts_in_a_pair() {
    check(
        "NODES=2 FORMED=1 LEVEL=3 KILLS=3 POWER_CUTS=1 LATE=3 TAKEOVER=1",
        &[("TABLE_NOT_SYNCED", SERVES_EVERY_WRITE)],
    );
}

#[test]
fn stale_directories_do_not_override_the_cluster_at_level_3() {
    check("NODES=4 FORMED=3 LEVEL=3 LEVEL_MAX=3 KILLS=5 AT_REST=1", &[("OLD_AGREEMENT", SERVES_EVERY_WRITE)]);
}

#[test]
fn stale_directories_do_not_override_the_cluster_at_level_4() {
    check("NODES=4 FORMED=3 KILLS=5 AT_REST=1", &[]);
}

#[test]
fn a_pair_survives_an_emptied_directory() {
    check("NODES=2 KILLS=3 EMPTIED=1 LATE=3 TAKEOVER=1", &[("EMPTIED_STAYS_IN_SYNC", SERVES_EVERY_WRITE)]);
}

#[test]
fn three_voters_survive_an_emptied_or_restored_directory() {
    check("NODES=3 KILLS=4 EMPTIED=1 RESTORED=1 AT_REST=1", &[("COUNT_RUNS", KEEPS_LOST_WRITE)]);
}

#[test]
fn distributed_transactions_survive_failovers_and_lost_messages() {
    let Some(toolchain) = Toolchain::find() else { return };
    let _permit = busy_permits();
    let temporary = tempfile::tempdir().expect("a temporary directory");
    let directory = temporary.path();
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/model/transactions.pml");
    fs::copy(source, directory.join("transactions.pml")).expect("a copy");
    run(Command::new(&toolchain.spin).args(["-o2", "-a", "transactions.pml"]), directory);
    let flags = ["-O1", "-w", "-DSAFETY", "-DNOREDUCE", "-DNOFAIR", "-DMEMLIM=1024"];
    run(Command::new(&toolchain.cc).args(flags).args(["-o", "pan", "pan.c"]), directory);
    // This verifier reads its settings from the environment.
    let search = |settings: &str| -> Search {
        let variables = settings.split_whitespace().filter_map(|setting| setting.split_once('='));
        let mut pan = Command::new(directory.join("pan"));
        pan.env_clear().envs(variables).args(["-b", "-m100000", "-w22", "-n"]);
        Search { report: run(&mut pan, directory), trace: String::new() }
    };

    let (one, two) = ("TRANSACTIONS=1 FAULTS=1 WRITES=1", "TRANSACTIONS=2");
    let stalled = "TRANSACTIONS=1 STALLS=2";
    let ranked = "RANKED=1 TRANSACTIONS=2 WRITES=1";
    let further = [
        "RANKED=1 TRANSACTIONS=1 FAULTS=1 WRITES=1",
        "TRANSACTIONS=1 FAULTS=2",
        "TRANSACTIONS=1 FAULTS=1 STALLS=1",
    ];
    for bounds in [one, two, stalled, ranked].into_iter().chain(further) {
        let result = search(bounds);
        assert!(result.is_complete_and_clean(), "{bounds}:\n{}", result.report);
        println!("{bounds}: {} states", result.states());
    }
    for (bounds, rule, property) in [
        (one, 1, "atomic_commit"),
        (one, 2, "applied_once"),
        (one, 3, "atomic_commit"),
        (one, 4, "atomic_commit"),
        (one, 5, "keeps_write"),
        (two, 6, "releases_locks"),
        (two, 7, "releases_locks"),
        (stalled, 8, "releases_when_stalled"),
        (stalled, 9, "releases_when_stalled"),
        (ranked, 10, "releases_locks"),
        (ranked, 11, "atomic_commit"),
        (ranked, 12, "oldest_commits"),
        (ranked, 13, "releases_locks"),
        (ranked, 14, "atomic_commit"),
    ] {
        let report = search(&format!("{bounds} BROKEN={rule}")).report;
        let is_caught = report.contains(&format!("assertion violated {property} "));
        assert!(is_caught, "rule {rule} should violate {property} with {bounds}:\n{report}");
    }
}

#[test]
fn a_follower_never_reads_after_a_commit_without_it() {
    let Some(toolchain) = Toolchain::find() else { return };
    let _permit = busy_permits();
    let search = toolchain.search("reads.pml", "", "-O1");
    assert!(search.is_complete_and_clean(), "{}", search.report);
    println!("reads: {} states", search.states());
    for rule in 1..=6 {
        let report = toolchain.search("reads.pml", &format!("BROKEN={rule}"), "-O0").report;
        assert!(report.contains("assertion violated"), "rule {rule} should cause a stale read:\n{report}");
    }
}

#[test]
fn a_held_read_returns_a_committed_value_in_the_order_of_its_connection() {
    let (committed, ordered) = ("is_committed", "is_in_order");
    check_numbered("held_reads.pml", &[committed, committed, committed, ordered, ordered]);
}

/// Checks a model whose broken rules are numbered from 1. Each of them must violate its entry of `properties`.
fn check_numbered(model: &str, properties: &[&str]) {
    let Some(toolchain) = Toolchain::find() else { return };
    let _permit = busy_permits();
    let search = toolchain.search(model, "", "-O1");
    assert!(search.is_complete_and_clean(), "{}", search.report);
    println!("{model}: {} states", search.states());
    for (rule, property) in (1..).zip(properties) {
        let report = toolchain.search(model, &format!("BROKEN={rule}"), "-O0").report;
        let is_caught = report.contains(&format!("assertion violated {property} "));
        assert!(is_caught, "rule {rule} should violate {property}:\n{report}");
    }
}

#[test]
fn a_split_read_never_shows_half_a_distributed_transaction() {
    check_model(
        SPLIT_READS,
        "FAULTS=0",
        &[
            ("FOLLOWER_NEVER_STAMPS", IS_ATOMIC),
            ("FOLLOWER_IGNORES_LOCKS", IS_FRESH),
            ("DROP_FORGETS", IS_ATOMIC),
            ("CACHED_STAMP", IS_ATOMIC),
            ("CACHED_ARRIVAL", IS_ATOMIC),
            ("ACCEPT_TIE", IS_ATOMIC),
            ("COMPARE_CLOCKS", IS_ATOMIC),
            ("NO_HORIZON", IS_ATOMIC),
            ("REPEAT_ONE_PART", IS_ATOMIC),
        ],
    );
}

#[test]
fn a_split_read_never_shows_half_a_transaction_within_one_partition() {
    check_model(SPLIT_READS, "LOCAL=1", &[("PART_PER_KEY", IS_ATOMIC)]);
}

#[test]
fn a_split_read_stays_atomic_across_failovers_and_snapshots() {
    check_model(
        SPLIT_READS,
        "FAULTS=1",
        &[("FOLLOWER_BEGINS_BARE", IS_ATOMIC), ("STAMP_BY_ROLE", IS_ATOMIC)],
    );
    check_model(SPLIT_READS, "FAULTS=2 TICKS=1", &[("PRIMARY_BEGINS_BARE", IS_ATOMIC)]);
}

#[test]
fn a_split_read_never_shows_half_an_mset_on_a_single_node() {
    check_model(
        SPLIT_READS,
        "SINGLE=1 FAULTS=1",
        &[
            ("TIME_BEFORE_LANE", IS_ATOMIC),
            ("ONE_STEP_REPLICATED", IS_ATOMIC),
            ("DROP_LOWERS_FLOOR", IS_ATOMIC),
        ],
    );
}

#[test]
fn repeated_commands_take_effect_once_and_in_order() {
    let (ordered, answered) = ("keeps_order", "is_answered");
    check_numbered(
        "retries.pml",
        &[ordered, answered, ordered, answered, "is_truthful", ordered, answered, answered, ordered, ordered],
    );
}

#[test]
fn a_standby_holds_one_history_and_a_switch_opens_one_cluster() {
    check_numbered(
        "standby.pml",
        &[
            "keeps_records",
            "keeps_records",
            "stops_for_a_loss",
            "keeps_records",
            "has_no_hole",
            "equals_cut",
            "claims_no_more",
            "one_is_open",
            "has_every_write",
            "has_every_write",
        ],
    );
}
