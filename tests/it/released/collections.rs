//! Every operation of version 0.1.1 on hashes, lists, sets and sorted sets, with the types of its results.

use ringdove::map::{Hash, List, Set, SortedSet, TimeToLive};
use ringdove::{Caller, Error, Map};
use std::time::{Duration, SystemTime};

const HOUR: Duration = Duration::from_secs(3_600);

/// Uses one collection of each kind in `map`.
pub async fn use_all<C: Caller>(map: Map<str, u64, C>) -> Result<(), Error> {
    use_hash(map.hash::<str, i64, str>("hash")?).await?;
    use_list(map.list::<u64, str>("list")?).await?;
    use_set(map.set_of::<str, str>("set")?).await?;
    use_sorted_set(map.sorted_set::<str, str>("sorted set")?).await
}

async fn use_hash<C: Caller>(hash: Hash<str, i64, C>) -> Result<(), Error> {
    let (one, two) = (1, 2);
    let is_new: [bool; 2] = [hash.set("a", &two).await?, hash.set("a", &one).await?];
    let added: u64 = hash.set_many([("b", &one), ("c", &two)]).await?;
    let sum: i64 = hash.increment("a", 1).await?;
    let value: Option<i64> = hash.get("a").await?;
    assert_eq!((is_new, added, sum, value.as_ref()), ([true, false], 2, 2, Some(&two)));
    let found: [bool; 3] = [hash.contains("b").await?, hash.remove("b").await?, hash.contains("b").await?];
    let taken: Option<i64> = hash.take("c").await?;
    assert_eq!((found, taken.as_ref()), ([true, true, false], Some(&two)));
    let all: Vec<(String, i64)> = hash.get_all().await?;
    let size: (u64, bool) = (hash.len().await?, hash.is_empty().await?);
    assert_eq!((all, size), (vec![("a".to_owned(), two)], (1, false)));

    let () = hash.set_with_ttl("d", &one, HOUR).await?;
    let ttl: TimeToLive = hash.ttl("d").await?;
    assert!(matches!(ttl, TimeToLive::For(left) if left <= HOUR));
    let value: Option<i64> = hash.get_and_expire("a", HOUR).await?;
    assert_eq!(value, Some(two));
    let changed: [bool; 4] = [
        hash.persist("a").await?,
        hash.persist("a").await?,
        hash.expire("a", HOUR).await?,
        hash.expire_at("a", SystemTime::now() + HOUR).await?,
    ];
    assert_eq!(changed, [true, false, true, true]);
    Ok(())
}

async fn use_list<C: Caller>(list: List<u64, C>) -> Result<(), Error> {
    let lengths: [u64; 2] = [list.push_back(&2).await?, list.push_front(&1).await?];
    assert_eq!(lengths, [1, 2]);
    for item in 3..=6 {
        list.push_back(&item).await?;
    }
    let () = list.trim(0i64, -2i64).await?;
    let items: Vec<u64> = list.range(0i64, -1i64).await?;
    let last: Option<u64> = list.get(-1i64).await?;
    assert_eq!((items, last), (vec![1, 2, 3, 4, 5], Some(5)));
    let popped: [Option<u64>; 4] = [
        list.pop_front().await?,
        list.pop_back().await?,
        list.pop_front_within(HOUR).await?,
        list.pop_back_within(HOUR).await?,
    ];
    let size: (u64, bool) = (list.len().await?, list.is_empty().await?);
    assert_eq!((popped, size), ([1, 5, 2, 4].map(Some), (1, false)));
    Ok(())
}

async fn use_set<C: Caller>(set: Set<str, C>) -> Result<(), Error> {
    let is_new: [bool; 3] = [set.insert("a").await?, set.insert("b").await?, set.insert("b").await?];
    let found: [bool; 3] = [set.contains("b").await?, set.remove("b").await?, set.contains("b").await?];
    assert_eq!((is_new, found), ([true, true, false], [true, true, false]));
    let members: Vec<String> = set.members().await?;
    let size: (u64, bool) = (set.len().await?, set.is_empty().await?);
    assert_eq!((members, size), (vec!["a".to_owned()], (1, false)));
    Ok(())
}

async fn use_sorted_set<C: Caller>(set: SortedSet<str, C>) -> Result<(), Error> {
    let scored = |member: &str, score: f64| (member.to_owned(), score);
    for (member, score) in [("a", 1f64), ("b", 2.0), ("c", 3.0), ("d", 4.0)] {
        let is_new: bool = set.insert(member, score).await?;
        assert!(is_new);
    }
    let sum: f64 = set.increment("b", 0.5f64).await?;
    let score: Option<f64> = set.score("b").await?;
    let ranks: [Option<u64>; 2] = [set.rank("b").await?, set.reverse_rank("b").await?];
    assert_eq!((sum, score, ranks), (2.5, Some(2.5), [Some(1), Some(2)]));
    let ranges: [Vec<(String, f64)>; 3] = [
        set.range(0i64, 0i64).await?,
        set.reverse_range(0i64, 0i64).await?,
        set.range_by_score(2f64, 2.75f64).await?,
    ];
    assert_eq!(ranges, [[scored("a", 1.0)], [scored("d", 4.0)], [scored("b", 2.5)]]);
    let popped: [Option<(String, f64)>; 2] = [set.pop_lowest().await?, set.pop_highest().await?];
    assert_eq!(popped, [Some(scored("a", 1.0)), Some(scored("d", 4.0))]);
    let was_there: bool = set.remove("b").await?;
    let size: (u64, bool) = (set.len().await?, set.is_empty().await?);
    assert_eq!((was_there, size), (true, (1, false)));
    Ok(())
}
