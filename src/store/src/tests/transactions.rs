//! Tests of transactions on large collections, of their cost, and of paused shards.

use super::*;
use crate::elements::{Change, Element, packed};
use crate::testing::{HASH, LIST, SORTED_SET};

const KINDS: [EntryKind; 3] = [LIST, SORTED_SET, HASH];

fn key(name: &[u8]) -> KeyRef<'_> {
    KeyRef::new(UNNAMED, name)
}

/// Sets the elements with these numbers as names. A `value` of 0 removes them. Odd values of a hash expire.
fn change(keys: &mut Keyspace<'_>, name: &[u8], kind: EntryKind, numbers: std::ops::Range<u64>, value: u64) {
    let expire_at_ms = if kind == HASH && value % 2 == 1 { START_MS + 9_000 } else { 0 };
    let mut bytes = Vec::new();
    for name in numbers.map(u64::to_be_bytes) {
        let put = Change::Put(Element { name: &name, value: &value.to_be_bytes(), expire_at_ms });
        packed::push(&if value == 0 { Change::Remove(&name) } else { put }, &mut bytes);
    }
    keys.change(key(name), kind, &bytes, 0);
}

fn random_step(keys: &mut Keyspace<'_>, random: &mut Random) {
    let name = [random.below(6) as u8];
    let kind = KINDS[usize::from(name[0]) % 3];
    let value = keys.peek(key(&name)).map(|entry| entry.value.to_buf());
    let len = value.as_ref().and_then(|value| Value::from(value).collection(kind)).map_or(0, |all| all.len());
    let (from, count) = (random.below(1_500), [1, 3, 70, 1_200][random.below(4) as usize]);
    match (random.below(24), value) {
        (0, _) => _ = keys.delete(key(&name)),
        (1, Some(value)) => _ = keys.put_copy(key(&[(name[0] + 3) % 6]), key(&name), &value, 0),
        (2, _) => _ = keys.delete_range(key(&name), 0..len),
        (3, _) if count == 1 => keys.clear(UNNAMED),
        (3..6, _) => _ = keys.set_expiry(key(&name), random.below(2) * (START_MS + 5_000)),
        (6..11, _) => {
            let from = from as usize % len.max(1);
            keys.delete_range(key(&name), from..len.min(from + count as usize));
        }
        _ => change(keys, &name, kind, from..from + count, random.below(4)),
    }
}

#[test]
fn a_replica_that_receives_only_committed_transactions_equals_the_primary() {
    for seed in 0..4 {
        let (mut primary, mut random) = (Primary::new(), Random(seed << 32));
        let (mut backup, mut backup_arena) = (Shard::new(), Arena::new());
        for _ in 0..50 {
            let mut keys = primary.keyspace();
            keys.begin_transaction();
            for _ in 0..random.below(12) {
                random_step(&mut keys, &mut random);
                let undo_log = keys.pause_transaction().expect("a transaction");
                primary.arena.free_some(5);
                primary.log.set_sharing(random.below(2) == 0);
                keys = primary.keyspace();
                keys.resume_transaction(undo_log);
            }
            if random.below(2) == 0 {
                keys.commit()
            } else {
                drop(keys.roll_back())
            }
            primary.replicate(&mut backup, &mut backup_arena);
            primary.shard.lazy_free_step(&mut primary.arena);
            primary.shard.check();
            let counts = |it: &Shard| (it.digest(), it.len(), it.expiring(), it.with_expiring_elements());
            assert_eq!(counts(&primary.shard), counts(&backup), "seed {seed}");
        }
        while primary.shard.lazy_free_step(&mut primary.arena) {}
        while !primary.shard.tidy(&mut primary.arena, 100) {}
        assert_eq!(primary.arena.lazy_free_bytes(), 0);
        while !primary.shard.release_some(&mut primary.arena, 100) || primary.arena.free_some(100) {}
        assert_eq!((primary.shard.bytes(), primary.arena.bytes_held()), (0, primary.arena.bytes_used()));
    }
}

#[test]
fn the_memory_of_a_transaction_does_not_depend_on_the_size_of_a_collection() {
    for kind in KINDS {
        let mut primary = Primary::new();
        change(&mut primary.keyspace(), b"k", kind, 0..40_000, 2);
        let (digest, used) = (primary.shard.digest(), primary.arena.bytes_used());
        let mut keys = primary.keyspace();
        keys.begin_transaction();
        change(&mut keys, b"k", kind, 5..7, 4);
        assert_eq!(keys.delete_range(key(b"k"), 0..10), kind != HASH);
        keys.set_expiry(key(b"k"), START_MS + 5_000);
        assert!(keys.undo_bytes() + keys.logged_bytes() < 1_000);
        keys.delete_range(key(b"k"), 10..30_000);
        assert!(keys.logged_bytes() < 1_000);
        (1..4_000).for_each(|value| change(&mut keys, b"k", kind, 5..6, value));
        keys.delete(key(b"k"));
        assert!(keys.undo_bytes() < 40_000 && keys.arena.bytes_used() < used + 10_000);
        keys.roll_back();
        assert!(primary.shard.digest() == digest && !primary.arena.is_freeing());
    }
}

