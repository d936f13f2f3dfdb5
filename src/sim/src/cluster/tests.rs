//! A simulated cluster forms and serves.

use super::*;
use ringdove_commands::command;
use ringdove_commands::op::{Op, Submitted};
use ringdove_core::ids::{MapId, Slot};
use ringdove_core::resp::Proto;
use ringdove_core::table::Survival;

const SETTINGS: ClusterSettings =
    ClusterSettings { partitions: 16, replicas: 2, min_copies: 2, survival: Survival::Auto };

fn cluster(seed: u64, nodes: usize) -> (Cluster, Vec<NodeId>) {
    let mut cluster = Cluster::new(seed, NetworkConfig::default(), EngineConfig::default(), SETTINGS);
    let nodes = (0..nodes).map(|_| cluster.start()).collect();
    assert!(cluster.run_until(30_000_000, settled), "{:?}", cluster.agreed());
    (cluster, nodes)
}

fn settled(cluster: &Cluster) -> bool {
    let live = cluster.live();
    cluster.agreed().is_some_and(|table| {
        table.members.len() >= live.len()
            && table.partitions.iter().all(|partition| {
                partition.epoch.0 > 0
                    && partition.learners.is_empty()
                    && partition.isr.len() == live.len().min(2)
                    && partition.isr.iter().all(|node| live.contains(node))
            })
    })
}

fn call(cluster: &mut Cluster, node: NodeId, number: u64, args: &[&[u8]]) -> Option<Vec<u8>> {
    let mut out = Vec::new();
    let submitted = cluster.input(node, |engine, now| {
        let spec = command::resolve(args).unwrap();
        let partition = engine.table().partition_of(Slot::of(args[1]));
        let op = Op::new(spec, partition, MapId(0), Proto::Resp2, args);
        Some(engine.submit(now, RequestId { sink: 1, number }, &op, &mut out))
    });
    if submitted.and_then(Submitted::outcome).is_some() {
        return Some(out);
    }
    cluster.run_until(15_000_000, |cluster| {
        cluster.replies.iter().any(|(_, request_id, _)| request_id.number == number)
    });
    let index = cluster.replies.iter().position(|(_, request_id, _)| request_id.number == number)?;
    Some(cluster.replies.remove(index).2.to_vec())
}

#[test]
fn one_node_serves() {
    let (mut cluster, nodes) = cluster(1, 1);
    assert_eq!(call(&mut cluster, nodes[0], 1, &[b"SET", b"k", b"v"]).unwrap(), b"+OK\r\n");
    assert_eq!(call(&mut cluster, nodes[0], 2, &[b"GET", b"k"]).unwrap(), b"$1\r\nv\r\n");
}

#[test]
fn three_nodes_form_serve_and_survive_a_kill() {
    let (mut cluster, nodes) = cluster(7, 3);
    for i in 0..100u64 {
        let key = format!("k{i}");
        assert_eq!(call(&mut cluster, nodes[0], i, &[b"SET", key.as_bytes(), b"v"]).unwrap(), b"+OK\r\n");
    }
    cluster.crash(nodes[2]);
    for i in 0..100u64 {
        let key = format!("k{i}");
        assert_eq!(
            call(&mut cluster, nodes[1], 1000 + i, &[b"GET", key.as_bytes()]).unwrap(),
            b"$1\r\nv\r\n",
            "{key}"
        );
    }
    assert!(cluster.run_until(30_000_000, settled));
}
