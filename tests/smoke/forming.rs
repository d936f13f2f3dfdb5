//! Nodes form a cluster from one seed.

use ringdove_core::ids::PARTITION_COUNT_DEFAULT;
use ringdove_core::resp::Reply;
use ringdove_server::admin_http::Health;
use ringdove_testkit::cluster::{Cluster, HEAL_DEADLINE};
use ringdove_testkit::http;
use ringdove_testkit::load::touch_everything;
use ringdove_testkit::wait::eventually;

const PARTITIONS: u32 = PARTITION_COUNT_DEFAULT as u32;

#[test]
fn three_nodes_form_from_one_seed_and_each_answers_every_key() {
    let cluster = Cluster::start(3);
    let status = cluster.status();
    assert_eq!(status.health, Health::Healthy);
    assert_eq!(status.voters.len(), 3);
    // The controller balances the primaries only after the replicas are complete.
    eventually("fair shares", HEAL_DEADLINE, || {
        let shares: Vec<u32> =
            cluster.nodes[0].status()?.members.iter().map(|member| member.primaries).collect();
        assert_eq!(shares.iter().sum::<u32>(), PARTITIONS);
        let fair = shares.iter().all(|share| (85..=86).contains(share));
        if fair { Ok(()) } else { Err(format!("{shares:?}")) }
    });
    for node in &cluster.nodes {
        assert_eq!(http::get(node.admin, "/readyz").unwrap().status, 200);
    }
    // Keys that are written through one node can be read through another.
    for (at, node) in cluster.nodes.iter().enumerate() {
        touch_everything(&format!("at{at}"), node.resp);
    }
    for index in 0..3 {
        let mut resp = cluster.connect(index);
        let command: Vec<String> = ["MGET".to_owned()]
            .into_iter()
            .chain((0..3_000).map(|n| format!("at{}:{n}", (index + 1) % 3)))
            .collect();
        let Reply::Array(values) = resp.call(&command).unwrap() else { panic!("MGET answers an array") };
        assert!(values.len() == 3_000 && values.iter().all(|value| *value == Reply::Bulk(b"1".to_vec())));
        assert_eq!(resp.words("DBSIZE").unwrap(), Reply::Integer(9_000));
    }
    // Each partition has one follower, which is on a different node than its primary.
    let table = http::partitions(cluster.nodes[0].admin).unwrap();
    for partition in &table.partitions {
        assert_eq!(partition.backups.len(), 1);
        assert_ne!(partition.backups.first(), partition.primary.as_ref());
    }
}
