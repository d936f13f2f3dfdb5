//! Reads and writes of several keys, at real nodes with several threads. The simulator injects the faults.

use super::{MINUTE, block_on};
use futures_util::future::{try_join, try_join_all};
use ringdove::map::SetOptions;
use ringdove::types::Reply;
use ringdove::{Caller, Client, ClientConfig, Error, Map, Node};
use ringdove_testkit::cluster::Cluster;
use ringdove_testkit::process::Process;
use ringdove_testkit::resp::Resp;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;

const KEYS: [&str; 6] = ["a", "b", "c", "d", "e", "f"];
const ROUNDS: u32 = 150;

/// Each write gives all keys one value, or deletes them all, so every read must find them equal.
async fn keys_stay_equal<C: Caller>(map: Map<str, u32, C>) -> Result<(), Error> {
    let writes = try_join_all((0..4).map(async |writer| {
        for round in 0..ROUNDS {
            let value: u32 = round * 4 + writer;
            let entries = KEYS.map(|key| (key, &value));
            match value % 3 {
                0 => assert!([0, 6].contains(&map.delete_many(KEYS).await?)),
                1 => assert_eq!(map.set_many(entries, SetOptions::new()).await?, 6),
                _ => assert_eq!(map.set_many(entries, SetOptions::new().ttl(MINUTE)).await?, 6),
            }
        }
        Ok::<_, Error>(())
    }));
    let reads = try_join_all((0..4).map(async |_| {
        for _ in 0..ROUNDS {
            let values = map.get_many(KEYS).await?;
            assert!(values.iter().all(|value| *value == values[0]), "{values:?}");
        }
        Ok(())
    }));
    try_join(writes, reads).await.map(drop)
}

async fn a_key_that_came_and_went_repeats_a_transaction<C: Caller>(
    map: Map<str, u32, C>,
) -> Result<(), Error> {
    for (passing, expected) in [("other", 1), ("lock", 2)] {
        let runs = AtomicU32::new(0);
        let write = map.transaction(async |tx| {
            assert_eq!(tx.get(&map, "lock").await?, None);
            if runs.fetch_add(1, Relaxed) == 0 {
                map.set(passing, &1).await?;
                map.delete(passing).await?;
            }
            tx.put(&map, "result", &1)
        });
        write.await?;
        assert_eq!(runs.load(Relaxed), expected, "{passing}");
    }
    Ok(())
}

with_both!(a_key_that_came_and_went_repeats_a_transaction);

#[test]
fn a_single_node_with_several_threads_shows_no_mixture() {
    let _permit = ringdove_testkit::permits::permit();
    block_on(async {
        let node = Node::builder().ephemeral_ports().partitions(16).threads(3).start().await?;
        let client = Client::connect(ClientConfig::new([node.client_address().to_string()])).await?;
        try_join(keys_stay_equal(node.open("map").await?), keys_stay_equal(client.open("map").await?))
            .await?;
        Ok(())
    });
}

fn redis_clients_see_no_mixture(mut resp: Resp, writer: u32) {
    let keys: String = KEYS.join(" ");
    for round in 0..ROUNDS {
        let pairs: String = KEYS.map(|key| format!("{key} {writer}:{round}")).join(" ");
        assert_eq!(resp.words(&format!("MSET {pairs}")).unwrap(), Reply::Simple("OK".into()));
        let Reply::Array(values) = resp.words(&format!("MGET {keys}")).unwrap() else { panic!("no array") };
        assert!(values.iter().all(|value| *value == values[0]), "{values:?}");
        for name in ["EXISTS", "DEL"] {
            let count = resp.words(&format!("{name} {keys}")).unwrap();
            assert!(matches!(count, Reply::Integer(0 | 6)), "{name}: {count:?}");
        }
    }
}

