//! Maps with codecs, loads, watches and locks.

use super::{MINUTE, MOMENT, block_on, start};
use futures_util::future::{join_all, try_join_all};
use futures_util::{FutureExt, StreamExt, TryStreamExt};
use ringdove::codec::{Codec, Encoding, Json, Postcard, Utf8};
use ringdove::map::{JsonKey, LoadOptions, MapOptions, SetOptions, StreamId, TimeToLive};
use ringdove::{Caller, Client, ClientConfig, Error, Event, JsonMap, Node, Script};
use ringdove_core::resp::Reply;
use ringdove_testkit::permits::permit;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::borrow::Cow;
use std::future::pending;
use std::sync::atomic::AtomicU32;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::{sleep, timeout};

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Account {
    user: u32,
    admin: u32,
}

#[derive(Debug, PartialEq, Serialize, Deserialize)]
struct LaterAccount {
    admin: u32,
    #[serde(default)]
    logins: u32,
}

with_both!(
    integers_and_collections_are_json,
    one_of_many_callers_loads,
    a_load_replaces_no_later_write,
    an_unreadable_entry_is_loaded_again_on_request,
    a_watch_follows_writes_and_expiry,
    a_guard_renews_its_lease_and_reports_its_loss,
    a_dropped_wait_takes_nothing,
    transactions_change_collections
);

async fn integers_and_collections_are_json<C: Caller + 'static>(
    map: JsonMap<str, u64, C>,
) -> Result<(), Error> {
    map.set("home", &41).await?;
    assert_eq!((map.increment("home", 1).await?, map.get("home").await?), (42, Some(42)));
    let hash = map.hash::<str, i64, _>("hash")?;
    assert_eq!((hash.increment("a", -3).await?, hash.get("a").await?), (-3, Some(-3)));

    let (old, later) = (Account { user: 7, admin: 0 }, LaterAccount { admin: 0, logins: 0 });
    map.list("list")?.push_back(&old).await?;
    map.stream("stream")?.add(&old).await?;
    map.set_of::<JsonKey<Account>, _>("set")?.insert(&JsonKey(old.clone())).await?;
    assert_eq!(map.list::<LaterAccount, _>("list")?.get(0).await?.as_ref(), Some(&later));
    assert_eq!(map.stream::<LaterAccount, _>("stream")?.range(.., 1).await?[0].value.as_ref(), Ok(&later));
    assert_eq!(map.set_of::<JsonKey<LaterAccount>, _>("set")?.members().await?, [JsonKey(later)]);
    let fields =
        map.stream_of_fields("stream")?.read_within(StreamId::MIN, 1, MINUTE).await?.remove(0).value?;
    assert_eq!(fields.get("value"), Some(&br#"{"user":7,"admin":0}"#[..]));
    assert!(matches!(map.list("list")?.push_back(&f64::NAN).await, Err(Error::Encode(_))));

    let promote = Script::new("local it = cjson.decode(ARGV[1]) it.admin = 1 return cjson.encode(it)");
    assert_eq!(map.script(&promote).value(&old).run_for_value().await?, Some(Account { user: 7, admin: 1 }));

    let mut keys: Vec<String> = map.scan().page_size(1).try_collect().await?;
    keys.sort();
    assert_eq!(keys, ["hash", "home", "list", "set", "stream"]);
    Ok(())
}

async fn one_of_many_callers_loads<C: Caller + 'static>(map: JsonMap<str, u32, C>) -> Result<(), Error> {
    // The load takes several leases, and there are more callers than the client may have commands in flight.
    let (loads, options) = (AtomicU32::new(0), LoadOptions::new(MINUTE).lease(Duration::from_secs(2)));
    let load = async || {
        sleep(Duration::from_secs(3)).await;
        loads.fetch_add(1, Relaxed) + 7
    };
    assert_eq!(try_join_all((0..100).map(|_| map.get_or_load("slow", options, load))).await?, [7; 100]);
    assert!(loads.load(Relaxed) == 1 && matches!(map.ttl("slow").await?, TimeToLive::For(_)));

    // Two loaders fail, and a third succeeds.
    let attempts = AtomicU32::new(0);
    let flaky = async || Some(attempts.fetch_add(1, Relaxed)).filter(|&it| it == 2).ok_or(Error::TryAgain);
    let results = join_all((0..10).map(|_| map.try_get_or_load("flaky", MINUTE, flaky))).await;
    assert_eq!((results.iter().filter(|result| **result == Ok(2)).count(), attempts.load(Relaxed)), (8, 3));

    // The successor of a dropped loader does not have to wait for its lease.
    let ((started, start), endless) = (oneshot::channel(), LoadOptions::new(MINUTE).lease(10 * MINUTE));
    let dropped = map.get_or_load("dropped", endless, async || {
        started.send(()).expect("a receiver");
        pending().await
    });
    tokio::select! {
        _ = dropped => unreachable!("the loader never ends"),
        _ = start => {}
    }
    assert_eq!(map.get_or_load("dropped", MINUTE, async || 3).await?, 3);
    Ok(())
}

async fn a_load_replaces_no_later_write<C: Caller + 'static>(map: JsonMap<str, u32, C>) -> Result<(), Error> {
    let overtaken = map.try_get_or_load("set", MINUTE, async || map.set("set", &2).await.map(|()| 1));
    assert_eq!((overtaken.await?, map.get("set").await?), (2, Some(2)));
    let deleted = map.try_get_or_load("deleted", MINUTE, async || map.delete("deleted").await.map(u32::from));
    assert_eq!((deleted.await?, map.get("deleted").await?), (0, None));
    let read = map.try_get_or_load("read", MINUTE, async || map.contains("read").await.map(u32::from));
    assert_eq!((read.await?, map.get("read").await?), (0, Some(0)));
    Ok(())
}

