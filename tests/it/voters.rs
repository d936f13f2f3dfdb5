//! Tests Raft voters that restart with an intact, restored or emptied data directory.

use crate::harness::http;
use crate::harness::wait::eventually;
use crate::returning::{Fault, Group};
use ringdove_core::resp::Reply;
use ringdove_server::raft::FILE_NAME;
use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

/// The incarnation, and the names of the members that vote and are up, as a node shows them.
fn voters(group: &Group, index: usize) -> (u64, BTreeSet<String>) {
    let status = group.nodes[index].status().expect("a status");
    let running: Vec<&String> = group.nodes.iter().map(|node| &node.node).collect();
    let voters = status.members.iter().filter(|member| member.voter && running.contains(&&member.node));
    (status.incarnation, voters.map(|member| member.name.clone()).collect())
}

/// Overwrites the files in `to` with those in `from`. The overwritten files keep their creation times.
fn copy_over(from: &Path, to: &Path) {
    let status = Command::new("cp").args(["-a", "--sparse=always"]).arg(from.join(".")).arg(to).status();
    assert!(status.expect("cp").success());
}

#[test]
fn a_majority_continues_the_same_incarnation_with_the_same_voters() {
    let mut group = Group::start(3, &["--sync", "no"], Fault::Kill);
    group.write_numbers();
    let before = voters(&group, 0);
    assert_eq!(before.1.len(), 3);
    group.kill_all();
    (1..3).for_each(|index| group.restart(index));
    group.serves();
    // The replicas of the absent member are not rebuilt for a minute, and readiness doesn't wait for that.
    group.nodes[2].kill();
    group.restart(2);
    eventually("a restarted node is ready", Duration::from_secs(30), || {
        let answer = http::get(group.nodes[2].admin, "/readyz")?;
        if answer.status == 200 { Ok(()) } else { Err(answer.body) }
    });
    group.restart(0);
    group.has_all_copies();
    group.has_numbers();
    assert_eq!(voters(&group, 0), before);
}

#[test]
fn a_backup_that_is_restored_in_place_neither_votes_nor_replaces_later_writes() {
    let mut group = Group::start(3, &[], Fault::Kill);
    group.write_numbers();
    let backup = tempfile::tempdir().expect("a directory");
    copy_over(&group.directory(0), backup.path());
    for key in 0..50 {
        assert!(group.client(1).words(&format!("DEL key{key}")).unwrap().error().is_none());
    }
    group.kill_all();
    copy_over(backup.path(), &group.directory(0));
    (0..2).for_each(|index| group.restart(index));
    group.nodes[0].lines.wait_for("it was set back to an older state");
    group.nodes[1].lines.wait_for("waiting for the other nodes");
    group.restart(2);
    group.has_all_copies();
    for key in 0..50 {
        assert_eq!(group.client(0).words(&format!("GET key{key}")).unwrap(), Reply::Null, "key{key}");
    }
}

#[test]
fn the_cluster_is_ready_only_once_a_voter_without_its_log_has_been_replaced() {
    let mut group = Group::start(3, &[], Fault::Kill);
    group.write_numbers();
    for (index, is_emptied) in [(0, true), (1, false)] {
        group.nodes[index].kill();
        match is_emptied {
            true => fs::remove_dir_all(group.directory(index)),
            false => fs::remove_file(group.directory(index).join(FILE_NAME)),
        }
        .expect("it was there");
        group.restart(index);
        group.has_all_copies();
        assert_eq!(voters(&group, index).1.len(), 3);
    }
    // Only the two new voters return.
    group.kill_all();
    (0..2).for_each(|index| group.restart(index));
    group.serves();
    group.restart(2);
    group.serves();
    group.has_numbers();
}
