//! Tests that scripts and functions reach every node, and survive faults.

use super::disks::{cluster, cluster_with, empty_cluster, node_spec, write};
use crate::mutants::{catches, panics_with};

use ringdove_core::ids::{Level, NodeId, Slot};
use ringdove_core::loss::Loss;
use ringdove_core::mutants::{Mutant, Mutation};
use ringdove_core::outcome::RequestId;
use ringdove_core::table::{ClusterSettings, Survival};
use ringdove_engine::config::EngineConfig;
use ringdove_sim::cluster::Cluster;
use ringdove_sim::faults::sever;
use ringdove_sim::testing::{
    SECOND_US, arrived, formed, formed_with, reply, seeds, seeds_at_least, submit_call, whole,
};

const SCRIPT: &str = "return 7";

fn library(name: &str) -> String {
    format!("#!lua name={name}\nredis.register_function('{name}', function() return 8 end)")
}

fn hash(body: &str) -> String {
    ringdove_script::hash(body.as_bytes()).to_string()
}

fn begin(cluster: &mut Cluster, node: NodeId, number: u64, args: &[&str]) -> Option<Vec<u8>> {
    submit_call(cluster, node, RequestId { sink: 1, number }, args)
}

fn text(reply: Option<Vec<u8>>) -> String {
    String::from_utf8_lossy(&reply.expect("a reply")).replace("\r\n", " ").trim_end().to_owned()
}

fn ask(cluster: &mut Cluster, node: NodeId, args: &[&str]) -> String {
    const NUMBER: u64 = 1 << 40;
    text(begin(cluster, node, NUMBER, args).or_else(|| arrived(cluster, NUMBER)))
}

fn load(cluster: &mut Cluster, node: NodeId) {
    assert_eq!(ask(cluster, node, &["SCRIPT", "LOAD", SCRIPT]), format!("$40 {}", hash(SCRIPT)));
    assert_eq!(ask(cluster, node, &["FUNCTION", "LOAD", &library("f")]), "$1 f");
}

/// Checks that all live nodes run the code of [`load`].
fn audit(cluster: &mut Cluster) {
    for node in cluster.live() {
        for key in ["a", "b", "c"] {
            assert_eq!(ask(cluster, node, &["EVALSHA", &hash(SCRIPT), "1", key]), ":7");
            assert_eq!(ask(cluster, node, &["FCALL", "f", "1", key]), ":8");
        }
    }
}

/// Three nodes without data directories, with the Raft leader first.
fn three(seed: u64) -> (Cluster, Vec<NodeId>) {
    let (mut cluster, mut nodes) = formed(seed, *empty_cluster(0, 2, Mutation::default()).settings(), 3);
    cluster.run(3 * SECOND_US);
    nodes.sort_by_key(|&node| !cluster.engine(node).is_leading());
    (cluster, nodes)
}

/// A key whose primary is `node`.
fn key_at(cluster: &Cluster, node: NodeId) -> String {
    let table = cluster.engine(node).table();
    let is_there =
        |key: &String| table.partitions[table.partition_of(Slot::of(key.as_bytes())).index()].primary == node;
    (0..100).map(|number| number.to_string()).find(is_there).expect("a key")
}

#[test]
fn concurrent_loads_share_entries_and_repeated_loads_need_none() {
    let (mut cluster, nodes) = three(1);
    let (before, began_us) = (cluster.engine(nodes[0]).table().version, cluster.now().mono_us);
    let send = |cluster: &mut Cluster, number: u64| {
        begin(
            cluster,
            nodes[number as usize % 3],
            number,
            &["SCRIPT", "LOAD", &format!("return {}", number % 100)],
        )
    };
    (0..600).for_each(|number| assert_eq!(send(&mut cluster, number), None));
    (0..600).for_each(|number| assert!(text(arrived(&mut cluster, number)).starts_with("$40")));
    assert!(cluster.now().mono_us - began_us < SECOND_US / 4);
    let table = cluster.engine(nodes[0]).table();
    assert_eq!(table.catalog.script_count(), 100);
    assert!(table.version.0 - before.0 <= 6);
    cluster.run(SECOND_US);
    (0..600).for_each(|number| assert!(text(send(&mut cluster, number)).starts_with("$40")));
}