async fn an_unreadable_entry_is_loaded_again_on_request<C: Caller + 'static>(
    old: JsonMap<str, u32, C>,
) -> Result<(), Error> {
    let (new, options) =
        (old.with_unchecked_codec::<[u32; 2], _>(Json), LoadOptions::new(MINUTE).reload_unreadable());
    old.set_many([("key", &1), ("set", &1), ("old", &1)], SetOptions::new()).await?;
    let refused = new.get_or_load("key", MINUTE, async || unreachable!()).await;
    assert!(
        matches!(&refused, Err(Error::Decode(text)) if text.contains("reload_unreadable")),
        "{refused:?}"
    );

    let loads = AtomicU32::new(0);
    let load = async || [loads.fetch_add(1, Relaxed), 7];
    assert_eq!(try_join_all((0..50).map(|_| new.get_or_load("key", options, load))).await?, [[0, 7]; 50]);
    assert!(loads.load(Relaxed) == 1 && matches!(new.ttl("key").await?, TimeToLive::For(_)));

    // A write during the load wins, whether or not the caller can read its value.
    let overtaken =
        new.try_get_or_load("set", options, async || new.set("set", &[2, 2]).await.map(|()| [3, 3]));
    assert_eq!((overtaken.await?, new.get("set").await?), ([2, 2], Some([2, 2])));
    let overtaken = new.try_get_or_load("old", options, async || old.set("old", &2).await.map(|()| [3, 3]));
    assert_eq!((overtaken.await?, old.get("old").await?), ([3, 3], Some(2)));

    // The caller waits for the loader of an earlier deployment.
    let (started, start) = oneshot::channel();
    let earlier = old.get_or_load("mixed", MINUTE, async || {
        started.send(()).expect("a receiver");
        sleep(MOMENT).map(|()| 1).await
    });
    let later = async {
        start.await.expect("a loader");
        new.get_or_load("mixed", options, async || [4, 4]).await
    };
    assert_eq!((tokio::try_join!(earlier, later)?, new.get("mixed").await?), ((1, [4, 4]), Some([4, 4])));

    old.list("list")?.push_back(&1).await?;
    assert_eq!(new.get_or_load("list", options, load).await, Err(Error::WrongType));
    Ok(())
}

async fn a_watch_follows_writes_and_expiry<C: Caller + 'static>(
    map: JsonMap<str, u32, C>,
) -> Result<(), Error> {
    let mut watches: Vec<_> = (0..50).map(|_| map.watch("key")).collect::<Result<_, _>>()?;
    for watch in &mut watches {
        assert_eq!(watch.next().await, Some(Ok(None)));
        assert_eq!(watch.next().now_or_never(), None);
    }
    for value in 1..=20 {
        map.set("key", &value).await?;
    }
    for watch in &mut watches {
        let before: Vec<_> =
            watch.try_take_while(|value| std::future::ready(Ok(*value != Some(20)))).try_collect().await?;
        assert!(before.is_sorted(), "{before:?}");
    }

    let mut watch = watches.swap_remove(0);
    map.set_with("key", &21, SetOptions::new().ttl(4 * MOMENT)).await?;
    while watch.next().await != Some(Ok(None)) {}
    map.list("key")?.push_back(&1).await?;
    assert_eq!(watch.next().await, Some(Err(Error::WrongType)));
    map.set("key", &22).await?;
    assert_eq!(watch.next().await, Some(Ok(Some(22))));
    Ok(())
}

