//! Tests databases that are stored in one partition: their size limit, and `SWAPDB`.

use ringdove_commands::command;
use ringdove_commands::op::{Op, Submitted};
use ringdove_core::database::Spread;
use ringdove_core::ids::{MapId, NodeId};
use ringdove_core::key_groups::KeyGroups;
use ringdove_core::outcome::RequestId;
use ringdove_core::resp::Proto;
use ringdove_core::table::{ClusterSettings, Survival};
use ringdove_engine::config::EngineConfig;
use ringdove_sim::cluster::Cluster;
use ringdove_sim::testing::{SECOND_US, arrived, formed_with, reply, runs_all, seeds_at_least, whole};
use std::collections::BTreeMap;

/// Submits a command in a database. Returns the reply if it came at once.
fn submit_in(
    cluster: &mut Cluster,
    node: NodeId,
    database: u16,
    number: u64,
    args: &[&[u8]],
) -> Option<Vec<u8>> {
    let mut out = Vec::new();
    let submitted = cluster.input(node, |engine, now| {
        let map = MapId::of_database(database);
        let spread = engine.table().spread_of(map);
        let spec = command::resolve(args).expect("a command");
        let op = Op::new(spec, spread.partition(args[1]), map, Proto::Resp2, args);
        Some(engine.submit(now, RequestId { sink: 1, number }, &op, &mut out))
    });
    submitted.and_then(Submitted::outcome).map(|_| out)
}

/// Runs a command in a database.
fn call(cluster: &mut Cluster, node: NodeId, database: u16, number: u64, args: &[&[u8]]) -> String {
    let reply = submit_in(cluster, node, database, number, args);
    let reply = reply.unwrap_or_else(|| arrived(cluster, number).expect("an answer"));
    String::from_utf8_lossy(&reply).into_owned()
}

/// A database must not outgrow the free memory of the other nodes, because its replica could then not be rebuilt
/// after a crash.
#[test]
fn a_database_too_large_for_other_nodes_refuses_writes() {
    const DATABASE: u16 = 3;
    let config = EngineConfig { bytes_max: 40 << 20, ..EngineConfig::default() };
    let settings = ClusterSettings { partitions: 16, replicas: 2, min_copies: 2, survival: Survival::Auto };
    let (mut cluster, nodes) = formed_with(5, config, settings, 3);
    let slot = Spread { map: MapId::of_database(DATABASE), partitions: 16, groups: KeyGroups::NONE }
        .together()
        .expect("a slot");
    let holders = cluster.engine(nodes[0]).table().partitions[slot.partition(16).index()].clone();
    let spare = *nodes.iter().find(|node| !holders.holds(**node)).expect("one without a copy");
    cluster.input(spare, |engine, now| engine.admin(now).configure(|config| config.bytes_max = 4 << 20));
    cluster.run(2 * SECOND_US);

    let value = vec![b'v'; 10_000];
    let mut written = 0;
    let refusal = loop {
        let key = format!("k{written}");
        match call(&mut cluster, nodes[0], DATABASE, written, &[b"SET", key.as_bytes(), &value]) {
            reply if reply == "+OK\r\n" => written += 1,
            refusal => break refusal,
        }
        cluster.run(20_000);
    };
    assert!(refusal.starts_with("-OOM database 3 has outgrown its node"), "{refusal}");
    assert!((300..450).contains(&written), "{written} keys");
    cluster.run(SECOND_US / 2);
    let told = cluster.engine(spare).databases();
    let (load, node) = told.iter().find(|(load, _)| load.number == 3).expect("told by its primary");
    assert_eq!((*node, load.keys, load.is_tight()), (Some(holders.primary), written, true));
    // Other databases still accept writes, and the full database still accepts commands that need no memory.
    assert_eq!(call(&mut cluster, nodes[0], 0, 10_000, &[b"SET", b"k", b"v"]), "+OK\r\n");
    assert_eq!(call(&mut cluster, nodes[0], DATABASE, 10_001, &[b"GET", b"k0"]).len(), 10_010);

    cluster.crash(holders.primary);
    assert!(cluster.run_until(60 * SECOND_US, whole), "the database found no room");
    let live = cluster.live()[0];
    for number in 0..written {
        let reply =
            call(&mut cluster, live, DATABASE, 20_000 + number, &[b"GET", format!("k{number}").as_bytes()]);
        assert_eq!(reply.len(), 10_010, "{number}");
    }
}

