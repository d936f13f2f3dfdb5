//! Transactions.

use super::{MINUTE, block_on, start};
use futures_util::future::{try_join, try_join_all};
use ringdove::codec::{Binary, Json};
use ringdove::config::NodeConfig;
use ringdove::error::WriteOutcome;
use ringdove::map::TimeToLive;
use ringdove::{Caller, Client, ClientConfig, Error, Map, Node, NodeBuilder};
use ringdove_core::ids::MapId;
use ringdove_server::admin_http::Health;
use ringdove_testkit::cluster::Cluster;
use ringdove_testkit::permits::permit;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU32};
use std::time::{Duration, Instant};

#[derive(Debug, PartialEq)]
enum Failure {
    Unbalanced,
    Store(Error),
}

impl From<Error> for Failure {
    fn from(error: Error) -> Failure {
        Failure::Store(error)
    }
}

async fn transfer<C: Caller>(accounts: &Map<str, i64, C>, from: &str, to: &str) -> Result<(), Error> {
    accounts
        .transaction(async |tx| {
            let (source, target) = try_join(tx.get(accounts, from), tx.get(accounts, to)).await?;
            tx.put(accounts, from, &(source.unwrap_or(0) - 1))?;
            tx.put(accounts, to, &(target.unwrap_or(0) + 1))
        })
        .await
}

async fn use_transactions<C: Caller>(
    accounts: Map<str, i64, C>,
    notes: Map<str, Vec<u8>, C, Binary>,
) -> Result<(), Error> {
    // A transaction sees its own writes, and others see them only after the commit.
    notes.set("old", &b"x".to_vec()).await?;
    let written = accounts.transaction(async |tx| {
        tx.put(&accounts, "a", &0)?;
        tx.put_with_ttl(&notes, "new", &b"y".to_vec(), MINUTE)?;
        tx.delete(&notes, "old")?;
        Ok((tx.get(&accounts, "a").await?, tx.get(&notes, "old").await?, accounts.get("a").await?))
    });
    assert_eq!(written.await?, (Some(0), None, None));
    assert_eq!(notes.get_many(["old", "new"]).await?, [None, Some(b"y".to_vec())]);
    assert!(matches!(notes.ttl("new").await?, TimeToLive::For(_)));

    try_join_all((0..8).map(|_| transfer(&accounts, "a", "b"))).await?;
    assert_eq!(accounts.get_many(["a", "b"]).await?, [Some(-8), Some(8)]);

    // Neither a result nor an error that stems from an inconsistent snapshot is returned.
    for fails in [false, true] {
        let runs = AtomicU32::new(0);
        let sum = accounts.try_transaction(async |tx| {
            let a = tx.get(&accounts, "a").await?;
            if runs.fetch_add(1, Relaxed) == 0 {
                transfer(&accounts, "a", "b").await?;
            }
            let sum: i64 = a.into_iter().chain(tx.get(&accounts, "b").await?).sum();
            if fails && sum != 0 { Err(Failure::Unbalanced) } else { Ok(sum) }
        });
        assert_eq!((sum.await, runs.load(Relaxed)), (Ok(0), 2));
    }

    // No write is applied if the closure fails, or if another write cannot be applied.
    let failed = accounts.try_transaction(async |tx| {
        tx.put(&accounts, "c", &1)?;
        Err::<(), _>(Failure::Unbalanced)
    });
    assert_eq!(failed.await, Err(Failure::Unbalanced));
    let _lock = notes.try_lock("locked", MINUTE).await?;
    for (key, bytes, ttl) in [("locked", 1, MINUTE), ("large", 5_000, MINUTE), ("endless", 1, Duration::MAX)]
    {
        let result = accounts.transaction(async |tx| {
            tx.put(&accounts, key, &1)?;
            tx.put_with_ttl(&notes, key, &vec![0; bytes], ttl)
        });
        let result = result.await.map_err(|error| error.write_outcome());
        let expected = if key == "endless" { (Ok(()), true) } else { (Err(WriteOutcome::NotDone), false) };
        assert_eq!((result, accounts.contains(key).await?), expected, "{key}");
    }
    assert_eq!(accounts.get("c").await?, None);

    let leaked = accounts.transaction(async |tx| Ok(tx)).await?;
    assert!(leaked.put(&accounts, "c", &1).is_err());
    Ok(())
}