async fn a_guard_renews_its_lease_and_reports_its_loss<C: Caller + 'static>(
    map: JsonMap<str, (), C>,
) -> Result<(), Error> {
    let lease = Duration::from_secs(2);
    let first = map.acquire("lock", lease).await?;
    assert!(map.acquire_within("lock", lease, 2 * lease).await?.is_none() && first.is_held());

    let (token, second) = (first.token(), map.acquire("lock", lease));
    let (second, ()) = tokio::join!(second, sleep(lease / 2).map(|()| drop(first)));
    let second = second?;
    assert!(second.token() > token && second.is_held());

    map.delete("lock").await?;
    second.lost().await;
    let third = map.acquire_within("lock", 10 * MINUTE, Duration::ZERO).await?.expect("a free lock");
    assert!(!second.is_held() && !second.release().await? && third.is_held());
    drop(third);
    assert!(map.lock("lock", MINUTE, MINUTE).await?.expect("a released lock").unlock().await?);
    Ok(())
}

async fn a_dropped_wait_takes_nothing<C: Caller + 'static>(map: JsonMap<str, (), C>) -> Result<(), Error> {
    let (guard, list) = (map.acquire("lock", MINUTE).await?, map.list::<u32, _>("list")?);
    assert!(timeout(MOMENT, map.acquire("lock", 10 * MINUTE)).await.is_err());
    assert!(timeout(MOMENT, list.pop_front_within(10 * MINUTE)).await.is_err());
    // This request follows the cancellations on their way to the node.
    assert_eq!(list.pop_back_within(MOMENT).await?, None);
    list.push_back(&1).await?;
    assert_eq!(list.range(0, -1).await?, [1]);
    assert!(guard.release().await? && map.acquire("lock", MINUTE).await?.release().await?);
    for _ in 0..20 {
        tokio::select! {
            biased;
            _ = map.acquire("lock", 10 * MINUTE) => {}
            () = tokio::task::yield_now() => {}
        }
        assert!(map.acquire("lock", MINUTE).await?.release().await?);
    }
    Ok(())
}