#[test]
fn a_load_waits_for_a_new_cluster() {
    let mut cluster = empty_cluster(1, 2, Mutation::default());
    cluster.sync_us = None;
    let node = cluster.start();
    load(&mut cluster, node);
    audit(&mut cluster);
}

#[test]
fn a_load_succeeds_although_a_member_has_just_died() {
    for dead in [0, 1] {
        let (mut cluster, nodes) = three(2);
        cluster.crash(nodes[dead]);
        load(&mut cluster, nodes[2]);
        audit(&mut cluster);
        cluster.start();
        assert!(cluster.run_until(30 * SECOND_US, whole));
        audit(&mut cluster);
    }
}

#[test]
fn one_of_several_conflicting_loads_wins_although_messages_are_lost_and_repeated() {
    for seed in seeds(0..6) {
        let (mut cluster, nodes) = three(seed);
        cluster.network.config.loss_per_million = 100_000;
        cluster.network.config.duplicate_per_million = 300_000;
        for number in 0..6 {
            begin(&mut cluster, nodes[1 + number as usize % 2], number, &["FUNCTION", "LOAD", &library("f")]);
        }
        cluster.run(seed * 3_000);
        cluster.crash(nodes[0]);
        let mut replies: Vec<_> = (0..6).map(|number| text(arrived(&mut cluster, number))).collect();
        replies.retain(|reply| reply != "-ERR Library 'f' already exists");
        assert_eq!(replies, ["$1 f"], "seed {seed}");
    }
}

#[test]
fn an_isolated_node_neither_denies_a_script_nor_acknowledges_a_change() {
    let (mut cluster, nodes) = three(3);
    sever(&mut cluster, &nodes[..2], &nodes[2..]);
    assert!(ask(&mut cluster, nodes[1], &["SCRIPT", "LOAD", SCRIPT]).starts_with("$40"));
    let call =
        |key: u64| begin(&mut cluster, nodes[2], key, &["EVALSHA_RO", &hash(SCRIPT), "1", &key.to_string()]);
    for (number, reply) in (0..).zip((0..30).map(call).collect::<Vec<_>>()) {
        let reply = text(reply.or_else(|| arrived(&mut cluster, number)));
        assert!(reply.starts_with("-CLUSTERDOWN"), "{reply}");
    }
    assert!(ask(&mut cluster, nodes[2], &["FUNCTION", "FLUSH"]).starts_with("-INDOUBT"));
}

/// The primary hears nothing while a script is loaded, so the next thing that it receives is a call of that script.
#[test]
fn a_primary_fetches_a_script_that_the_node_of_its_client_knows() {
    catches(Mutant::ScriptOnOldTable, |seed, mutation| {
        let (mut cluster, mut nodes) = cluster_with(seed, 3, 1, mutation);
        cluster.run(3 * SECOND_US);
        nodes.sort_by_key(|&node| !cluster.engine(node).is_leading());
        let (leader, entry, primary) = (nodes[0], nodes[1], nodes[2]);
        let key = key_at(&cluster, primary);
        sever(&mut cluster, &[leader, entry], &[primary]);
        assert_eq!(begin(&mut cluster, entry, 1, &["SCRIPT", "LOAD", SCRIPT]), None);
        cluster.run(SECOND_US / 10);
        assert_eq!([entry, primary].map(|node| cluster.engine(node).table().catalog.script_count()), [1, 0]);
        cluster.network.heal();
        sever(&mut cluster, &[leader], &[primary]);
        let reply = ask(&mut cluster, entry, &["EVALSHA", &hash(SCRIPT), "1", &key]);
        assert!(reply == ":7" || reply.starts_with("-NOSCRIPT"), "{reply}");
        reply == ":7"
    });
}

#[test]
fn a_script_of_eval_is_shared_once_its_hash_is_used_but_never_after_a_flush() {
    for flushes in [false, true] {
        let (mut cluster, nodes) = three(4);
        assert_eq!(ask(&mut cluster, nodes[1], &["EVAL", SCRIPT, "1", "k"]), ":7");
        cluster.run(SECOND_US);
        assert!(cluster.engine(nodes[0]).table().catalog.is_unused());
        if flushes {
            begin(&mut cluster, nodes[0], 1, &["SCRIPT", "FLUSH"]);
        }
        assert_eq!(ask(&mut cluster, nodes[1], &["EVALSHA", &hash(SCRIPT), "1", "k"]), ":7");
        cluster.run(SECOND_US);
        assert!(cluster.engine(nodes[0]).table().catalog.receipt(nodes[1]).is_some());
        for &node in &nodes {
            let expected = if flushes { "*1 :0" } else { "*1 :1" };
            assert_eq!(ask(&mut cluster, node, &["SCRIPT", "EXISTS", &hash(SCRIPT)]), expected);
        }
    }
}

