//! The data directories of whole clusters that released programs ran, and that were killed.
//!
//! `clusters/record.py` has recorded the archives, and describes their contents. Each cluster has eight partitions.

use ringdove::types::Reply;
use ringdove_core::ids::Level;
use ringdove_server::test_hooks::LEVEL_AFTER_MS;
use ringdove_testkit::permits::permit;
use ringdove_testkit::ports::free_port;
use ringdove_testkit::process::{Process, start, start_released, start_with};
use ringdove_testkit::resp::Resp;
use ringdove_testkit::wait::{LOOK_EVERY, eventually};
use ringdove_testkit::{http, program};
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};
use tempfile::TempDir;

/// The archives do not name a boot of their machine. As after a power cut, a partition therefore waits 30 s for an absent replica.
const DEADLINE: Duration = Duration::from_secs(90);

/// Each archive, and how many of its nodes restart.
///
/// `three` and `pair` were killed under load, during a failover. So was `held`, which `--hold-level` kept at level 2.
/// The journals of `three-copies` have no commit positions. Its writes need all three nodes, so two nodes can only read the records that
/// the migration has counted as committed.
const RESTARTS: [(&str, usize); 12] = [
    ("0.1.1-three", 3),
    ("0.1.1-pair", 2),
    ("0.2.0-three", 3),
    ("0.2.0-pair", 2),
    ("0.2.0-three-copies", 2),
    ("0.3.0-three", 3),
    ("0.3.0-pair", 2),
    ("0.4.0-three", 3),
    ("0.4.0-pair", 2),
    ("0.5.0-three", 3),
    ("0.5.0-pair", 2),
    ("0.5.0-held", 3),
];

fn archives() -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it/released/clusters")
}

/// An unpacked archive, and a free QUIC address for each of its nodes.
struct Recording {
    root: TempDir,
    quic: Vec<String>,
}

impl Recording {
    fn unpack(name: &str) -> Recording {
        let root: TempDir = tempfile::tempdir().expect("a directory");
        let archive: PathBuf = archives().join(format!("{name}.tar.gz"));
        let status = Command::new("tar").arg("-xmzf").arg(archive).arg("-C").arg(root.path()).status();
        assert!(status.expect("tar").success());
        let mut recording = Recording { root, quic: Vec::new() };
        let free = |_: &str| format!("127.0.0.1:{}", free_port());
        recording.quic = recording.read("addresses.txt").lines().map(free).collect();
        recording
    }

    fn read(&self, file: &str) -> String {
        std::fs::read_to_string(self.root.path().join(file)).expect("a recorded file")
    }

    /// Calls `start` with the flags of a node.
    fn with_flags<T>(&self, index: usize, start: impl FnOnce(&[&str]) -> T) -> T {
        let data: String = self.root.path().join(index.to_string()).display().to_string();
        start(&["--data", &data, "--quic", &self.quic[index], "--seed", &self.quic.join(",")])
    }

    /// Reads every acknowledged write at `node`. A write with an unknown outcome must have set all of its keys or none.
    fn expect_writes(&self, node: &Process) {
        let mut client: Resp = node.connect();
        let mut get = |key: &&str| -> Reply {
            let look = || {
                let reply: Reply = client.call(&["GET", key]).expect("a reply");
                reply.error().map(|error| error.to_string()).map_or(Ok(reply), Err)
            };
            eventually(&format!("{key} is readable"), DEADLINE, look).0
        };
        let writes: String = self.read("writes.txt");
        assert!(writes.lines().filter(|line| line.starts_with("acknowledged ")).count() >= 100);
        for line in writes.lines() {
            let words: Vec<&str> = line.split(' ').collect();
            let [outcome, value, keys @ ..] = &words[..] else { panic!("{line}") };
            let found: Vec<Reply> = keys.iter().map(&mut get).collect();
            let all_are = |expected: Reply| found.iter().all(|reply| *reply == expected);
            let is_absent: bool = *outcome == "unknown" && all_are(Reply::Null);
            assert!(is_absent || all_are(Reply::Bulk(value.as_bytes().to_vec())), "{line}: {found:?}");
        }
    }
}

/// Waits until `node` is in a cluster whose level is at least `level`.
fn await_level(node: &Process, level: Level) {
    eventually("the cluster has reached the level", DEADLINE, || match node.status()? {
        status if status.level >= level.0 => Ok(()),
        status => Err(format!("level {}: {:?}", status.level, status.level_obstacle)),
    });
}

fn await_all_copies(nodes: &[Process]) {
    let are_ready = || nodes.iter().try_for_each(|node| http::succeeds(node.admin, "/readyz?cluster=1"));
    eventually("all copies are there", DEADLINE, are_ready);
}

