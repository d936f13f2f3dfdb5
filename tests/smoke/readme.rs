//! The commands of the README.

use ringdove_testkit::manual::{can_run, run, script};
use ringdove_testkit::permits::busy_permits;
use ringdove_testkit::program::example;

/// Waits until the survivors have taken over from the killed node, as the reader has seen before the first example.
const HAVE_TAKEN_OVER: &str = "until grep -q '^dev-2  *down' <<<\"$(ringdove status)\"; do sleep 0.2; done\n\
    curl --fail 'http://127.0.0.1:9379/readyz?cluster=1'\n";
/// Waits until the node that has joined is the primary of a third of the partitions. One of the four members is dead.
const HAS_ITS_SHARE: &str = "until ringdove status | awk '$1 == \"dev-4\" && $4 >= 85 { has = 1 } END { exit !has }'; do sleep 1; done\n";
/// Stops the cluster, and then the fourth node, which holds keys that no node can take over.
const STOPS: &str = r#"for key in $(seq 20); do redis-cli -p 6382 set $key 1; done
cluster=$(basename $(grep -l '^Ctrl-C stops' "$NODES"/*))
fourth=$(basename $(grep -l 'ringdove ready.*dev-4' "$NODES"/*))
for node in $cluster $fourth; do
  kill $node
  while grep -qs '^State:.[^Z]' /proc/$node/status; do sleep 0.1; done
done
cat "$NODES/$fourth"
# A data directory would tie the next run of the commands to this run's cluster.
if ls -d ringdove-*; then exit 1; fi
"#;

#[test]
fn the_commands_of_the_readme_show_what_it_says() {
    if !can_run(&["redis-cli"]) {
        return;
    }
    for name in ["quic_client", "chaos"] {
        example(name);
    }
    let _permits = busy_permits();
    let commands: String = script("README.md", true);
    let (before, examples) = commands.split_at(commands.find("cargo run --example").expect("an example"));
    let printed = run("README.md", &[before, HAVE_TAKEN_OVER, examples, HAS_ITS_SHARE, STOPS].concat());
    for part in [
        "members, 256 partitions",
        "SIGKILL of node 1",
        "acknowledged writes, 0 lost",
        "were unavailable for",
        "leaving as the last node",
        "ringdove: left the cluster",
    ] {
        assert!(printed.contains(part), "no `{part}` in:\n{printed}");
    }
}