#[test]
fn a_failover_sends_no_catalog_entries() {
    let (mut cluster, nodes) = three(5);
    for number in 0..5 {
        let body = format!("return {number} --{}", "x".repeat(1_000_000));
        assert!(ask(&mut cluster, nodes[1], &["SCRIPT", "LOAD", &body]).starts_with("$40"));
    }
    assert_eq!(cluster.engine(nodes[2]).table().catalog.script_count(), 4);
    cluster.run(SECOND_US);
    cluster.largest_frame_bytes = 0;
    load(&mut cluster, nodes[1]);
    cluster.crash(nodes[0]);
    cluster.run(10 * SECOND_US);
    audit(&mut cluster);
    assert!(cluster.largest_frame_bytes < 20_000, "{}", cluster.largest_frame_bytes);
}

#[test]
fn acknowledged_code_survives_an_immediate_power_cut() {
    for count in [1, 2, 3, 5] {
        let (mut cluster, nodes) = cluster(6, count);
        cluster.run(3 * SECOND_US);
        load(&mut cluster, nodes[nodes.len() - 1]);
        nodes.iter().for_each(|&node| cluster.cut_power(node));
        for machine in 0..count {
            cluster.start_on(node_spec(machine));
        }
        assert!(cluster.run_until(60 * SECOND_US, whole));
        audit(&mut cluster);
    }
}

/// Restarts a node without its Raft log, after compaction has removed the segment in which the code was loaded.
fn restart_from_a_compacted_journal(seed: u64, mutation: Mutation) {
    let (mut cluster, nodes) = cluster_with(seed, 1, 2, mutation);
    load(&mut cluster, nodes[0]);
    for round in 1..60 {
        write(&mut cluster, nodes[0], round);
        cluster.run(SECOND_US / 2);
    }
    cluster.crash(nodes[0]);
    cluster.disks.get_mut(&0).unwrap().voter_state = None;
    cluster.start_on(node_spec(0));
    assert!(cluster.run_until(60 * SECOND_US, whole));
    audit(&mut cluster);
}

#[test]
fn the_journal_keeps_the_catalog_through_compaction() {
    let message = "earlier changes of its catalog are missing";
    panics_with(Mutant::SegmentWithoutCatalog, message, restart_from_a_compacted_journal);
}

#[test]
fn a_takeover_inherits_the_catalog_and_completes_a_waiting_load() {
    let (mut cluster, mut nodes) = formed(8, *empty_cluster(0, 2, Mutation::default()).settings(), 2);
    nodes.sort_by_key(|&node| !cluster.engine(node).is_leading());
    load(&mut cluster, nodes[0]);
    let before = cluster.engine(nodes[1]).table().incarnation;
    cluster.crash(nodes[0]);
    assert_eq!(ask(&mut cluster, nodes[1], &["FUNCTION", "LOAD", &library("g")]), "$1 g");
    assert_ne!(cluster.engine(nodes[1]).table().incarnation, before);
    audit(&mut cluster);
}

#[test]
fn the_catalog_survives_an_accepted_loss() {
    let (mut cluster, nodes) = three(9);
    load(&mut cluster, nodes[0]);
    nodes[..2].iter().for_each(|&node| cluster.crash(node));
    for loss in [Loss::Members, Loss::Partitions] {
        cluster.run(20 * SECOND_US);
        cluster
            .input(nodes[2], |engine, now| engine.admin(now).accept_loss(loss).ok())
            .expect("the loss is accepted");
    }
    cluster.run(10 * SECOND_US);
    audit(&mut cluster);
    assert_eq!(ask(&mut cluster, nodes[2], &["FUNCTION", "DELETE", "f"]), "+OK");
}

