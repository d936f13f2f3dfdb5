//! The data directories and backups that releases wrote.
//!
//! Those of version 0.1.1 hold every kind of value, small and large, with expiries, in several databases and in a named
//! map. Those of version 0.2.0 hold the same, and also streams and a function library. The directories have more than
//! a backup can hold: both have a lock, and that of 0.2.0 has a script, a user, a stored parameter and a Raft log.

use super::lists::changed;
use super::resp::{arguments, shown};
use crate::data_directory::serve;
use crate::returning::copy;
use ringdove::types::Reply;
use ringdove_testkit::cluster::Cluster;
use ringdove_testkit::permits::permit;
use ringdove_testkit::process::Process;
use ringdove_testkit::program::ringdove;
use ringdove_testkit::resp::Resp;
use std::path::{Path, PathBuf};
use std::time::Duration;
use tempfile::TempDir;

/// The incarnation of the cluster in `folders/adb3b3e8`.
const INCARNATION: u64 = 0x5d2d_140e_0000_0000;
/// The voter id in its Raft log.
const VOTER: &str = "a261658af80bf12f";

fn recorded(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it").join(path)
}

/// A copy of the directory that the release of this commit wrote, under the name `data`.
fn copied(commit: &str) -> (TempDir, PathBuf) {
    let root = tempfile::tempdir().expect("a directory");
    let data = root.path().join("data");
    copy(&recorded("folders").join(commit), &data);
    (root, data)
}

fn expect_recorded_data(node: &Process, lists: &[&str]) {
    for list in lists {
        let mut client = Resp::connect(node.resp).expect("the node accepts");
        let changed = changed(list, |line| shown(&client.call(&arguments(line)).expect("a reply")));
        assert!(changed.is_empty(), "\n{changed}");
    }
}

fn expect_lock(node: &Process) {
    let mut client = Resp::connect(node.resp).expect("the node accepts");
    client.words("SELECT 2").expect("a reply");
    assert_eq!(client.words("TYPE lock").expect("a reply"), Reply::Simple("lock".to_owned()));
}

#[test]
fn the_data_directory_of_0_1_1_is_opened() {
    let _permit = permit();
    let (_root, data) = copied("513a220");
    let node = serve(&data, &[]);
    expect_recorded_data(&node, &["stored.txt"]);
    expect_lock(&node);
}

/// The Raft log has a snapshot, and later entries with which two voters joined and left. The second start reads the
/// log after this build has added to it.
#[test]
fn the_data_directory_of_0_2_0_is_opened_with_its_raft_log() {
    let _permit = permit();
    let (_root, data) = copied("adb3b3e8");
    for _ in 0..2 {
        let mut node = serve(&data, &["--hold-level"]);
        let status = node.status().expect("a status");
        assert_eq!((status.incarnation, status.level), (INCARNATION, 4));
        let resumed = node.lines.wait_for("resuming the Raft log");
        assert!(resumed[0].contains(VOTER), "{resumed:?}");
        node.lines.wait_for("a parameter follows the value that the cluster stores");
        expect_recorded_data(&node, &["stored.txt", "stored-0.2.0.txt", "stored-0.2.0-directory.txt"]);
        expect_lock(&node);
        node.stop(Duration::from_secs(60));
    }
}

/// Shows that the test above would notice a Raft log that is discarded.
#[test]
fn without_its_raft_log_that_directory_begins_another_incarnation() {
    let _permit = permit();
    let (_root, data) = copied("adb3b3e8");
    std::fs::remove_file(data.join("raft.redb")).expect("a Raft log");
    let node = serve(&data, &[]);
    assert!(node.status().expect("a status").incarnation > INCARNATION);
    expect_recorded_data(&node, &["stored.txt", "stored-0.2.0.txt"]);
}

#[test]
fn released_backups_are_restored() {
    for (commit, lists) in
        [("513a220", &["stored.txt"][..]), ("adb3b3e8", &["stored.txt", "stored-0.2.0.txt"])]
    {
        let cluster = Cluster::start(1);
        let node = &cluster.nodes[0];
        let mut command = ringdove();
        command.arg("restore").arg(recorded(&format!("released/backups/{commit}.rdb")));
        let output = command.args(["--quic", &node.quic.to_string()]).output().expect("the program runs");
        assert!(output.status.success(), "{output:?}");
        expect_recorded_data(node, lists);
    }
}
