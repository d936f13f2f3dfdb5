//! The commands of the README.

use ringdove_testkit::manual::{can_run, run};
use ringdove_testkit::permits::busy_permits;
use ringdove_testkit::program::example;

/// Waits until the node that has joined is the primary of a third of the partitions. One of the four members is dead.
const HAS_ITS_SHARE: &str = "until ringdove status | awk '$1 == \"dev-4\" && $4 >= 85 { has = 1 } END { exit !has }'; do sleep 1; done\n";

#[test]
fn the_commands_of_the_readme_show_what_it_says() {
    if !can_run(&["redis-cli"]) {
        return;
    }
    let [_, chaos] = ["quic_client", "chaos"].map(example);
    let _permits = busy_permits();
    let examples = format!("export EXAMPLES='{}'\n", chaos.parent().unwrap().display());
    let printed = run("README.md", true, [&examples, HAS_ITS_SHARE]);
    for part in ["members, 256 partitions", "SIGKILL of node 1", "acknowledged writes, 0 lost"] {
        assert!(printed.contains(part), "no `{part}` in:\n{printed}");
    }
}
