//! A simulated cluster forms and serves.

use ringdove_core::table::{ClusterSettings, Survival};
use ringdove_sim::testing::{call, formed, whole};

const SETTINGS: ClusterSettings =
    ClusterSettings { partitions: 16, replicas: 2, min_copies: 2, survival: Survival::Auto };

#[test]
fn one_node_serves() {
    let (mut cluster, nodes) = formed(1, SETTINGS, 1);
    assert_eq!(call(&mut cluster, nodes[0], 1, &[b"SET", b"k", b"v"]), b"+OK\r\n");
    assert_eq!(call(&mut cluster, nodes[0], 2, &[b"GET", b"k"]), b"$1\r\nv\r\n");
}

#[test]
fn three_nodes_form_serve_and_survive_a_kill() {
    let (mut cluster, nodes) = formed(7, SETTINGS, 3);
    for i in 0..100u64 {
        let key = format!("k{i}");
        assert_eq!(call(&mut cluster, nodes[0], i, &[b"SET", key.as_bytes(), b"v"]), b"+OK\r\n");
    }
    cluster.crash(nodes[2]);
    for i in 0..100u64 {
        let key = format!("k{i}");
        assert_eq!(
            call(&mut cluster, nodes[1], 1000 + i, &[b"GET", key.as_bytes()]),
            b"$1\r\nv\r\n",
            "{key}"
        );
    }
    assert!(cluster.run_until(30_000_000, whole));
}
