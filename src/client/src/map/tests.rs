//! Tests of typed maps against a fake cluster that runs the real commands. They cover what needs its clock, its faults or
//! its several nodes; `tests/it/typed` covers each call.

use super::{Caller, JsonKey, Map, MapOptions, SetOptions, SetOutcome, TimeToLive};
use crate::client::Client;
use crate::client::fake_cluster::{FakeCluster, Fault};
use crate::codec::{Binary, Json, Utf8};
use crate::error::{Error, WriteOutcome};
use ringdove_core::ids::MapId;
use ringdove_core::resp::Reply;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeSet, VecDeque};
use std::sync::{Arc, Mutex};
use std::time::Duration;

const SECOND: Duration = Duration::from_secs(1);

#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Session {
    user: String,
    visits: u32,
}

fn session(visits: u32) -> Session {
    Session { user: "ann".to_owned(), visits }
}

/// Opens a map without recording its encoding, which is the task of a real cluster's controller.
async fn named<K: super::Key + ?Sized, V>(
    client: &Client,
    name: &str,
    options: MapOptions,
) -> Map<K, V, Client> {
    Map::with_id(client.clone(), client.open_map(name, options.defaults()).await.unwrap(), Json)
}

async fn sessions(cluster: &FakeCluster) -> Map<str, Session, Client> {
    named(&cluster.client().await, "sessions", MapOptions::new()).await
}

async fn bytes(client: &Client) -> Map<[u8], Vec<u8>, Client, Binary> {
    client.open_unnamed().codec(Binary).await.unwrap()
}

#[tokio::test]
async fn the_unnamed_map_is_what_redis_clients_see() {
    let cluster = FakeCluster::new(1);
    let client = cluster.client().await;
    let texts = client.open_unnamed::<String, String>().codec(Utf8).await.unwrap();
    texts.set("user:1", &"ann".to_owned()).await.unwrap();
    assert_eq!(bytes(&client).await.get(b"user:1").await, Ok(Some(b"ann".to_vec())));
    let numbered = client.open_unnamed::<u64, Vec<u8>>().codec(Binary).await.unwrap();
    numbered.set(&42, &b"x".to_vec()).await.unwrap();
    assert_eq!(texts.get("42").await, Ok(Some("x".to_owned())));
    assert_eq!(sessions(&cluster).await.contains("user:1").await, Ok(false), "a map of its own");
}

#[tokio::test]
async fn fields_of_a_hash_expire_one_by_one() {
    let cluster = FakeCluster::new(3);
    let hash = sessions(&cluster).await.hash::<str, Session, _>("sessions").unwrap();
    assert_eq!(hash.set_with_ttl("a", &session(1), SECOND).await, Ok(()));
    assert_eq!((hash.set("b", &session(2)).await, hash.expire("b", 2 * SECOND).await), (Ok(true), Ok(true)));
    assert_eq!((hash.set("c", &session(3)).await, hash.expire("d", SECOND).await), (Ok(true), Ok(false)));
    assert_eq!(hash.ttl("b").await, Ok(TimeToLive::For(2 * SECOND)));
    assert_eq!(
        (hash.ttl("c").await, hash.ttl("d").await),
        (Ok(TimeToLive::Forever), Ok(TimeToLive::NoEntry))
    );
    cluster.pass(SECOND);
    assert_eq!((hash.get("a").await, hash.len().await), (Ok(None), Ok(2)));
    assert_eq!(hash.get_and_expire("b", 3 * SECOND).await, Ok(Some(session(2))));
    assert_eq!(hash.ttl("b").await, Ok(TimeToLive::For(3 * SECOND)));
    assert_eq!((hash.persist("b").await, hash.persist("b").await), (Ok(true), Ok(false)));
    assert_eq!((hash.take("b").await, hash.take("b").await), (Ok(Some(session(2))), Ok(None)));
    assert_eq!(hash.expire_at("c", std::time::UNIX_EPOCH).await, Ok(true));
    assert_eq!(hash.is_empty().await, Ok(true));
}

#[tokio::test]
async fn sets_keep_to_their_options() {
    let cluster = FakeCluster::new(1);
    let map = sessions(&cluster).await;
    let outcome = |written, old| Ok(SetOutcome { written, old });
    let absent = SetOptions::new().only_if_absent();
    let present = SetOptions::new().only_if_present();
    assert_eq!(map.set_with("a", &session(1), present).await, outcome(false, None));
    assert_eq!(map.set_with("a", &session(1), absent.ttl(SECOND)).await, outcome(true, None));
    assert_eq!(map.set_with("a", &session(2), absent.return_old()).await, outcome(false, Some(session(1))));
    let keep = SetOptions::new().keep_ttl().return_old();
    assert_eq!(map.set_with("a", &session(3), keep).await, outcome(true, Some(session(1))));
    assert_eq!(map.ttl("a").await, Ok(TimeToLive::For(SECOND)));
    cluster.pass(SECOND);
    assert_eq!(map.get("a").await, Ok(None));
}

