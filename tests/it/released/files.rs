//! A data directory and a backup that version 0.1.1 wrote. Both hold the same data: every kind of value, small and
//! large, with expiries, in several databases and in a named map. The directory also holds a lock.

use super::lists::changed;
use super::resp::shown;
use crate::harness::cluster::{Cluster, turn};
use crate::harness::process::{Process, ringdove, start};
use crate::harness::resp::Resp;
use crate::returning::copy;
use ringdove::types::Reply;
use std::path::{Path, PathBuf};

fn recorded(path: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/it").join(path)
}

fn expect_recorded_data(node: &Process) {
    let mut client = Resp::connect(node.resp).expect("the node accepts");
    let changed = changed("stored.txt", |line| shown(&client.words(line).expect("a reply")));
    assert!(changed.is_empty(), "\n{changed}");
}

#[test]
fn a_released_data_directory_is_opened() {
    let _turn = turn();
    let root = tempfile::tempdir().expect("a directory");
    let data = root.path().join("data");
    copy(&recorded("folders/513a220"), &data);
    let node = start(&["--data", data.to_str().expect("UTF-8")]);
    node.serve();
    expect_recorded_data(&node);
    let mut client = Resp::connect(node.resp).expect("the node accepts");
    client.words("SELECT 2").expect("a reply");
    assert_eq!(client.words("TYPE lock").expect("a reply"), Reply::Simple("lock".to_owned()));
}

#[test]
fn a_released_backup_is_restored() {
    let cluster = Cluster::start(1);
    let node = &cluster.nodes[0];
    let mut command = ringdove();
    command.arg("restore").arg(recorded("released/backups/513a220.rdb"));
    let output = command.args(["--quic", &node.quic.to_string()]).output().expect("the program runs");
    assert!(output.status.success(), "{output:?}");
    expect_recorded_data(node);
}
