//! A tour of the QUIC client: values, options, versions, counters, locks, scans.
//!
//! ```text
//! cargo run --example quic_client
//! ```
//!
//! By default, the example starts its own node. With `-- --seed HOST:PORT`, it connects to the cluster at
//! that address instead. Set `RINGDOVE_SECRET` if that cluster has a secret.

use ringdove::Node;
use ringdove::client::{Client, ClientConfig};
use ringdove::codec::Utf8;
use ringdove::map::{JsonMap, SetOptions};
use ringdove::types::Secret;
use serde::{Deserialize, Serialize};
use std::error::Error;
use std::time::Duration;

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct City {
    name: String,
    people: u32,
}

#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), Box<dyn Error>> {
    let (config, node) = config().await?;
    let client = Client::connect(config).await?;
    let view = client.view().await?;
    println!("{} members, {} partitions", view.members().len(), view.partition_count());

    // A named map is a separate namespace. Its values can have any type that serde supports, and are stored as JSON.
    let cities: JsonMap<str, City> = client.open("cities").await?;
    cities.clear().await?;
    cities.set("fr/paris", &City { name: "Paris".into(), people: 2_100_000 }).await?;
    let first = SetOptions::new().only_if_absent().ttl(Duration::from_secs(60));
    let lyon = City { name: "Lyon".into(), people: 520_000 };
    println!("Lyon is new: {}", cities.set_with("fr/lyon", &lyon, first).await?.written);
    println!("Lyon lives: {:?}", cities.ttl("fr/lyon").await?);

    // Compare-and-swap writes the value only if the key has not changed since it was read.
    if let Some(mut paris) = cities.get_versioned("fr/paris").await? {
        paris.value.people += 1;
        let swapped = cities.compare_and_swap("fr/paris", Some(paris.version), &paris.value, None);
        let swapped = swapped.await?.is_some();
        println!("Paris has {} people, swapped: {swapped}", paris.value.people);
    }
    println!("known: {:?}", cities.get_many(["fr/paris", "fr/nice", "fr/lyon"]).await?);

    let mut scan = cities.scan().matching("fr/*");
    while let Some(keys) = scan.next_page().await? {
        keys.iter().for_each(|key| println!("scanned {key}"));
    }

    // A lock has a lease and a fencing token, which increases with each holder. Pass the token to the
    // protected resource, so that the resource can reject earlier holders.
    if let Some(lock) = cities.try_lock("census", Duration::from_secs(5)).await? {
        println!("locked with token {}", lock.token());
        lock.unlock().await?;
    }

    // The unnamed map is what Redis clients see: after this, `redis-cli get greeting` works.
    let texts = client.open_unnamed::<str, String>().codec(Utf8).await?;
    texts.set("greeting", &"hello over QUIC".to_owned()).await?;
    println!("visits so far: {}", client.open_unnamed::<str, u64>().await?.increment("visits", 1).await?);
    if let Some(node) = node {
        node.shutdown().await;
    }
    Ok(())
}

/// Returns the client configuration for `--seed`. Without that option, starts a node and returns it too.
async fn config() -> Result<(ClientConfig, Option<Node>), Box<dyn Error>> {
    let mut args = std::env::args().skip(1);
    let seed = match (args.next().as_deref(), args.next(), args.next()) {
        (None, None, None) => {
            let node = Node::builder().ephemeral_ports().start().await?;
            let config = ClientConfig::new([node.client_address().to_string()]);
            return Ok((config, Some(node)));
        }
        (Some("--seed"), Some(seed), None) => seed,
        _ => return Err("usage: quic_client [--seed HOST:PORT]".into()),
    };
    let config = ClientConfig::new([seed]);
    match std::env::var("RINGDOVE_SECRET") {
        Ok(secret) => Ok((config.secret(&Secret::new(secret)?)?, None)),
        Err(_) => Ok((config, None)),
    }
}
