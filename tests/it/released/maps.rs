//! Every operation of versions 0.1.0 to 0.2.0 on maps, through the client and through a node in this process.

use super::{atomic, collections, old_maps, open_maps, streams};
use ringdove::codec::Binary;
use ringdove::config::NodeConfig;
use ringdove::embed::LocalCaller;
use ringdove::map::{
    FencingToken, Inserted, Lock, MapOptions, Scan, SetOptions, SetOutcome, TimeToLive, Versioned,
};
use ringdove::types::{
    Addresses, ClusterView, Incarnation, MapDefaults, MapId, NodeId, PartitionId, Reply, Secret, SecretError,
    Slot, TableVersion, TlsError, Trust, Version,
};
use ringdove::{Caller, Client, ClientConfig, Error, Event, Map, Message, Node, NodeBuilder, Subscription};
use ringdove_testkit::permits::permit;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

const HOUR: Duration = Duration::from_secs(3_600);

async fn read_and_write<C: Caller>(map: Map<str, u64, C>) -> Result<(), Error> {
    let nothing: () = map.set("a", &1).await?;
    assert_eq!(nothing, ());
    let value: Option<u64> = map.get("a").await?;
    assert_eq!((value, map.get_fenced("a").await?), (Some(1), Some(1)));
    let found: Option<Versioned<u64>> = map.get_versioned("a").await?;
    let Versioned { value, version } = found.expect("it was set");
    let swapped: Option<Version> = map.compare_and_swap("a", Some(version), &(value + 1), None).await?;
    assert!(swapped > Some(version) && map.compare_and_swap("a", None, &9, Some(HOUR)).await?.is_none());
    let both: Vec<Option<u64>> = map.get_many(["a", "b"]).await?;
    assert_eq!(both, [Some(2), None]);
    let is_there: (bool, bool) = (map.contains("a").await?, map.contains("b").await?);
    assert_eq!(is_there, (true, false));

    let options = SetOptions::new().ttl(HOUR).only_if_present().return_old();
    let SetOutcome { written, old } = map.set_with("a", &3, options).await?;
    assert_eq!((written, old), (true, Some(2)));
    let at = SystemTime::now() + HOUR;
    assert!(!map.set_with("a", &4, SetOptions::new().only_if_absent().expire_at(at)).await?.written);
    assert!(map.set_with("a", &4, SetOptions::new().keep_ttl()).await?.written);
    assert!(matches!(map.ttl("a").await?, TimeToLive::For(left) if left <= HOUR));
    let changed: [bool; 4] = [
        map.persist("a").await?,
        map.persist("a").await?,
        map.expire("a", HOUR).await?,
        map.expire_at("a", at).await?,
    ];
    assert_eq!(changed, [true, false, true, true]);
    assert_eq!(map.ttl("b").await?, TimeToLive::NoEntry);

    let Inserted { value, version: _, inserted } = map.get_or_insert("a", &9).await?;
    assert_eq!((value, inserted), (4, false));
    assert!(map.get_or_insert_with_ttl("b", &9, HOUR).await?.inserted);
    let written: u64 = map.set_many([("c", &1), ("d", &2)], SetOptions::new()).await?;
    let deleted: (bool, u64) = (map.delete("c").await?, map.delete_many(["c", "d"]).await?);
    assert_eq!((written, deleted), (2, (true, 1)));
    let count: u64 = map.len().await?;
    assert_eq!(count, 2);

    let mut scan: Scan<str, C> = map.scan().matching("?").page_size(10);
    let mut keys: Vec<String> = Vec::new();
    while let Some(page) = scan.next_page().await? {
        keys.extend(page);
    }
    keys.sort();
    assert_eq!(keys, ["a", "b"]);
    map.clear().await?;
    let is_empty: bool = map.is_empty().await?;
    assert!(is_empty);
    Ok(())
}

async fn count_and_lock<C: Caller>(map: Map<String, i64, C>) -> Result<(), Error> {
    let sum: i64 = map.increment("n", 41).await?;
    assert_eq!((sum, map.get("n").await?), (41, Some(41)));

    let lock: Option<Lock<C>> = map.try_lock("door", HOUR).await?;
    let lock = lock.expect("it is free");
    let token: FencingToken = lock.token();
    assert!(map.try_lock("door", HOUR).await?.is_none());
    assert!(map.lock("door", HOUR, Duration::from_millis(20)).await?.is_none());
    assert!(lock.extend(HOUR).await?);
    let released: bool = lock.unlock().await?;
    let next = map.lock("door", HOUR, HOUR).await?.expect("it is free");
    assert!(released && next.token() > token);
    Ok(())
}

/// The command's name is the first argument; error replies are returned as errors.
async fn run_commands<C: Caller>(caller: C, bytes: Map<[u8], Vec<u8>, C, Binary>) -> Result<(), Error> {
    bytes.set(&b"\0"[..], &b"x".to_vec()).await?;
    let reply: Reply = caller.call(MapId(0), &[b"GET", b"\0"]).await?;
    assert_eq!(reply, Reply::Bulk(b"x".to_vec()));
    assert!(matches!(caller.call(MapId(0), &[b"INCR", b"\0"]).await, Err(Error::Command(_))));
    Ok(())
}

async fn hear(subscription: &mut Subscription) -> (String, Option<String>, String) {
    let text = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    match tokio::time::timeout(Duration::from_secs(60), subscription.next()).await {
        Ok(Some(Event::Message(Message { channel, pattern, payload }))) => {
            (text(&channel), pattern.as_deref().map(text), text(&payload))
        }
        other => panic!("{other:?}"),
    }
}