#[test]
fn a_cluster_at_level_3_refuses_code() {
    let mut cluster = empty_cluster(10, 2, Mutation::default());
    cluster.level_max = Level(3);
    let node = cluster.start_on(node_spec(0));
    assert!(cluster.run_until(30 * SECOND_US, whole));
    assert!(ask(&mut cluster, node, &["SCRIPT", "LOAD", SCRIPT]).contains("until all nodes"));
    assert_eq!(ask(&mut cluster, node, &["FUNCTION", "LIST"]), "*0");
}

#[test]
fn a_full_disk_refuses_only_large_catalogs() {
    let (mut cluster, nodes) = three(11);
    cluster.input(nodes[0], |engine, _| engine.journal().set_disk_full(true));
    load(&mut cluster, nodes[1]);
    assert!(ask(&mut cluster, nodes[1], &["SCRIPT", "LOAD", &" ".repeat(1 << 20)]).starts_with("-MISCONF"));
}

#[test]
fn a_node_that_wakes_from_a_pause_runs_no_replaced_function() {
    let settings = ClusterSettings { partitions: 4, replicas: 1, min_copies: 1, survival: Survival::Auto };
    let config = EngineConfig { lanes: 2, lane_lag_us_max: 400_000, ..EngineConfig::default() };
    for seed in seeds_at_least(2, 0..6) {
        let (mut cluster, nodes) = formed_with(seed, config, settings, 3);
        cluster.run(5 * SECOND_US);
        let table = cluster.agreed().unwrap().clone();
        let primary_of = |key: &str| table.partitions[Slot::of(key.as_bytes()).partition(4).index()].primary;
        let key =
            (0..100).map(|number| format!("k{number}")).find(|key| primary_of(key) == nodes[2]).unwrap();
        let ask = |cluster: &mut Cluster, node: NodeId, number: u64, args: &[&str]| {
            let at_once = submit_call(cluster, node, RequestId { sink: 1, number }, args);
            cluster.run(6 * SECOND_US);
            String::from_utf8(at_once.map(|it| it.to_vec()).or_else(|| reply(cluster, number)).unwrap())
                .unwrap()
        };
        for version in 1..=2 {
            if version == 2 {
                cluster.pause(nodes[2], 6 * SECOND_US);
                // No table waits for the node when it wakes.
                sever(&mut cluster, &nodes[2..], &nodes[..2]);
            }
            let library = format!(
                "#!lua name=l\nredis.register_function{{function_name = 'f', flags = {{'no-writes'}}, callback = function() return {version} end}}"
            );
            assert_eq!(
                ask(&mut cluster, nodes[0], version, &["FUNCTION", "LOAD", "REPLACE", &library]),
                "$1\r\nl\r\n"
            );
        }
        cluster.network.heal();
        nodes[..2].iter().for_each(|&other| cluster.connect(nodes[2], other));
        let answer =
            ask(&mut cluster, nodes[2], 3, &[["FCALL", "FCALL_RO"][seed as usize % 2], "f", "1", &key]);
        assert!(
            answer == ":2\r\n" || answer.starts_with("-CLUSTERDOWN") || answer.starts_with("-TRYAGAIN"),
            "seed {seed}: {answer}"
        );
    }
}

/// The node keeps its partitions, because they have no other replica, and a third node links it to the cluster.
#[test]
fn a_member_that_is_down_runs_no_replaced_function() {
    let (mut cluster, mut nodes) = formed(1, *empty_cluster(0, 1, Mutation::default()).settings(), 3);
    cluster.run(3 * SECOND_US);
    nodes.sort_by_key(|&node| !cluster.engine(node).is_leading());
    load(&mut cluster, nodes[0]);
    let key: String = key_at(&cluster, nodes[2]);
    sever(&mut cluster, &nodes[..1], &nodes[2..]);
    cluster.pause(nodes[2], 10 * SECOND_US);
    cluster.run(15 * SECOND_US);
    assert!(!cluster.engine(nodes[2]).table().is_live(nodes[2]));
    assert_eq!(
        ask(&mut cluster, nodes[0], &["FUNCTION", "LOAD", "REPLACE", &library("f").replace('8', "9")]),
        "$1 f"
    );
    assert_ne!(ask(&mut cluster, nodes[2], &["FCALL", "f", "1", &key]), ":8");
}