/// Restarts `count` nodes of an archive. A complete cluster is then killed again, and rises to the newest level.
fn restart(name: &str, count: usize) {
    let _permit = permit();
    let recording = Recording::unpack(name);
    let run = |level: Level, level_after_ms: &str| {
        let start = |flags: &[&str]| start_with(flags, |node| _ = node.env(LEVEL_AFTER_MS, level_after_ms));
        let nodes: Vec<Process> = (0..count).map(|index| recording.with_flags(index, start)).collect();
        nodes.iter().for_each(|node| await_level(node, level));
        if count == recording.quic.len() {
            await_all_copies(&nodes);
        }
        nodes.iter().for_each(|node| recording.expect_writes(node));
    };
    run(Level::OLDEST, "86400000");
    if count == recording.quic.len() {
        run(Level::NEWEST, "100");
    }
}

#[test]
fn killed_clusters_of_all_releases_restart_with_every_acknowledged_write() {
    std::thread::scope(|scope| {
        for (name, count) in RESTARTS {
            let thread = std::thread::Builder::new().name(name.to_owned());
            thread.spawn_scoped(scope, move || restart(name, count)).expect("a thread");
        }
    });
}

/// The cluster has one replica of each partition, and had marked its last member as down. Its table does not say who has a directory.
#[test]
fn the_migration_keeps_the_partitions_of_an_absent_member_for_its_directory() {
    /// Longer than the controller waits for a directory that it does not know of, after another process has taken the address.
    const WATCHED_FOR: Duration = Duration::from_secs(35);
    let _permit = permit();
    let recording = Recording::unpack("0.1.1-absent");
    let addresses: String = recording.read("addresses.txt");
    let former: &str = addresses.lines().last().expect("an address");
    // The table fixes this UDP address. The TCP port of the same number makes concurrent runs of this test take turns.
    let reserve = || TcpListener::bind(former).map_err(|error| error.to_string());
    let _reserved = eventually("the absent member's address is free", 2 * DEADLINE, reserve);

    let nodes: [Process; 2] = [0, 1].map(|index| recording.with_flags(index, start));
    await_level(&nodes[0], Level::OLDEST);
    let (offline, _) = eventually("only the absent member's partitions are offline", DEADLINE, || {
        let status = nodes[0].status()?;
        let absent = status.members.iter().find(|member| member.quic == former).ok_or("it is no member")?;
        let offline: u32 = status.unavailable_partitions;
        (offline > 0 && offline == absent.primaries)
            .then_some(offline)
            .ok_or(format!("{offline} are offline"))
    });

    let data: String = recording.root.path().join("empty").display().to_string();
    let empty: Process = start(&["--data", &data, "--quic", former, "--seed", &recording.quic[0]]);
    await_level(&empty, Level::OLDEST);
    let since = Instant::now();
    while since.elapsed() < WATCHED_FOR {
        assert!(nodes[0].status().expect("a status").unavailable_partitions >= offline);
        std::thread::sleep(4 * LOOK_EVERY);
    }

    let _returned: Process = recording.with_flags(2, start);
    recording.expect_writes(&nodes[0]);
}

/// An operator upgrades node by node, although the level is too low for that.
#[test]
fn an_old_directory_is_not_migrated_beside_running_nodes_of_the_previous_release() {
    let _permit = permit();
    let recording = Recording::unpack("0.4.0-three");
    let held = |flags: &[&str]| start_released(&[flags, &["--hold-level"]].concat());
    let nodes: Option<Vec<Process>> = (0..3).map(|index| recording.with_flags(index, held)).collect();
    let Some(mut nodes) = nodes else { return };
    await_all_copies(&nodes);
    nodes[2].stop(DEADLINE);

    let mut refused: Process = recording.with_flags(2, start);
    assert_eq!(refused.wait(DEADLINE).code(), Some(1));
    let names_a_peer = |line: &str| {
        nodes[..2].iter().any(|node| line.contains(&Level::older_cluster(node.quic))).then_some(())
    };
    eventually("the reason", DEADLINE, || refused.lines.find(names_a_peer).ok_or(String::new()));

    nodes[2] = recording.with_flags(2, held).expect("a released program");
    await_all_copies(&nodes);
    nodes[2].lines.wait_for("resuming the Raft log");
    assert!(nodes.iter().all(|node| node.status().expect("a status").level == 6));
    recording.expect_writes(&nodes[2]);
}

#[test]
#[ignore = "records the archives of the program RINGDOVE_RELEASED"]
fn record() {
    let mut recorder = Command::new("python3");
    recorder.arg(archives().join("record.py")).arg(program::released().expect("a released program"));
    assert!(recorder.args(["three", "pair"]).status().expect("python3").success());
}