fn with_short_values() -> NodeBuilder {
    let mut config = NodeConfig::default();
    config.limits.value_bytes_max = 4_096;
    Node::builder().config(config)
}

with_both!(transactions_are_atomic, with_short_values(), |caller| {
    use_transactions(caller.open("map").await?, caller.open_unnamed().codec(Binary).await?).await
});

#[test]
fn transactions_reach_databases_but_no_reserved_map() {
    let _permit = permit();
    block_on(async {
        let (node, client) = start(with_short_values()).await?;
        use_transactions(
            client.open("map").await?,
            Map::with_id(client.clone(), MapId::of_database(3), Binary),
        )
        .await?;

        let reserved: Map<str, i64, Client> = Map::with_id(client.clone(), MapId::TRANSACTIONS, Json);
        assert_eq!(reserved.set("k", &1).await, Err(Error::UnknownMap));
        assert_eq!(client.transaction(async |tx| tx.put(&reserved, "k", &1)).await, Err(Error::UnknownMap));
        let id: String = MapId::TRANSACTIONS.0.to_string();
        let commit = ["RD.TX", "RUN", "ALL", "0", "", "4", &id, "SET", "k", "v"].map(str::as_bytes);
        assert!(matches!(client.command(&commit).await, Err(Error::Command(_))));
        assert!(matches!(node.command(&commit).await, Err(Error::Command(_))));
        Ok(())
    });
}

#[test]
fn a_transaction_that_always_conflicts_gives_up() {
    let _permit = permit();
    block_on(async {
        let node = Node::builder().ephemeral_ports().partitions(4).start().await?;
        let numbers = node.open::<str, u32>("numbers").await?;
        let result = node.transaction(async |tx| {
            let runs: u32 = tx.get(&numbers, "runs").await?.unwrap_or(0);
            numbers.set("runs", &(runs + 1)).await?;
            tx.put(&numbers, "result", &1)
        });
        assert_eq!(result.await, Err(Error::Conflict { attempts: 100 }));
        assert_eq!(numbers.get_many(["runs", "result"]).await?, [Some(100), None]);
        Ok(())
    });
}

/// Makes transfers between two accounts of its own until `is_done`, and checks that each took effect once.
async fn keep_transferring<C: Caller>(
    accounts: Map<str, i64, C>,
    name: String,
    (total, is_done): (&AtomicU32, &AtomicBool),
) -> Result<(), Error> {
    let (from, to, mut count) = (format!("{name}:from"), format!("{name}:to"), 0);
    while count == 0 || !is_done.load(Relaxed) {
        match transfer(&accounts, &from, &to).await {
            Ok(()) => count += 1,
            Err(error) => assert_eq!(error.write_outcome(), WriteOutcome::NotDone, "{name}: {error}"),
        }
        total.fetch_add(1, Relaxed);
    }
    assert_eq!(accounts.get_many([&*from, &*to]).await?, [Some(-count), Some(count)], "{name}");
    Ok(())
}

#[test]
fn commits_take_effect_once_when_their_coordinator_dies() {
    let mut cluster = Cluster::with_flags(3, &["--partitions", "16"]);
    block_on(async {
        let seed: String = cluster.nodes[0].quic.to_string();
        let node = Node::builder().ephemeral_ports().partitions(16).seed(&seed)?.start().await?;
        let client = Client::connect(ClientConfig::new([seed]).deadline(MINUTE)).await?;
        let started = Instant::now();
        while cluster.status().members.len() < 4 || cluster.status().health != Health::Healthy {
            assert!(started.elapsed() < MINUTE, "{:?}", cluster.status());
            tokio::time::sleep(Duration::from_millis(50)).await;
        }
        let (total, is_done) = (AtomicU32::new(0), AtomicBool::new(false));
        let progress = (&total, &is_done);
        let (at_node, at_client) = (node.open_unnamed().await?, client.open_unnamed().await?);
        let embedded =
            (0..32).map(|it| keep_transferring(at_node.clone(), format!("embedded{it}"), progress));
        let remote = (0..32).map(|it| keep_transferring(at_client.clone(), format!("remote{it}"), progress));
        let kill = async {
            while total.load(Relaxed) < 300 {
                tokio::time::sleep(Duration::from_millis(5)).await;
            }
            cluster.nodes[2].kill();
            is_done.store(true, Relaxed);
            Ok(())
        };
        try_join(try_join(try_join_all(embedded), try_join_all(remote)), kill).await?;
        Ok(())
    });
}