#[test]
fn repeated_changes_keep_one_earlier_version_of_an_entry() {
    let mut primary = Primary::new();
    let (mut backup, mut backup_arena) = (Shard::new(), Arena::new());
    primary.put(b"text", &[0; 5_000]);
    (0..40).for_each(|name| change(&mut primary.keyspace(), &[name], HASH, 0..20, 2));
    let used = primary.shard.entry_bytes();
    let mut keys = primary.keyspace();
    keys.begin_transaction();
    (0..=255).for_each(|byte| _ = keys.put(key(b"text"), Value::string(&[byte; 5_000]), 0));
    assert!(keys.logged() == 256 && keys.logged_bytes() < 12_000);
    (0..2_000).for_each(|step| change(&mut keys, &[(step % 40) as u8], HASH, 0..1, 2 + 2 * step));
    assert!(keys.undo_bytes() < 15_000);
    assert_eq!(keys.shard.entry_bytes(), 2 * used);
    keys.commit();
    assert_eq!(primary.shard.entry_bytes(), used);
    primary.replicate(&mut backup, &mut backup_arena);
    assert_same((&primary.shard, &primary.arena), (&backup, &backup_arena));
}

#[test]
fn deleting_the_last_entry_commits_to_a_counting_log_and_frees_the_entry() {
    let mut primary = Primary { log: RecordLog::counting(), ..Primary::new() };
    primary.put(b"lock", b"owner");
    let mut keys = primary.keyspace();
    keys.begin_transaction();
    assert_eq!((keys.logged(), keys.logged_bytes()), (0, 0));
    keys.delete(key(b"lock"));
    assert!(keys.logged() == 1 && keys.logged_bytes() > 0);
    keys.commit();
    assert_eq!((keys.logged(), keys.logged_bytes()), (2, 0));
    assert_eq!(primary.shard.entry_bytes(), 0);
}

#[test]
fn a_paused_shard_is_left_alone_while_another_shard_defragments_the_arena() {
    let (mut primary, mut other) = (Primary::new(), Shard::new());
    let value = [7; 4_000];
    for number in 0..3_000u32 {
        let (map, key, kind, version) = (UNNAMED, &number.to_be_bytes(), EntryKind::STRING, Version(1));
        let put = Effect::Put { map, key, value: &value, kind, expire_at_ms: 0, version };
        let shard = if number % 50 == 0 { &mut primary.shard } else { &mut other };
        shard.apply(&mut primary.arena, &put, primary.now);
    }
    change(&mut primary.keyspace(), b"set", SORTED_SET, 0..2_000, 2);
    primary.keyspace().delete_range(key(b"set"), 0..1_000);
    let before = contents(&primary.shard, &primary.arena);
    let mut keys = primary.keyspace();
    keys.begin_transaction();
    (0..3_000u32).step_by(100).for_each(|number| assert!(keys.delete(key(&number.to_be_bytes()))));
    keys.set_expiry(key(b"set"), START_MS + 1);
    let undo_log = keys.pause_transaction().expect("a transaction");
    primary.advance_ms(5_000);
    other.release_some(&mut primary.arena, usize::MAX);
    let mut driver = Driver::default();
    driver.step(&mut other, &mut primary.arena, false);
    driver.step(&mut primary.shard, &mut primary.arena, false);
    assert!(primary.shard.is_paused() && primary.arena.has_draining());
    assert!(
        primary.shard.tidy(&mut primary.arena, 1_000) && !primary.shard.lazy_free_step(&mut primary.arena)
    );
    primary.arena.set_needs_lazy_free(false);
    let mut keys = primary.keyspace();
    let logged = keys.logged();
    keys.trim_maps(|_| false);
    assert_eq!((keys.sweep_expired(100), keys.logged()), (0, logged));
    keys.resume_transaction(undo_log);
    keys.roll_back();
    assert!(!primary.shard.is_paused() && primary.arena.needs_lazy_free());
    driver.settle(&mut primary);
    assert!(!primary.arena.has_draining());
    assert_eq!(contents(&primary.shard, &primary.arena), before);
}

#[test]
#[cfg(debug_assertions)]
#[should_panic(expected = "a transaction is paused")]
fn reading_a_paused_shard_is_detected() {
    let mut primary = Primary::new();
    let mut keys = primary.keyspace();
    keys.begin_transaction();
    keys.pause_transaction();
    keys.get(key(b"k"));
}