async fn transactions_change_collections<C: Caller + 'static>(
    map: JsonMap<str, u32, C>,
) -> Result<(), Error> {
    let (jobs, done) = (map.list::<u32, _>("jobs")?, map.hash::<u32, u32, _>("done")?);
    let (seen, ranks, log) =
        (map.set_of::<u32, _>("seen")?, map.sorted_set::<str, _>("ranks")?, map.stream::<u32, _>("log")?);
    for job in 0..6 {
        jobs.push_back(&job).await?;
    }
    let work = || {
        map.transaction(async |tx| {
            let job = tx.on(&jobs).pop_front().await?.unwrap_or(99);
            let score = tx.on(&ranks).score("worker").await?.unwrap_or(0.0);
            tx.on(&done).set(&job, &(job * job))?;
            tx.on(&seen).insert(&job)?;
            tx.on(&ranks).insert("worker", score + 0.5)?;
            tx.on(&log).add(&job)?;
            Ok((
                tx.on(&done).get(&job).await?,
                tx.on(&seen).contains(&job).await?,
                tx.on(&ranks).score("worker").await?,
            ) == (Some(job * job), true, Some(score + 0.5)))
        })
    };
    assert_eq!(try_join_all([work(), work(), work(), work()]).await?, [true; 4]);
    let lengths = (done.len().await?, seen.len().await?, log.len().await?);
    assert_eq!(
        (lengths, ranks.score("worker").await?, jobs.range(0, -1).await?),
        ((4, 4, 4), Some(2.0), vec![4, 5])
    );

    let popped = map.transaction(async |tx| {
        let list = tx.on(&jobs);
        list.push_front(&3)?;
        list.push_front(&2)?;
        list.push_front(&1)?;
        let popped =
            [list.pop_back().await?, list.pop_front().await?, list.pop_back().await?, list.pop_back().await?];
        list.push_back(&9)?;
        tx.on(&done).remove(&3)?;
        tx.delete(&map, "seen")?;
        tx.on(&seen).insert(&7)?;
        Ok((popped, list.len().await?, tx.on(&seen).contains(&1).await?, tx.on(&done).get(&2).await?))
    });
    assert_eq!(popped.await?, ([Some(5), Some(1), Some(4), Some(3)], 2, false, Some(4)));
    assert_eq!(
        (jobs.range(0, -1).await?, seen.members().await?, done.get(&3).await?),
        (vec![2, 9], vec![7], None)
    );

    // A list that was never empty keeps its expiry, and a look at a missing collection does not fix the key's type.
    map.expire("jobs", MINUTE).await?;
    let absent = map.hash::<u32, u32, _>("absent")?;
    let replaced = map.transaction(async |tx| {
        tx.on(&jobs).push_back(&1)?;
        tx.on(&jobs).pop_front().await?;
        tx.on(&jobs).pop_front().await?;
        tx.on(&jobs).push_front(&0)?;
        tx.put(&map, "absent", &tx.on(&absent).get(&1).await?.unwrap_or(5))
    });
    replaced.await?;
    assert_eq!((jobs.range(0, -1).await?, map.get("absent").await?), (vec![0, 1], Some(5)));
    assert!(matches!(map.ttl("jobs").await?, TimeToLive::For(_)));

    // One change that cannot be applied keeps the others from being applied.
    let (wrong, long) = (map.list::<u32, _>("done")?, "x".repeat((64 << 20) + 1));
    for is_too_long in [false, true] {
        let refused = map.transaction(async |tx| {
            tx.on(&jobs).push_back(&0)?;
            if is_too_long { tx.on(&ranks).insert(&long, 1.0) } else { tx.on(&wrong).push_back(&0) }
        });
        assert!(matches!(
            (refused.await, is_too_long),
            (Err(Error::WrongType), false) | (Err(Error::TooLarge(_)), true)
        ));
        assert_eq!(jobs.len().await?, 2);
    }
    // A member may be longer than a key.
    let member: String = long[..100_000].to_owned();
    map.transaction(async |tx| tx.on(&ranks).insert(&member, 1.0)).await?;
    assert_eq!(ranks.score(&member).await?, Some(1.0));
    Ok(())
}

#[test]
fn a_map_is_only_opened_with_its_encoding() {
    let _permit = permit();
    block_on(async {
        let (node, client) = start(Node::builder()).await?;
        let options = MapOptions::new().ttl(MINUTE);
        let values = node.open::<str, serde_json::Value>("values").options(options).await?;
        values.set("a", &json!({"user": 7, "admin": 0})).await?;
        assert!(matches!(values.ttl("a").await?, TimeToLive::For(_)));
        let later = client.open::<str, LaterAccount>("values").codec(Json).await?;
        assert_eq!(later.get("a").await?, Some(LaterAccount { admin: 0, logins: 0 }));
        let refusal = client.open::<str, u64>("values").codec(Postcard).await.expect_err("another encoding");
        assert!(matches!(&refusal, Error::Encoding(text) if text.contains("encoded as `json`")), "{refusal}");

        assert!(matches!(client.open::<str, u64>("").await, Err(Error::MapRefused(_))));

        client.open_unnamed::<str, String>().codec(Utf8).await?.set("greeting", &"hello".to_owned()).await?;
        assert_eq!(node.command(&[b"GET", b"greeting"]).await?, Reply::Bulk(b"hello".to_vec()));
        Ok(())
    });
}

#[test]
fn reloading_an_entry_needs_only_the_permissions_to_read_and_write() {
    let _permit = permit();
    block_on(async {
        let file = tempfile::NamedTempFile::new()?;
        std::fs::write(&file, "user cache on >word ~* +@read +@write")?;
        let acl_file = Some(ringdove::config::AclFile::read(file.path())?);
        let config = ringdove::config::NodeConfig { acl_file, ..Default::default() };
        let node = Node::builder().config(config).ephemeral_ports().partitions(8).start().await?;
        let config = ClientConfig::new([node.client_address().to_string()]).login("cache", "word");
        let map =
            Client::connect(config).await?.open("cache").options(MapOptions::new().idle(MINUTE)).await?;
        Ok(an_unreadable_entry_is_loaded_again_on_request(map).await?)
    });
}