/// The swaps of databases 1 and 2 that a client may see.
#[derive(Default)]
struct Swaps {
    /// The number of swaps that every read must reflect, because they were confirmed or an earlier read reflected
    /// them.
    seen: u64,
    /// The number of swaps that a read may reflect. It includes a swap that is still in progress.
    begun: u64,
    reads: u64,
}

impl Swaps {
    /// Checks the reply to a read of the key in `database`. `seen` is the value that `self.seen` had when the read
    /// began.
    fn check(&mut self, database: u16, seen: u64, reply: &[u8]) {
        if reply.starts_with(b"-") {
            return;
        }
        self.reads += 1;
        let value = |swaps: u64| if swaps.is_multiple_of(2) { database } else { 3 - database };
        let state =
            (seen..=self.begun).find(|&swaps| reply == format!("$1\r\n{}\r\n", value(swaps)).as_bytes());
        let state = state.unwrap_or_else(|| {
            panic!("database {database} after {seen} to {} swaps: {}", self.begun, reply.escape_ascii())
        });
        self.seen = self.seen.max(state);
    }
}

/// Repeatedly swaps two databases while nodes crash, and meanwhile reads a key of both databases at all nodes. All
/// reads must agree on when each swap happened.
#[test]
fn databases_are_never_seen_half_swapped() {
    let settings = ClusterSettings { partitions: 16, replicas: 3, min_copies: 2, survival: Survival::Auto };
    let (mut swapped, mut read) = (0, 0);
    for seed in seeds_at_least(4, 0..40) {
        let (lanes, lane_lag_us_max) = (1 + seed as usize % 4, seed % 3 * 20_000);
        let config = EngineConfig { lanes, lane_lag_us_max, ..EngineConfig::default() };
        let (mut cluster, nodes) = formed_with(seed, config, settings, 4);
        for database in [1, 2] {
            let value = [database as u8 + b'0'];
            let reply = call(&mut cluster, nodes[0], database, database.into(), &[b"SET", b"who", &value]);
            assert_eq!(reply, "+OK\r\n");
        }
        let (mut swaps, mut asked) = (Swaps::default(), None);
        // The reads in progress, each with its database and the number of swaps that it must reflect.
        let mut reads: BTreeMap<u64, (u16, u64)> = BTreeMap::new();
        for round in 0..1_500u64 {
            if [400, 900].contains(&round) {
                cluster.crash(cluster.live()[(seed + round) as usize % cluster.live().len()]);
            }
            let live = cluster.live();
            match asked {
                None if round % 40 == 0 => {
                    let node = live[(round / 40) as usize % live.len()];
                    let swap = cluster.input(node, |engine, now| engine.admin(now).swap([1, 2]).ok());
                    asked = swap.map(|swap| (node, swap));
                    swaps.begun += u64::from(asked.is_some());
                }
                // The requesting node has died, so it is unknown whether the swap will happen.
                Some((node, _)) if !live.contains(&node) => break,
                Some((node, swap)) if cluster.engine(node).table().swaps.get(&node) == Some(&swap) => {
                    (swaps.seen, asked) = (swaps.begun, None);
                }
                _ => {}
            }
            for &node in &live {
                let (number, database) = (100 + round * 8 + reads.len() as u64 % 8, 1 + (round % 2) as u16);
                if reads.contains_key(&number) {
                    continue;
                }
                match submit_in(&mut cluster, node, database, number, &[b"GET", b"who"]) {
                    Some(reply) => swaps.check(database, swaps.seen, &reply),
                    None => drop(reads.insert(number, (database, swaps.seen))),
                }
            }
            cluster.run(500);
            while let Some(&(_, request_id, _)) = cluster.replies.first() {
                let reply = reply(&mut cluster, request_id.number).expect("it is the first");
                if let Some((database, seen)) = reads.remove(&request_id.number) {
                    swaps.check(database, seen, &reply);
                }
            }
        }
        (swapped, read) = (swapped + swaps.seen, read + swaps.reads);
    }
    assert!((swapped > 400 && read > 50_000) || !runs_all(0..40), "{swapped} swaps, {read} reads");
}