#[test]
fn a_cluster_shows_no_mixture() {
    let cluster = Cluster::with_flags(3, &["--partitions", "16", "--threads", "2"]);
    std::thread::scope(|scope| {
        for node in 0..3 {
            let resp = cluster.connect(node);
            scope.spawn(move || redis_clients_see_no_mixture(resp, node as u32));
        }
        block_on(async {
            let client = Client::connect(ClientConfig::new([cluster.nodes[0].quic.to_string()])).await?;
            keys_stay_equal(client.open("map").await?).await?;
            Ok(a_key_that_came_and_went_repeats_a_transaction(client.open("locks").await?).await?)
        });
    });
}

#[test]
fn a_read_may_need_more_from_one_partition_than_fits_into_a_message() {
    let cluster = Cluster::with_flags(3, &["--partitions", "16"]);
    let (mut resp, member) = (cluster.connect(0), "m".repeat(38 << 20));
    for command in [["SET", "{t}a", &member], ["SET", "{t}b", &member], ["SET", "small", "m"]] {
        resp.call(&command).unwrap();
    }
    for node in 0..3 {
        let mut resp = cluster.connect(node);
        let lengths = |values: Vec<Reply>| {
            values.iter().map(|it| matches!(it, Reply::Bulk(it) if it.len() > 1)).collect()
        };
        let are_long: Result<Vec<bool>, Reply> = match resp.words("MGET {t}a small {t}b").unwrap() {
            Reply::Array(values) => Ok(lengths(values)),
            other => Err(other),
        };
        assert_eq!(are_long, Ok(vec![true, false, true]));
        // The command has run on its copies if it finds their type wrong.
        let union = resp.words("SUNION {t}a {t}b small").unwrap();
        assert!(matches!(&union, Reply::Error(text) if text.starts_with("WRONGTYPE")), "{union:?}");
    }
}

#[test]
fn a_script_lists_at_most_100000_keys() {
    let cluster = Cluster::with_flags(1, &[]);
    let mut resp = cluster.connect(0);
    let script = "local keys = redis.call('KEYS', 'k*') for _, key in ipairs(keys) do redis.call('DEL', key) end return #keys";
    for first in (0..=100_000).step_by(10_000) {
        let pairs: String = (first..(first + 10_000).min(100_001)).map(|it| format!(" k{it} 1")).collect();
        resp.words(&format!("MSET{pairs}")).unwrap();
    }
    let refusal = resp.call(&["EVAL", script, "0"]).unwrap();
    assert!(matches!(&refusal, Reply::Error(text) if text.contains("at most 100000 keys")), "{refusal:?}");
    let fewer = resp.call(&["EVAL", &script.replace("k*", "k9*"), "0"]).unwrap();
    assert_eq!(fewer, Reply::Integer(11_111));
}

#[test]
fn split_writes_need_no_transaction() {
    for (flags, is_split) in [(&["--split-writes"][..], true), (&[], false)] {
        let cluster = Cluster::with_flags(2, flags);
        let pairs: String = KEYS.map(|key| format!("{key} 1")).join(" ");
        assert_eq!(cluster.connect(0).words(&format!("MSET {pairs}")).unwrap(), Reply::Simple("OK".into()));
        block_on(async {
            let client = Client::connect(ClientConfig::new([cluster.nodes[0].quic.to_string()])).await?;
            let map: Map<str, u32, Client> = client.open_unnamed().await?;
            assert_eq!(map.delete_many(KEYS).await?, 6);
            assert_eq!(map.set_many(KEYS.map(|key| (key, &2)), SetOptions::new()).await?, 6);
            assert_eq!(map.get_many(KEYS).await?, [Some(2); 6]);
            Ok(())
        });
        let committed: u64 = cluster.nodes.iter().map(transactions).sum();
        assert_eq!(committed == 0, is_split, "{committed} transactions");
    }
}

/// The number of distributed transactions that a node has committed.
fn transactions(node: &Process) -> u64 {
    let metrics = ringdove_testkit::http::get(node.admin, "/metrics").unwrap().body;
    let count = |line: &str| line.strip_prefix("ringdove_events_total{kind=\"transactions\"} ")?.parse().ok();
    metrics.lines().find_map(count).expect(&metrics)
}
