//! Tests what becomes of the entries and the late requests of a destroyed map, and of a map whose id passes to another map.

use ringdove_commands::op::{Op, Submitted};
use ringdove_core::ids::{MapId, NodeId};
use ringdove_core::outcome::RequestId;
use ringdove_core::table::{ClusterSettings, MapChange, MapDefaults, Survival, Table};
use ringdove_sim::cluster::Cluster;
use ringdove_sim::testing::{SECOND_US, arrived, formed, op_of, seeds};

const SETTINGS: ClusterSettings =
    ClusterSettings { partitions: 8, replicas: 2, min_copies: 2, survival: Survival::Auto };

fn set(cluster: &mut Cluster, node: NodeId, map: MapId, number: u64) -> Vec<u8> {
    submit(cluster, node, map, number, &format!("SET {number} v"))
        .or_else(|| arrived(cluster, number))
        .expect("an answer")
}

/// Returns the reply if the command is answered at once.
fn submit(cluster: &mut Cluster, node: NodeId, map: MapId, number: u64, command: &str) -> Option<Vec<u8>> {
    let (args, mut out): (Vec<&[u8]>, _) = (command.split(' ').map(str::as_bytes).collect(), Vec::new());
    let submitted = cluster.input(node, |engine, now| {
        let op = Op { map, ..op_of(engine, &args, None) };
        Some(engine.submit(now, RequestId { sink: 1, number }, &op, &mut out))
    });
    submitted.and_then(Submitted::outcome).map(|_| out)
}

fn await_table(cluster: &mut Cluster, check: impl Fn(&Table) -> bool) {
    let is_known =
        |cluster: &Cluster| cluster.live().into_iter().all(|node| check(cluster.engine(node).table()));
    assert!(cluster.run_until(20 * SECOND_US, is_known));
}

fn create(cluster: &mut Cluster, node: NodeId) -> MapId {
    cluster.input(node, |engine, now| engine.admin(now).change_map(MapChange::Create("m".to_owned())));
    await_table(cluster, |table| table.map_id("m").is_some());
    cluster.engine(node).table().map_id("m").expect("it was created")
}

/// The number of entries in all replicas.
fn entries(cluster: &Cluster) -> usize {
    let partitions = cluster.live().into_iter().flat_map(|node| cluster.engine(node).partitions().iter());
    partitions.filter_map(|partition| partition.replica.as_ref()).map(|replica| replica.shard.len()).sum()
}

#[test]
fn a_destroyed_map_leaves_no_entries_even_if_a_primary_dies() {
    let (mut cluster, nodes) = formed(1, SETTINGS, 3);
    let map = create(&mut cluster, nodes[0]);
    (0..30).for_each(|number| assert_eq!(set(&mut cluster, nodes[0], map, number), b"+OK\r\n"));
    cluster.crash(nodes[2]);
    cluster.input(nodes[1], |engine, now| engine.admin(now).change_map(MapChange::Destroy(map)));
    await_table(&mut cluster, |table| table.is_destroyed(map));
    assert!(cluster.run_until(20 * SECOND_US, |cluster| entries(cluster) == 0));
    assert!(set(&mut cluster, nodes[0], map, 100).starts_with(b"-TRYAGAIN The map was destroyed"));
    assert_ne!(create(&mut cluster, nodes[0]), map);
}

#[test]
fn a_map_that_a_rust_client_has_opened_stays() {
    let (mut cluster, nodes) = formed(2, SETTINGS, 3);
    let map = create(&mut cluster, nodes[0]);
    let defaults = MapDefaults { ttl_ms: 1, ..MapDefaults::default() };
    cluster.input(nodes[1], |engine, now| engine.admin(now).open_map("m", defaults));
    // This node still takes the map for a temporary one.
    cluster.input(nodes[1], |engine, now| engine.admin(now).change_map(MapChange::Destroy(map)));
    cluster.run(5 * SECOND_US);
    await_table(&mut cluster, |table| table.permanent_map_id("m") == Some(map));
    assert_eq!(cluster.engine(nodes[2]).table().map_defaults(map), MapDefaults::default());
    assert_eq!(set(&mut cluster, nodes[2], map, 1), b"+OK\r\n");
}

/// Both halves of a split pair give the same id to different maps. One half then joins the other.
#[test]
fn a_blocked_command_does_not_move_to_the_map_that_has_its_id_in_another_incarnation() {
    for seed in seeds(0..10) {
        let (mut cluster, nodes) = formed(seed, SETTINGS, 2);
        let sides: [(u64, NodeId); 2] = [(0, nodes[0]), (1, nodes[1])];
        cluster.network.cut(nodes[0], nodes[1]);
        cluster.network.cut(nodes[1], nodes[0]);
        cluster.run(20 * SECOND_US);
        for (side, node) in sides {
            let (name, map) = (format!("map {side}"), MapId(1));
            cluster.input(node, |engine, now| engine.admin(now).open_map(&name, MapDefaults::default()));
            assert!(
                cluster.run_until(5 * SECOND_US, |it| it.engine(node).table().map_id(&name) == Some(map))
            );
            let pushed = submit(&mut cluster, node, map, side, &format!("RPUSH q{side} job"));
            assert_eq!(pushed.or_else(|| arrived(&mut cluster, side)).unwrap(), b":1\r\n");
            assert_eq!(submit(&mut cluster, node, map, 2 + side, &format!("BLPOP q{} 0", 1 - side)), None);
        }
        cluster.network.heal();
        assert!(cluster.run_until(30 * SECOND_US, |cluster| !cluster.replies.is_empty()), "seed {seed}");
        let reply = String::from_utf8_lossy(&cluster.replies[0].2);
        assert!(reply.starts_with("-CLUSTERDOWN"), "seed {seed}: {reply}");
    }
}
