//! Pipelined commands that run together as a series.

use super::cluster::Cluster;
use super::testing::{SECOND_US, arrived, call, formed, op_of, reply, whole};
use crate::engine::ids::NodeId;
use crate::engine::op::{Op, Submitted, Ticket};
use crate::engine::table::{ClusterSettings, Survival};

const SETTINGS: ClusterSettings =
    ClusterSettings { partitions: 1, replicas: 2, min_copies: 2, survival: Survival::Auto };
/// The number of a series' first command.
const FIRST: u64 = 100;

fn words(command: &str) -> Vec<&[u8]> {
    command.split(' ').map(str::as_bytes).collect()
}

/// A cluster with a large list, hash and set, its primary, and its backup.
fn filled(seed: u64) -> (Cluster, NodeId, NodeId) {
    let (mut cluster, _) = formed(seed, SETTINGS, 3);
    // Until all three vote.
    cluster.run(SECOND_US);
    let assignment = cluster.agreed().expect("a table").partitions[0].clone();
    let backup = *assignment.isr.iter().find(|&&node| node != assignment.primary).expect("a backup");
    let elements: String = (0..400).map(|number| format!(" e{number}")).collect();
    for command in ["RPUSH l", "HSET h", "SADD s"] {
        call(&mut cluster, backup, 1, &words(&format!("{command}{elements}")));
    }
    (cluster, assignment.primary, backup)
}

/// Submits commands with commas between them. Returns the outcome, and the replies that came at once.
fn series(cluster: &mut Cluster, node: NodeId, commands: &str) -> (Option<Submitted>, String) {
    let (args, mut out): (Vec<_>, _) = (commands.split(", ").flat_map(words).collect(), Vec::new());
    let first = &args[..args.len() / commands.split(", ").count()];
    let submitted = cluster.input(node, |engine, now| {
        let series = Op { args: &args, ..op_of(engine, first, None) };
        engine.submit_series(now, &|at| Ticket { sink: 1, number: FIRST + at as u64 }, &series, &mut out)
    });
    (submitted, String::from_utf8(out).expect("a text"))
}

#[test]
fn replies_wait_for_the_backup_and_the_writes_outlive_the_primary() {
    let (mut cluster, primary, backup) = filled(1);
    for (commands, replies) in [
        ("LPUSH l a, LPUSH l b, LPUSH l c", [":401", ":402", ":403"]),
        ("RPOP l, RPOP l, RPOP l", ["$4\r\ne399", "$4\r\ne398", "$4\r\ne397"]),
        ("HSET h new 1, HSET h e0 2, HSET h new 3", [":1", ":0", ":0"]),
        ("SADD s e1, SADD s new, SADD s new", [":0", ":1", ":0"]),
    ] {
        cluster.pause(backup, 200_000);
        let (submitted, at_once) = series(&mut cluster, primary, commands);
        assert!(matches!(submitted, Some(Submitted::Pending(_))) && at_once.is_empty(), "{commands}");
        cluster.run(100_000);
        assert_eq!(reply(&mut cluster, FIRST), None, "{commands}");
        for (number, expected) in (FIRST..).zip(replies) {
            assert_eq!(arrived(&mut cluster, number), Some(format!("{expected}\r\n").into_bytes()));
        }
    }
    cluster.crash(primary);
    assert!(cluster.run_until(60 * SECOND_US, whole));
    for (command, expected) in [
        ("LRANGE l 0 1", "*2\r\n$1\r\nc\r\n$1\r\nb"),
        ("LINDEX l -1", "$4\r\ne396"),
        ("HGET h new", "$1\r\n3"),
        ("SCARD s", ":401"),
    ] {
        assert_eq!(call(&mut cluster, backup, 2, &words(command)), format!("{expected}\r\n").as_bytes());
    }
}

#[test]
fn a_series_shows_nothing_that_is_uncommitted_or_read_without_a_lease() {
    let (mut cluster, primary, backup) = filled(2);
    let (reads, writes) = ("SISMEMBER s e1, SISMEMBER s new", "SADD s e1, SADD s new");
    assert_eq!(series(&mut cluster, primary, reads), (Some(Submitted::Done), ":1\r\n:0\r\n".to_owned()));
    assert_eq!(series(&mut cluster, backup, reads).0, None);
    assert_eq!(series(&mut cluster, backup, writes).0, None);
    cluster.pause(backup, 200_000);
    series(&mut cluster, primary, writes);
    assert_eq!(series(&mut cluster, primary, reads), (None, String::new()));
    // They change nothing, but show the write before.
    assert!(matches!(series(&mut cluster, primary, writes).0, Some(Submitted::Pending(_))));
    assert_eq!(series(&mut cluster, primary, "HGET h e0, HGET h none").0, Some(Submitted::Done));
    cluster.run(SECOND_US);
    cluster.live().into_iter().filter(|&node| node != primary).for_each(|node| cluster.crash(node));
    cluster.run(3 * SECOND_US);
    assert_eq!(series(&mut cluster, primary, reads).0, None);
    assert_eq!(series(&mut cluster, primary, "SADD s a, SADD s b").0, None);
}

#[test]
fn a_series_with_anything_unusual_changes_nothing() {
    let (mut cluster, primary, _) = filled(3);
    call(&mut cluster, primary, 2, &words("LTRIM l 0 1"));
    call(&mut cluster, primary, 3, &words("SADD small a"));
    call(&mut cluster, primary, 4, &words("HPEXPIRE h 1 FIELDS 1 e0"));
    cluster.run(5_000);
    let too_long = format!("SADD s new, SADD s {}", "x".repeat(70_000));
    for commands in [
        "RPOP l, RPOP l, RPOP l",
        "LRANGE l 0 1, LRANGE l 0 x",
        "HSET s a 1, HSET s b 2",
        "SADD small b, SADD small c",
        "SADD absent b, SADD absent c",
        "HGET h e0, HGET h e2",
        &too_long,
    ] {
        assert_eq!(series(&mut cluster, primary, commands), (None, String::new()), "{commands:.40}");
    }
    assert_eq!(call(&mut cluster, primary, 5, &words("LLEN l")), b":2\r\n");
    assert_eq!(call(&mut cluster, primary, 6, &words("SCARD s")), b":400\r\n");
}