async fn use_node(node: &Node) -> Result<(), Error> {
    let Addresses { node: _, name, quic, resp, admin }: &Addresses = node.addresses();
    let seed: SocketAddr = node.client_address();
    assert!(name == "one" && seed == *quic && resp != admin);
    let map: Map<str, u64, LocalCaller> = node.open("by the node").await?;
    read_and_write(map).await?;
    let options = MapOptions { ttl: Some(HOUR), ..MapOptions::default() };
    let mortal: Map<u64, String, LocalCaller> = node.open("mortal").options(options).await?;
    mortal.set(&1, &"x".to_owned()).await?;
    assert!(matches!(mortal.ttl(&1).await?, TimeToLive::For(_)));
    count_and_lock(node.open_unnamed().await?).await?;
    collections::use_all(node.open("collections of the node").await?).await?;
    let bytes: Map<[u8], Vec<u8>, LocalCaller, Binary> = node.open_unnamed().codec(Binary).await?;
    let reply: Reply = node.command(&[b"SET", b"k", b"v"]).await?;
    assert_eq!((reply.error(), bytes.get(&b"k"[..]).await?), (None, Some(b"v".to_vec())));
    let members: usize = node.members().await;
    assert_eq!(members, 1);
    let mut channels: Subscription = node.subscribe(["news"]).await?;
    let mut patterns: Subscription = node.subscribe_patterns(["n*"]).await?;
    let receivers: u64 = node.publish("news", "hello").await?;
    assert_eq!(receivers, 2);
    assert_eq!(hear(&mut channels).await, ("news".to_owned(), None, "hello".to_owned()));
    assert_eq!(hear(&mut patterns).await.1, Some("n*".to_owned()));
    Ok(())
}

async fn use_client(client: Client) -> Result<(), Error> {
    let map: Map<str, u64, Client> = client.open("by the client").await?;
    // Handles and their futures can be sent to other threads.
    tokio::spawn(read_and_write(map)).await.expect("no panic")?;
    tokio::spawn(collections::use_all(client.open("collections of the client").await?))
        .await
        .expect("no panic")?;
    let defaults = MapDefaults { ttl_ms: 0, idle_ms: 0, bytes_max: 0 };
    let id: MapId = client.open_map("by the client", defaults).await?;
    let again: Map<str, u64, Client> = client.open("by the client").options(MapOptions::default()).await?;
    assert_eq!(again.id(), id);
    streams::use_all(&again).await?;
    atomic::run_scripts(&client, &again).await?;
    atomic::run_transaction(&client, &again).await?;
    open_maps::use_all(&client).await?;
    old_maps::read_all(&client).await?;
    client.command(&[b"FLUSHDB"]).await?;
    count_and_lock(client.open_unnamed().await?).await?;
    run_commands(client.clone(), client.open_unnamed().codec(Binary).await?).await?;
    let mut channels: Subscription = client.subscribe(["mail"]).await?;
    let mut patterns: Subscription = client.subscribe_patterns([b"m*"]).await?;
    let receivers: u64 = client.publish("mail", b"hello").await?;
    assert_eq!(receivers, 2);
    assert_eq!(
        (hear(&mut channels).await.2, hear(&mut patterns).await.2),
        ("hello".to_owned(), "hello".to_owned())
    );

    let view: Arc<ClusterView> = client.view().await?;
    let (life, version): (Incarnation, TableVersion) = (view.incarnation(), view.version());
    let partition: PartitionId = view.partition_of(Slot::of(b"key"));
    let primary: Option<(NodeId, SocketAddr)> =
        view.primary(partition).map(|member| (member.node, member.quic));
    assert_eq!((view.partition_count(), view.members().len()), (8, 1));
    assert!(primary.is_some());
    assert!(life.0 > 0 && version.0 > 0 && !view.supersedes(&view));
    Ok(())
}

#[test]
fn programs_use_nodes_clients_and_maps() {
    let _permit = permit();
    let file = tempfile::NamedTempFile::new().expect("a file");
    std::fs::write(file.path(), "correct horse battery staple").expect("a file");
    let runtime = tokio::runtime::Runtime::new().expect("a runtime");
    runtime.block_on(async {
        let builder: NodeBuilder = Node::builder()
            .config(NodeConfig { opens_resp: true, ..NodeConfig::default() })
            .ephemeral_ports();
        let builder: Result<NodeBuilder, SecretError> =
            builder.cluster("doves").name("one").zone("z").secret_file(file.path());
        let builder = builder.expect("a secret").partitions(8).max_memory(64 << 20).threads(2);
        let node = builder.start().await.expect("a node");
        use_node(&node).await.expect("all of it works");

        let secret = Secret::from_file(file.path()).expect("a secret");
        let config: ClientConfig = ClientConfig::new([node.client_address().to_string()]);
        let config: Result<ClientConfig, TlsError> = config.secret(&secret);
        let config =
            config.expect("trust").deadline(Duration::from_secs(60)).connect_timeout(Duration::from_secs(20));
        let config =
            config.silence_max(Duration::from_secs(20)).in_flight_max(100).in_flight_bytes_max(1 << 20);
        let config: ClientConfig = config.trust(Trust::from_secret(&secret).expect("trust"));
        let config: ClientConfig = config.zone(String::from("elsewhere")).zone("z");
        let client: Result<Client, Error> = Client::connect(config).await;
        use_client(client.expect("a client")).await.expect("all of it works");

        let has_handed_over: bool = node.shutdown().await;
        assert!(has_handed_over, "it is alone");
    });
}
