//! The calls on plain values, with each type of key and each codec.

use super::MINUTE;
use super::collections::use_collections;
use futures_util::TryStreamExt;
use ringdove::codec::{Binary, Codec, Json, Postcard, Utf8};
use ringdove::map::{
    BorrowKey, EntryCodec, Inserted, JsonKey, Key, SetOptions, SetOutcome, TimeToLive, Versioned,
};
use ringdove::{Caller, Error, Map, Script};
use std::fmt::Debug;
use std::time::{Duration, SystemTime};

/// A type of key that the tests can compare.
pub trait TestKey: Key<Owned: PartialEq + Debug> + BorrowKey<Self> {
    fn owned(&self) -> Self::Owned {
        Self::from_bytes(self.to_bytes().expect("a valid key").into_owned()).expect("a key that can be read")
    }
}

impl<K: Key<Owned: PartialEq + Debug> + BorrowKey<K> + ?Sized> TestKey for K {}

/// Defines a test for each type of key, with two keys, a codec and two values.
macro_rules! with_types {
    ($($test:ident: $key:ty = $keys:expr, $codec:expr, $values:expr;)+) => {$(
        with_both!($test, |caller| {
            let map = caller.open::<$key, ()>("map").await?.with_unchecked_codec($codec);
            use_values(&map, $keys, $values).await?;
            use_locks(&map, $keys[0]).await?;
            use_collections(&map, $keys, $values).await
        });
    )+};
}

with_types! {
    text_keys_with_json: str = ["a", "é b"], Json, [(1, Some(0.1)), (u128::MAX, None)];
    byte_keys_with_binary: [u8] = [&b""[..], &b"\xff\0"[..]], Binary, [vec![], vec![0xff; 2_000]];
    owned_keys_with_utf8: String = [&"a".to_owned(), &"b".to_owned()], Utf8, ['x', '"'];
    integer_keys_with_postcard: i128 = [&-1, &i128::MAX], Postcard, [(7_u32, true), (300, false)];
    json_keys_with_bytes: JsonKey<(u8, bool)> = [&JsonKey((1, true)), &JsonKey((2, true))], Binary,
        ["a", "b"].map(bytes::Bytes::from);
}

async fn use_values<K: TestKey + ?Sized, V: Clone + PartialEq + Debug>(
    map: &Map<K, V, impl Caller + 'static, impl Codec<V> + EntryCodec<V>>,
    [a, b]: [&K; 2],
    [one, two]: [V; 2],
) -> Result<(), Error> {
    let (first, second) = (Some(one.clone()), Some(two.clone()));
    assert_eq!((map.get(a).await?, map.contains(a).await?, map.is_empty().await?), (None, false, true));
    map.set(a, &one).await?;
    assert_eq!(
        (&map.get(a).await?, &map.get_fenced(a).await?, map.contains(a).await?),
        (&first, &first, true)
    );
    assert_eq!(map.watch(a)?.next().await, Some(Ok(first.clone())));
    assert_eq!(map.scan().try_collect::<Vec<_>>().await?, [a.owned()]);
    assert_eq!(map.scan().page_size(1_000).matching("none").next_page().await?.unwrap_or_default(), []);
    let outcome = map.set_with(a, &two, SetOptions::new().return_old()).await?;
    assert_eq!(outcome, SetOutcome { written: true, old: first.clone() });
    assert_eq!([map.delete(a).await?, map.delete(a).await?], [true, false]);

    let version = map.compare_and_swap(a, None, &one, None).await?.expect("a missing key");
    assert_eq!(map.compare_and_swap(a, None, &two, None).await?, None);
    assert_eq!(map.get_versioned(a).await?, Some(Versioned { value: one.clone(), version }));
    assert!(map.compare_and_swap(a, Some(version), &two, Some(MINUTE)).await? > Some(version));
    assert_eq!(
        (map.compare_and_swap(a, Some(version), &one, None).await?, map.get_versioned(b).await?),
        (None, None)
    );

    let Inserted { value, version, inserted } = map.get_or_insert_with_ttl(b, &one, MINUTE).await?;
    assert_eq!((&value, inserted), (&one, true));
    assert_eq!(map.get_or_insert(b, &two).await?, Inserted { value, version, inserted: false });
    assert!(matches!(map.ttl(b).await?, TimeToLive::For(_)) && map.persist(b).await?);
    assert_eq!((map.ttl(b).await?, map.expire(b, MINUTE).await?), (TimeToLive::Forever, true));
    assert_eq!(
        (map.expire_at(b, SystemTime::UNIX_EPOCH).await?, map.ttl(b).await?),
        (true, TimeToLive::NoEntry)
    );

    assert_eq!(map.set_many([(a, &one), (b, &one)], SetOptions::new().only_if_absent()).await?, 1);
    assert_eq!((map.get_many([a, b]).await?, map.len().await?), (vec![second.clone(), first.clone()], 2));
    assert_eq!((map.delete_many([a, b, a]).await?, map.get_many::<K>([]).await?), (2, vec![]));

    assert_eq!(map.get_or_load(a, MINUTE, async || one.clone()).await?, one);
    assert_eq!(map.try_get_or_load(a, MINUTE, async || Err(Error::TryAgain)).await?, one);
    let swap = Script::new("return redis.call('GETSET', KEYS[1], ARGV[1])");
    assert_eq!(map.script(&swap).key(a).value(&two).run_for_value::<V>().await?, first);
    let moved = map.transaction(async |tx| {
        tx.put_with_ttl(map, b, &one, MINUTE)?;
        tx.put(map, b, &tx.get(map, a).await?.expect("a value"))?;
        tx.delete(map, a)
    });
    moved.await?;
    assert_eq!(map.get_many([a, b]).await?, [None, second]);
    map.clear().await
}

async fn use_locks<K: TestKey + ?Sized, V>(
    map: &Map<K, V, impl Caller + 'static, impl Clone>,
    key: &K,
) -> Result<(), Error> {
    let lock = map.try_lock(key, MINUTE).await?.expect("a free lock");
    assert!(map.lock(key, MINUTE, Duration::ZERO).await?.is_none());
    assert!(map.acquire_within(key, MINUTE, Duration::ZERO).await?.is_none());
    assert_eq!(map.transaction(async |tx| tx.delete(map, key)).await, Err(Error::WrongType));
    let token = lock.token();
    assert!(lock.extend(MINUTE).await? && lock.unlock().await?);
    let guard = map.acquire(key, MINUTE).await?;
    assert!(guard.token() > token && guard.is_held() && guard.release().await?);
    Ok(())
}