#[test]
fn a_map_records_the_codec_of_a_user() {
    #[derive(Clone)]
    struct Hex;
    impl Encoding for Hex {
        fn name(&self) -> &str {
            "hex"
        }
    }
    impl Codec<u8> for Hex {
        fn encode<'a>(&self, value: &'a u8) -> Result<Cow<'a, [u8]>, Error> {
            Ok(format!("{value:x}").into_bytes().into())
        }
        fn decode(&self, bytes: &[u8]) -> Result<u8, Error> {
            u8::from_str_radix(&String::from_utf8_lossy(bytes), 16)
                .map_err(|it| Error::Decode(it.to_string()))
        }
    }
    let _permit = permit();
    block_on(async {
        let (node, client) = start(Node::builder()).await?;
        node.open::<str, u8>("map").codec(Hex).await?.set("key", &16).await?;
        assert_eq!(client.open::<str, u8>("map").codec(Hex).await?.get("key").await?, Some(16));
        assert!(
            matches!(client.open::<str, u8>("map").await, Err(Error::Encoding(text)) if text.contains("`hex`"))
        );
        Ok(())
    });
}

#[test]
fn streams_of_an_embedded_node_end_with_the_node() {
    let _permit = permit();
    block_on(async {
        let (node, client) = start(Node::builder()).await?;
        let map = node.open::<str, u32>("map").await?;
        let (watch, guard, news) = (
            map.watch("key")?,
            map.acquire("lock", Duration::from_secs(2)).await?,
            node.subscribe(["news"]).await?,
        );
        let (mut watch, mut news) = (watch.boxed(), news.boxed());
        client.publish("news", "hello").await?;
        assert!(matches!(news.next().await, Some(Event::Message(_))) && watch.next().await == Some(Ok(None)));
        let (rest, _) = tokio::join!(watch.collect::<Vec<_>>(), sleep(MOMENT).then(|()| node.shutdown()));
        assert_eq!((rest, news.next().await), (vec![Err(Error::ShutDown)], None));
        guard.lost().await;
        Ok(())
    });
}

#[test]
fn a_lock_is_neither_evicted_nor_idle() {
    let _permit = permit();
    block_on(async {
        let (_node, client) = start(Node::builder()).await?;
        let options = MapOptions::new().idle(MOMENT).bytes_max(1 << 16);
        let map = client.open::<str, String>("cache").options(options).await?;
        let (_guard, value) = (map.acquire("lock", 10 * MINUTE).await?, "x".repeat(1_000));
        for number in 0..1_000 {
            map.set(&number.to_string(), &value).await?;
        }
        while map.len().await? > 1 {
            sleep(MOMENT).await;
        }
        assert!(map.acquire_within("lock", MINUTE, Duration::ZERO).await?.is_none());
        Ok(())
    });
}

#[test]
fn handles_find_their_maps_in_a_cluster_that_has_restarted_without_its_data() {
    let _permit = permit();
    block_on(async {
        let (node, client) = start(Node::builder()).await?;
        let options = MapOptions::new().ttl(MINUTE);
        let visits = client.open::<str, u64>("visits").await?;
        let accounts = client.open::<str, u64>("accounts").options(options).await?;
        let quic = node.client_address();
        node.shutdown().await;
        let node = Node::builder().quic_address(quic).partitions(8).start().await?;
        let others = [node.open::<str, u64>("first").await?, node.open::<str, u64>("visits").await?];
        assert_eq!(others[0].id(), visits.id());

        assert_eq!(visits.get("home").await?, None);
        let first = client.open::<str, u64>("first").await?;
        first.set("home", &1).await?;
        visits.set("home", &2).await?;
        client
            .transaction(async |tx| {
                tx.put(&accounts, "home", &(tx.get(&visits, "home").await?.unwrap_or(0) + 1))
            })
            .await?;
        assert_eq!((others[0].get("home").await?, others[1].get("home").await?), (Some(1), Some(2)));
        let later = Client::connect(ClientConfig::new([node.client_address().to_string()])).await?;
        later.open::<str, u64>("first").await?;
        later.transaction(async |tx| tx.put(&visits, "about", &4)).await?;
        assert_eq!(others[1].get("about").await?, Some(4));
        let accounts = node.open::<str, u64>("accounts").await?;
        assert!(
            accounts.get("home").await? == Some(3)
                && matches!(accounts.ttl("home").await?, TimeToLive::For(_))
        );
        Ok(())
    });
}
