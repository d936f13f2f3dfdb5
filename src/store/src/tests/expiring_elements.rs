//! Tests of expiring elements against a model. Commands never see expired elements, and the primary removes them in
//! steps that a replica applies, too.

use super::*;
use crate::elements::{Change, Element, packed};
use crate::testing::HASH;

/// Value and expiry by name.
type Fields = BTreeMap<Vec<u8>, (Vec<u8>, u64)>;

/// Hashes that stay small, and one that becomes large.
const SIZES: [u64; 4] = [3, 20, 300, 4_000];

fn is_live(expire_at_ms: u64, now_ms: u64) -> bool {
    expire_at_ms == 0 || expire_at_ms > now_ms
}

fn change(primary: &mut Primary, key: &[u8], changes: &[Change<'_>]) -> (usize, usize) {
    let mut bytes = Vec::new();
    changes.iter().for_each(|change| packed::push(change, &mut bytes));
    let changed = primary.keyspace().change(KeyRef::new(UNNAMED, key), HASH, &bytes, 0).expect("a hash");
    (changed.added, changed.removed)
}

fn check(primary: &mut Primary, key: &[u8], model: &Fields) {
    let now_ms = primary.now.wall_ms;
    let live: Fields = model
        .iter()
        .filter(|(_, (_, at_ms))| is_live(*at_ms, now_ms))
        .map(|(n, v)| (n.clone(), v.clone()))
        .collect();
    let mut keys = primary.keyspace();
    let Some(entry) = keys.peek(KeyRef::new(UNNAMED, key)) else { return assert!(live.is_empty()) };
    let hash = entry.value.collection(HASH).expect("a hash").at_time(now_ms);
    assert_eq!((hash.len(), hash.is_empty()), (live.len(), false));
    let found = hash.iter().map(|field| (field.name.to_vec(), (field.value.to_vec(), field.expire_at_ms)));
    assert_eq!(found.collect::<Fields>(), live);
    let mut scanned = 0;
    let mut cursor = hash.scan(0, 10, |_| scanned += 1);
    while cursor != 0 {
        cursor = hash.scan(cursor, 10, |_| scanned += 1);
    }
    assert_eq!(scanned, live.len());
}

#[test]
fn expired_fields_are_hidden_at_once_and_removed_in_steps() {
    for seed in 0..8 {
        let mut random = Random(seed << 32);
        let mut primary = Primary::new();
        let (mut backup, mut backup_arena) = (Shard::new(), Arena::new());
        let mut model = BTreeMap::<u64, Fields>::new();
        for step in 0..12_000 {
            let hash = random.below(SIZES.len() as u64);
            let (key, name) = ([hash as u8], random.below(SIZES[hash as usize]).to_string().into_bytes());
            let now_ms = primary.now.wall_ms;
            let fields = model.entry(hash).or_default();
            let is_there = fields.get(&name).is_some_and(|&(_, at_ms)| is_live(at_ms, now_ms));
            match random.below(100) {
                0..75 => {
                    let value = vec![step as u8; random.below(40) as usize];
                    // Many fields expire in the same second.
                    let expire_at_ms = match random.below(3) {
                        0 => 0,
                        1 => now_ms + 1 + random.below(20_000),
                        _ => (now_ms / 5_000 + 1) * 5_000 + random.below(2),
                    };
                    let put = Change::Put(Element { name: &name, value: &value, expire_at_ms });
                    assert_eq!(change(&mut primary, &key, &[put, put]).0, usize::from(!is_there));
                    fields.insert(name, (value, expire_at_ms));
                }
                75..85 if is_there => {
                    assert_eq!(change(&mut primary, &key, &[Change::Remove(&name)]), (0, 1));
                    fields.remove(&name);
                }
                85..90 => {
                    let budget = 1 + random.below(10) as usize;
                    assert!(primary.keyspace().sweep_elements(budget).work <= budget + 1);
                }
                90..92 => primary.advance_ms(random.below(1_500)),
                92..93 => check(&mut primary, &key, fields),
                _ => {}
            }
            if step % 500 == 0 {
                primary.shard.check();
                primary.replicate(&mut backup, &mut backup_arena);
                assert_same((&primary.shard, &primary.arena), (&backup, &backup_arena));
                assert_eq!(backup.with_expiring_elements(), primary.shard.with_expiring_elements());
            }
        }
        for (hash, fields) in &model {
            check(&mut primary, &[*hash as u8], fields);
        }
        // Promote the follower. It must remove the same expired fields that the old primary would have removed.
        primary.replicate(&mut backup, &mut backup_arena);
        (primary.shard, primary.arena) = (backup, backup_arena);
        primary.advance_ms(30_000);
        while primary.keyspace().sweep_elements(100).elements > 0 {}
        assert_eq!(primary.shard.with_expiring_elements(), 0);
        for (hash, fields) in &mut model {
            fields.retain(|_, (_, expire_at_ms)| *expire_at_ms == 0);
            check(&mut primary, &[*hash as u8], fields);
            let held = primary.shard.get(&primary.arena, KeyRef::new(UNNAMED, &[*hash as u8]));
            let stored = held.and_then(|entry| entry.value.collection(HASH));
            assert_eq!(stored.map_or(0, |stored| stored.len()), fields.len(), "nothing is hidden");
        }
        primary.shard.release(&mut primary.arena);
        assert_eq!(primary.arena.bytes_used(), empty_bytes(&primary.arena));
    }
}

#[test]
fn a_large_hash_is_deleted_as_a_whole_when_all_of_it_has_expired() {
    let mut primary = Primary::new();
    let (before, expire_at_ms) = (primary.arena.bytes_used(), primary.now.wall_ms + 1_000);
    for number in 0..20_000u32 {
        let name = number.to_be_bytes();
        change(&mut primary, b"h", &[Change::Put(Element { name: &name, value: b"value", expire_at_ms })]);
    }
    let mut last = 0;
    assert!(primary.arena.bytes_used() > before + 300_000);
    primary.log.clear();
    primary.advance_ms(1_000);
    assert_eq!(primary.keyspace().sweep_elements(10).elements, 20_000);
    assert_eq!((primary.log.count(), primary.shard.len()), (1, 0));
    assert!(primary.arena.bytes_used() < before + 10_000, "it counts as free at once");
    while primary.arena.free_some(10) {
        assert!(last == 0 || last - primary.arena.bytes_held() < 20_000, "in steps");
        last = primary.arena.bytes_held();
    }
    assert_eq!(primary.arena.bytes_held(), primary.arena.bytes_used());
}

/// Measures the memory overhead of field expiries, using `hashes` hashes of `fields` fields each.
fn expiry_bytes(hashes: u32, fields: u32) -> f64 {
    let taken = [0, START_MS + 500_000].map(|expire_at_ms| {
        let mut primary = Primary::new();
        for hash in 0..hashes {
            for field in 0..fields {
                let (name, value) = (field.to_be_bytes(), [7; 40]);
                let put = Change::Put(Element { name: &name, value: &value, expire_at_ms });
                change(&mut primary, &hash.to_be_bytes(), &[put]);
            }
        }
        primary.shard.bytes() as f64
    });
    (taken[1] - taken[0]) / f64::from(hashes * fields)
}

#[test]
fn an_expiry_takes_few_bytes() {
    let [one_hash, small_hashes, single_fields] =
        [(1, 100_000), (5_000, 10), (50_000, 1)].map(|(hashes, fields)| expiry_bytes(hashes, fields));
    assert!((5.0..9.0).contains(&one_hash), "{one_hash}");
    assert!((5.0..9.0).contains(&small_hashes), "{small_hashes}");
    assert!((9.0..13.0).contains(&single_fields), "{single_fields}");
}
