//! The methods that both `Client` and `Node` have, and the calls whose arguments can keep a future from being `Send`.

use super::MINUTE;
use ringdove::codec::{Binary, Utf8};
use ringdove::map::{MapOptions, SetOptions, TimeToLive};
use ringdove::types::Reply;
use ringdove::{Error, Event};

with_both!(calls_take_iterators_with_closures, |caller| {
    // These are more rows than a batch has in flight.
    let rows: Vec<(String, u64)> = (0..1_000).map(|number| (number.to_string(), number)).collect();
    let map = caller.open::<str, u64>("map").await?;
    assert_eq!(map.set_many(rows.iter().map(|(k, v)| (k.as_str(), v)), SetOptions::new()).await?, 1_000);
    assert_eq!(
        map.get_many(rows.iter().map(|(k, _)| k.as_str())).await?,
        Vec::from_iter((0..1_000).map(Some))
    );
    assert_eq!(map.delete_many(rows.iter().filter(|(_, v)| *v > 0).map(|(k, _)| k.as_str())).await?, 999);

    let (hash, filter) = (map.hash::<str, u64, _>("hash")?, map.bloom_filter::<str, _>("filter")?);
    assert_eq!(hash.set_many(rows.iter().map(|(k, v)| (k.as_str(), v))).await?, 1_000);
    filter.insert_many(rows.iter().map(|(k, _)| k.as_str())).await?;
    assert_eq!(filter.may_contain_many(rows.iter().map(|(k, _)| k.as_str())).await?, [true; 1_000]);

    let channels = caller.subscribe(rows.iter().take(2).map(|(k, _)| k.as_str())).await?;
    let patterns = caller.subscribe_patterns(rows.iter().take(2).map(|(k, _)| k.as_str())).await?;
    assert_eq!(caller.publish(&rows[1].0, "hello").await?, 2);
    for mut subscription in [channels, patterns] {
        assert!(matches!(subscription.next().await, Some(Event::Message(it)) if it.payload == "hello"));
    }
    Ok(())
});

with_both!(all_ways_to_the_unnamed_map_agree, |caller| {
    let map = caller.open_unnamed::<str, i64>().codec(Utf8).await?;
    caller.transaction(async |tx| tx.put(&map, "n", &1)).await?;
    assert_eq!(map.increment("n", 1).await?, 2);
    assert_eq!(caller.open_unnamed::<str, u64>().await?.increment("n", 3).await?, 5);
    let bytes = caller.open_unnamed::<[u8], Vec<u8>>().codec(Binary).await?;
    assert_eq!(bytes.get(b"n").await?, Some(b"5".to_vec()));
    assert_eq!(caller.command(&[b"GET", b"n"]).await?, Reply::Bulk(b"5".to_vec()));
    assert_eq!(caller.try_transaction(async |tx| tx.get(&map, "n").await).await, Ok::<_, Error>(Some(5)));

    let named = caller.open::<str, u8>("named").options(MapOptions::new().ttl(MINUTE)).await?;
    named.set("n", &7).await?;
    assert!(matches!(caller.open::<str, u8>("named").await?.ttl("n").await?, TimeToLive::For(_)));
    Ok(())
});