#[tokio::test]
async fn expiry_is_set_taken_away_and_defaulted() {
    let cluster = FakeCluster::new(1);
    let client = cluster.client().await;
    let options = MapOptions { ttl: Some(10 * SECOND), ..MapOptions::default() };
    let map: Map<str, u8, Client> = named(&client, "short", options).await;
    map.set("a", &1).await.unwrap();
    assert_eq!(map.ttl("a").await, Ok(TimeToLive::For(10 * SECOND)));
    assert_eq!(map.persist("a").await, Ok(true));
    assert_eq!(map.ttl("a").await, Ok(TimeToLive::Forever));
    assert_eq!(map.expire("a", SECOND).await, Ok(true));
    assert_eq!(map.ttl("a").await, Ok(TimeToLive::For(SECOND)));
    assert_eq!(map.expire("b", SECOND).await, Ok(false));
    assert_eq!(map.ttl("b").await, Ok(TimeToLive::NoEntry));
    assert_eq!(map.expire_at("a", std::time::UNIX_EPOCH).await, Ok(true));
    assert_eq!(map.get("a").await, Ok(None));
}

#[tokio::test]
async fn a_swap_whose_reply_was_lost_is_not_mistaken_for_a_conflict() {
    let cluster = FakeCluster::new(1);
    let map = sessions(&cluster).await;
    cluster.inject([Fault::LoseReply]);
    assert!(map.compare_and_swap("a", None, &session(1), None).await.unwrap().is_some());
}

#[tokio::test]
async fn many_keys_at_once() {
    let cluster = FakeCluster::new(3);
    let map: Map<u32, u32, Client> = named(&cluster.client().await, "numbers", MapOptions::new()).await;
    let entries: Vec<(u32, u32)> = (0..1_000).map(|n| (n, n * n)).collect();
    let written = map.set_many(entries.iter().map(|(key, value)| (key, value)), SetOptions::new()).await;
    assert_eq!(written, Ok(1_000));
    assert_eq!(map.len().await, Ok(1_000));
    let values = map.get_many(&[3, 5_000, 30]).await;
    assert_eq!(values, Ok(vec![Some(9), None, Some(900)]));
    assert_eq!(map.get_many::<u32>(&[]).await, Ok(vec![]));

    let mut seen = BTreeSet::new();
    let mut scan = map.scan().page_size(50);
    while let Some(keys) = scan.next_page().await.unwrap() {
        seen.extend(keys);
    }
    assert_eq!(seen, (0..1_000).collect());
    let mut tens = BTreeSet::new();
    let mut scan = map.scan().matching("*0");
    while let Some(keys) = scan.next_page().await.unwrap() {
        tens.extend(keys);
    }
    assert_eq!(tens.len(), 100);

    assert_eq!(map.delete_many(&[1, 2, 5_000]).await, Ok(2));
    map.clear().await.unwrap();
    assert_eq!(map.is_empty().await, Ok(true));
}

#[tokio::test]
async fn counters_are_integers_as_redis_has_them() {
    let cluster = FakeCluster::new(1);
    let client = cluster.client().await;
    let map = client.open_unnamed::<str, i64>().await.unwrap();
    assert_eq!((map.increment("hits", 5).await, map.increment("hits", -7).await), (Ok(5), Ok(-2)));
    assert_eq!(bytes(&client).await.get(b"hits").await, Ok(Some(b"-2".to_vec())));
    bytes(&client).await.set(b"name", &b"ann".to_vec()).await.unwrap();
    assert!(matches!(map.increment("name", 1).await, Err(Error::Command(_))));
    assert!(matches!(map.get("name").await, Err(Error::Decode(_))));
}

