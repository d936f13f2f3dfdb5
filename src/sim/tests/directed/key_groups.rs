//! Key groups: which clusters get them, the writes of clients that do not know them, and the reports of scripts that need one.

use ringdove_core::dedup::RequestTag;
use ringdove_core::ids::NodeId;
use ringdove_core::ids::{ClientId, Level, Slot};
use ringdove_core::key_groups::KeyGroups;
use ringdove_core::table::{ClusterSettings, Survival};
use ringdove_engine::config::EngineConfig;
use ringdove_sim::clock::Clock;
use ringdove_sim::cluster::Cluster;
use ringdove_sim::testing::{Fixture, FrontEnd, SECOND_US, formed_in_groups};
use std::collections::BTreeSet;

const SETTINGS: ClusterSettings =
    ClusterSettings { partitions: 8, replicas: 2, min_copies: 2, survival: Survival::Auto };

fn pair(config: EngineConfig) -> Fixture {
    let cluster: Cluster =
        formed_in_groups(1, config, (SETTINGS, KeyGroups::job_queues()), 2, Clock::TRUE, None);
    Fixture::with_requests(cluster, FrontEnd::CallsAtPrimaries).polling(10_000, 10 * SECOND_US)
}

#[test]
fn only_a_cluster_that_forms_at_level_6_has_groups_and_it_keeps_them() {
    let mut config = EngineConfig::default();
    let mut cluster: Fixture = pair(config);
    let first = cluster.agreed().unwrap().incarnation;
    let voter: NodeId = cluster.latest_log().unwrap().voters[0];
    cluster.crash(voter);
    assert!(
        cluster.run_until(60 * SECOND_US, |it| it.agreed().is_some_and(|table| table.incarnation != first))
    );
    cluster.key_groups = KeyGroups::default();
    cluster.start();
    cluster.settle(60 * SECOND_US);
    assert!(
        cluster.live().iter().all(|&node| cluster.engine(node).table().key_groups == KeyGroups::job_queues())
    );

    config.peers.level_max = Level(5);
    assert!(pair(config).agreed().unwrap().key_groups.is_empty());
}

/// A client of version 0.1 has one id, and a counter for each partition that it computes.
#[test]
fn writes_from_different_counters_are_no_retries() {
    let mut cluster: Fixture = pair(EngineConfig::default());
    let node: NodeId = cluster.live()[0];
    let mut counters = [0; SETTINGS.partitions as usize];
    let mut next = |key: &str| {
        let counter: &mut u64 =
            &mut counters[Slot::of(key.as_bytes()).partition(SETTINGS.partitions).index()];
        let request: u64 = std::mem::replace(counter, *counter + 1);
        Some(RequestTag { client: ClientId(7), request, acknowledged_below: 0, age_ms: 0 })
    };
    for number in 1..=32 {
        let key = format!("{}:{number}", ["bull", "plain"][number % 2]);
        cluster.exactly_once = next(&key);
        for _attempt in 0..2 {
            assert_eq!(cluster.call(node, &format!("INCRBY {key} {number}")), format!(":{number}"));
        }
    }
    // For the client, these two keys are in one slot.
    let twin: String = (0..)
        .map(|number| format!("t{number}"))
        .find(|key| Slot::of(key.as_bytes()) == Slot::of(b"bull:2"))
        .unwrap();
    cluster.exactly_once = next(&twin);
    for _attempt in 0..2 {
        assert_eq!(cluster.call(node, &format!("DEL bull:2 {twin}")), ":1");
    }
}

#[test]
fn every_member_names_the_group_that_a_script_needs() {
    let mut cluster: Fixture = pair(EngineConfig::default());
    let node: NodeId = cluster.live()[0];
    assert!(cluster.call(node, "EVAL redis.call('get','shop:b') 1 shop:a").starts_with("-CROSSSLOT"));
    assert!(cluster.call(node, "EVAL redis.call('keys','LIMITS:*') 0").starts_with("-CROSSSLOT"));
    for (prefix, bytes) in [("jobs:", 70_000), ("bull:", 70_000), ("small:", 10)] {
        let keys: [String; 3] = ["a", "b", "c"].map(|name| format!("{prefix}{name}"));
        keys.iter().for_each(|key| _ = cluster.call(node, &format!("SET {key} {}", "x".repeat(bytes))));
        assert_eq!(cluster.call(node, &format!("EVAL return(1) 3 {}", keys.join(" "))), ":1");
    }
    assert!(
        cluster.run_until(SECOND_US, |it| it.live().iter().all(|&node| it.engine(node).misfits().len() >= 3))
    );
    for node in cluster.live() {
        let misfits = cluster.engine(node).misfits().iter();
        let named = Vec::from_iter(
            misfits.map(|(misfit, ..)| (misfit.group.as_deref(), misfit.copied_bytes.is_some())),
        );
        assert_eq!(named.len(), 3, "{named:?}");
        assert!(
            [("shop:", false), ("LIMITS:", false), ("jobs:", true)]
                .iter()
                .all(|&(group, copies)| named.contains(&(Some(group), copies))),
            "{named:?}"
        );
    }
    assert!(cluster.live().iter().any(|&node| cluster.engine(node).stats().copying_scripts > 0));
}

#[test]
fn each_script_gets_one_report_with_a_group_that_helps_all_its_calls() {
    let mut cluster: Fixture = pair(EngineConfig::default());
    let node: NodeId = cluster.live()[0];
    let mut refused = |script: &str, keys: &str| {
        let reply: String = cluster.call(node, &format!("EVAL {script} {keys}"));
        assert!(reply.starts_with("-CROSSSLOT"), "{script} {keys}: {reply}");
    };
    (0..40).for_each(|user| refused("redis.call('get',KEYS[1]..'x')", &format!("1 user{user}:cart")));
    refused("redis.call('keys','asgi*')", "0");
    refused("redis.call('get','shop:b')", "1 shop:a");
    // No further group would help these two scripts.
    refused("redis.call('get','bull:b')", "1 other");
    refused("redis.call('get','rq:x')", "2 rq:a bull:a");
    cluster.run(SECOND_US);
    let misfits = cluster.engine(cluster.live()[0]).misfits().iter();
    let groups = BTreeSet::from_iter(misfits.map(|(misfit, ..)| misfit.group.as_deref()));
    assert_eq!(groups, [None, Some("asgi"), Some("shop:"), Some("user*:")].into());
}
