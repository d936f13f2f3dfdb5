//! Tests of range deletes on a primary and a replica, which free the memory at different times.

use super::*;
use crate::elements::{Change, Element, packed};
use crate::testing::{HASH, LIST, SORTED_SET};

/// Value and name of each element, in their order.
type Model = Vec<([u8; 8], [u8; 8])>;

fn put(primary: &mut Primary, key: KeyRef<'_>, kind: EntryKind, elements: &[([u8; 8], [u8; 8])]) {
    let mut bytes = Vec::new();
    elements
        .iter()
        .for_each(|(value, name)| packed::push(&Change::Put(Element::new(name, value)), &mut bytes));
    primary.keyspace().change(key, kind, &bytes, 0);
}

/// Builds elements whose values are in the order of their names.
fn numbered(numbers: impl Iterator<Item = u64>) -> Model {
    numbers.map(|number| ((number / 3).to_be_bytes(), number.to_be_bytes())).collect()
}

fn elements_of(shard: &Shard, arena: &Arena, key: KeyRef<'_>) -> Model {
    let stored = shard.get(arena, key).and_then(|entry| entry.value.collection(entry.value.kind()));
    let pair =
        |it: Element<'_>| (it.value.try_into().expect("8 bytes"), it.name.try_into().expect("8 bytes"));
    stored.into_iter().flat_map(|all| all.iter()).map(pair).collect()
}

#[test]
fn a_range_delete_is_one_short_record_and_is_freed_for_each_key() {
    for kind in [LIST, SORTED_SET] {
        let mut primary = Primary::new();
        let (mut backup, mut backup_arena) = (Shard::new(), Arena::new());
        let [key, copy] = [b"key", b"two"].map(|key| KeyRef::new(SESSIONS, key));
        let mut model = numbered(0..60_000);
        put(&mut primary, key, kind, &model);
        primary.keyspace().set_expiry(key, START_MS + 5_000);
        primary.replicate(&mut backup, &mut backup_arena);
        let whole_bytes = primary.arena.map_bytes(SESSIONS);
        let used_bytes = primary.arena.bytes_used();
        assert!(!primary.keyspace().delete_range(key, 100..60_001));
        assert!(primary.keyspace().delete_range(key, 100..59_000));
        model.drain(100..59_000);
        assert!(primary.arena.bytes_used() < used_bytes - whole_bytes * 9 / 10, "it counts as free at once");
        assert!(primary.log.records().len() < 100);
        let value = primary.keyspace().peek(key).expect("it is there").value.to_buf();
        primary.keyspace().put_copy(copy, key, &value, 0);
        primary.replicate(&mut backup, &mut backup_arena);
        let mut steps = 0;
        while primary.shard.lazy_free_step(&mut primary.arena) {
            steps += 1;
        }
        assert!(steps > 20, "{steps} steps");
        assert_eq!(primary.arena.bytes_used(), primary.arena.bytes_held());
        assert!(primary.arena.map_bytes(SESSIONS) < whole_bytes / 8, "{kind:?}");
        assert_same((&primary.shard, &primary.arena), (&backup, &backup_arena));
        for (shard, mut arena) in [(primary.shard, primary.arena), (backup, backup_arena)] {
            assert!([key, copy].iter().all(|&key| elements_of(&shard, &arena, key) == model));
            assert_eq!(shard.get(&arena, key).map(|entry| entry.expire_at_ms), Some(START_MS + 5_000));
            // The follower has freed nothing yet.
            shard.release(&mut arena);
            while arena.free_some(10) {}
            assert_eq!((arena.map_bytes(SESSIONS), arena.bytes_held()), (0, arena.bytes_used()));
        }
    }
}

/// When a restarted node replays its on-disk journal, the oldest files may have been deleted. A replica then has only
/// some elements of a collection when it applies a range delete.
#[test]
fn a_partial_replica_applies_a_range_delete() {
    for kind in [LIST, SORTED_SET] {
        // The replica has no elements, one leaf of elements, or many leaves.
        for every in [5_000, 250, 2] {
            let (mut primary, mut partial) = (Primary::new(), Primary::new());
            let key = KeyRef::new(UNNAMED, b"key");
            put(&mut primary, key, kind, &numbered(0..4_000));
            let some = || (1..4_000).filter(|number| number % every == 0);
            put(&mut partial, key, kind, &numbered(some()));
            primary.log.clear();
            assert!(primary.keyspace().delete_range(key, 500..3_001));
            primary.replicate(&mut partial.shard, &mut partial.arena);
            let kept = numbered(some().filter(|number| !(500..3_001).contains(number)));
            assert_eq!(elements_of(&partial.shard, &partial.arena, key), kept, "{kind:?} {every}");
        }
    }
}

/// Only a faulty node sends such records.
#[test]
fn a_range_delete_that_fits_no_collection_removes_nothing() {
    let mut primary = Primary::new();
    primary.put(b"text", b"value");
    let [hash, list] = [b"hash", b"list"].map(|key| KeyRef::new(UNNAMED, key));
    put(&mut primary, hash, HASH, &numbered(0..1_000));
    put(&mut primary, list, LIST, &numbered(0..1_000));
    let middle = 500u64.to_be_bytes();
    for (key, from, until) in [(b"text", &b""[..], &b"z"[..]), (b"hash", b"", b"z"), (b"list", &middle, b"")]
    {
        let effect = Effect::RangeDelete {
            map: UNNAMED,
            key,
            from,
            until,
            kind: LIST,
            expire_at_ms: 0,
            version: Version(9),
        };
        primary.shard.apply(&mut primary.arena, &effect, primary.now);
    }
    assert_eq!(primary.shard.len(), 3);
    assert!([hash, list].iter().all(|&key| elements_of(&primary.shard, &primary.arena, key).len() == 1_000));
}

/// No entry may be evicted because of memory that is about to be freed.
#[test]
fn a_deleted_range_does_not_count_against_the_budget_of_its_map() {
    let (mut primary, key) = (Primary::new(), KeyRef::new(BOUNDED, b"key"));
    put(&mut primary, key, SORTED_SET, &numbered(0..20_000));
    assert!(primary.keyspace().delete_range(key, 100..20_000));
    primary.keyspace().trim_maps(|_| false);
    assert_eq!(elements_of(&primary.shard, &primary.arena, key).len(), 100);
}
