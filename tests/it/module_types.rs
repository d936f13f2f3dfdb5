//! JSON documents and Bloom filters in the Rust API and in backups.

use crate::backups::restored;
use ringdove::codec::Json;
use ringdove::{Client, ClientConfig, Error, Map};
use ringdove_testkit::cluster::Cluster;
use ringdove_testkit::program::ringdove;
use serde::{Deserialize, Serialize};
use serde_json::json;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct Cart {
    owner: String,
    counts: Vec<i64>,
}

async fn use_handles(map: &Map<str, u32, Client, Json>) -> Result<(), Error> {
    let cart = map.document::<Cart, _>("cart")?;
    assert_eq!((cart.get().await?, cart.select::<i64>("$..*").await?), (None, vec![]));
    cart.set(&Cart { owner: "ann".into(), counts: vec![1, 2] }).await?;
    assert_eq!(cart.push("$.*", &3).await?, [None, Some(3)]);
    assert_eq!(cart.increment("$.counts[1:]", 10).await?, [Some(12), Some(13)]);
    assert_eq!([cart.set_at("$.note", "n").await?, cart.set_at("$.no.note", "n").await?], [true, false]);
    assert!(cart.merge("$", &json!({ "owner": "bob", "note": null })).await?);
    assert_eq!((cart.remove("$.counts[0]").await?, cart.select::<String>("$.note").await?), (1, vec![]));
    assert_eq!(cart.get().await?, Some(Cart { owner: "bob".into(), counts: vec![12, 13] }));
    assert!(matches!(cart.select::<u8>("$.owner").await, Err(Error::Decode(_))));
    assert!(matches!(cart.select::<u8>("owner").await, Err(Error::Encode(_))));

    let seen = map.bloom_filter::<str, _>("seen")?;
    assert_eq!([seen.reserve(0.001, 1_000_000).await?, seen.reserve(0.5, 1).await?], [true, false]);
    assert_eq!((seen.insert("a").await?, seen.insert_many(["a", "b"]).await?), (true, vec![false, true]));
    assert_eq!((seen.may_contain("c").await?, seen.count().await?), (false, 2));
    assert_eq!(map.bloom_filter::<str, _>("cart")?.insert("a").await, Err(Error::WrongType));
    Ok(())
}

#[tokio::test(flavor = "multi_thread")]
async fn documents_and_filters_have_handles_and_survive_a_backup() -> Result<(), Error> {
    let (cluster, directory) = (Cluster::start(2), tempfile::tempdir().unwrap());
    let open = async |address: String| {
        Client::connect(ClientConfig::new([address])).await?.open::<str, u32>("shop").await
    };
    let (address, file) = (cluster.nodes[0].quic.to_string(), directory.path().join("backup.rdb"));
    let map = open(address.clone()).await?;
    use_handles(&map).await?;
    let large = Cart { owner: "é".repeat(50_000), counts: (0..50_000).collect() };
    map.document("large")?.set(&large).await?;

    assert!(
        ringdove().arg("backup").arg(&file).args(["--quic", &address]).output().unwrap().status.success()
    );
    let node = restored(&file);
    let map = open(node.quic.to_string()).await?;
    assert!(map.document("large")?.get().await? == Some(large));
    assert_eq!(
        map.bloom_filter::<str, _>("seen")?.may_contain_many(["a", "b", "c"]).await?,
        [true, true, false]
    );
    Ok(())
}