#[tokio::test]
async fn a_lock_has_one_holder_and_tokens_that_grow() {
    let cluster = FakeCluster::new(1);
    let map = sessions(&cluster).await;
    let first = map.try_lock("job", SECOND).await.unwrap().unwrap();
    assert!(map.try_lock("job", SECOND).await.unwrap().is_none());
    assert!(map.lock("job", SECOND, Duration::from_millis(20)).await.unwrap().is_none());
    assert_eq!(first.extend(2 * SECOND).await, Ok(true));
    cluster.pass(2 * SECOND);
    let second = map.lock("job", SECOND, SECOND).await.unwrap().unwrap();
    assert!(second.token() > first.token());
    assert_eq!(first.extend(SECOND).await, Ok(false));
    assert_eq!(first.unlock().await, Ok(false), "it isn't ours any more");
    assert_eq!(second.unlock().await, Ok(true));
    assert!(map.lock("job", SECOND, Duration::MAX).await.unwrap().is_some());
    assert_eq!(map.get("job").await, Err(Error::WrongType));
}

#[tokio::test]
async fn a_request_for_a_guard_that_is_no_longer_polled_delays_no_write() {
    let cluster = FakeCluster::new(1);
    let map = sessions(&cluster).await;
    let mut parked = std::pin::pin!(map.acquire("{k}lock", 600 * SECOND));
    assert!(futures_util::FutureExt::now_or_never(&mut parked).is_none());
    for _ in 0..=ringdove_core::dedup::WINDOW_MAX {
        map.set("{k}key", &session(1)).await.unwrap();
    }
    assert!(parked.await.unwrap().is_held());
}

/// A node that gives the replies in the order of the list, and no reply after the last.
#[derive(Clone)]
struct Scripted(Arc<Mutex<VecDeque<Exchange>>>);

type Exchange = (&'static str, Result<Reply, Error>);

impl Scripted {
    fn map(exchanges: impl Into<VecDeque<Exchange>>) -> Map<str, (), Scripted> {
        Map::with_id(Scripted(Arc::new(Mutex::new(exchanges.into()))), MapId(0), Json)
    }
}

impl Caller for Scripted {
    async fn call(&self, _: MapId, args: &[&[u8]]) -> Result<Reply, Error> {
        let next = self.0.lock().unwrap().pop_front();
        let Some((command_and_lease, reply)) = next else { return std::future::pending().await };
        assert_eq!(command_and_lease.as_bytes(), [args[0], args[3]].join(&b' '));
        reply
    }
}

fn granted() -> Result<Reply, Error> {
    Ok(Reply::Array(vec![Reply::Integer(1); 3]))
}

#[tokio::test(start_paused = true)]
async fn a_waiter_outlasts_full_nodes_and_lapsed_offers() {
    let taken = || ("RD.LOCK 60000", Ok(Reply::Null));
    let map = Scripted::map([
        taken(),
        ("RD.LOCKWAIT 0", Err(Error::OutOfMemory(String::new()))),
        taken(),
        ("RD.LOCKWAIT 0", granted()),
        taken(),
        ("RD.LOCKWAIT 0", granted()),
        ("RD.LOCK 60000", granted()),
    ]);
    assert!(map.acquire("lock", 60 * SECOND).await.unwrap().is_held());
    assert!(map.caller.0.lock().unwrap().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_guard_reports_its_loss_before_an_unrenewed_lease_ends() {
    let map = Scripted::map([("RD.LOCK 8000", granted()), ("RD.EXTEND 8000", Ok(Reply::Integer(1)))]);
    let began = tokio::time::Instant::now();
    map.acquire("lock", 8 * SECOND).await.unwrap().lost().await;
    assert!((9 * SECOND..10 * SECOND).contains(&began.elapsed()), "the only renewal was sent after 2 s");
}

#[tokio::test]
async fn a_client_may_have_an_endless_deadline() {
    let cluster = FakeCluster::new(1);
    let client = cluster.client_with(cluster.config().deadline(Duration::MAX)).await;
    assert_eq!(bytes(&client).await.get(&b"a"[..]).await, Ok(None));
}

#[tokio::test]
async fn what_is_stored_may_be_of_another_type() {
    let cluster = FakeCluster::new(1);
    let client = cluster.client().await;
    bytes(&client).await.set(&b"a"[..], &vec![0xff; 3]).await.unwrap();
    let map: Map<str, Session, Client> = client.open_unnamed().await.unwrap();
    let error = map.get("a").await.unwrap_err();
    assert!(matches!(error, Error::Decode(_)));
    let error = map.set_with("a", &session(1), SetOptions::new().return_old()).await.unwrap_err();
    assert_eq!(error.write_outcome(), WriteOutcome::Done);
    let pairs: Map<JsonKey<(u8, String)>, u8, Client> = named(&client, "pairs", MapOptions::new()).await;
    pairs.set(&JsonKey((1, "x".to_owned())), &7).await.unwrap();
    let page = pairs.scan().next_page().await.unwrap();
    assert_eq!(page, Some(vec![JsonKey((1, "x".to_owned()))]));
}
