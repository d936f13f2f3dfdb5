//! Tests of collections that several keys share after COPY. Each key must change independently, both on the primary and
//! on a replica, which receives only a reference to the source key.

use super::*;
use crate::elements::{Change, Element, packed};
use crate::testing::HASH;

/// Value and expiry by name.
type Fields = BTreeMap<Vec<u8>, (Vec<u8>, u64)>;

const KEYS: u64 = 5;

fn key_of(number: u64) -> [u8; 8] {
    number.to_be_bytes()
}

fn change(primary: &mut Primary, map: MapId, key: &[u8], changes: &[Change<'_>]) {
    let mut bytes = Vec::new();
    changes.iter().for_each(|change| packed::push(change, &mut bytes));
    primary.keyspace().change(KeyRef::new(map, key), HASH, &bytes, 0);
}

/// A hash of this many fields, which have values of 40 bytes.
fn fill(primary: &mut Primary, key: &[u8], fields: u64) {
    let names: Vec<_> = (0..fields).map(key_of).collect();
    let changes: Vec<_> = names.iter().map(|name| Change::Put(Element::new(name, &[7; 40]))).collect();
    change(primary, UNNAMED, key, &changes);
}

/// Copies what is at a key to another, as COPY does.
fn copy(keys: &mut Keyspace<'_>, from: KeyRef<'_>, to: KeyRef<'_>) {
    let entry = keys.peek(from).expect("it is there");
    let (value, expire_at_ms) = (entry.value.to_buf(), entry.expire_at_ms);
    keys.put_copy(to, from, &value, expire_at_ms);
}

fn fields_of(shard: &Shard, arena: &Arena, key: KeyRef<'_>) -> Fields {
    let stored = shard.get(arena, key).and_then(|entry| entry.value.collection(HASH));
    let fields = stored.into_iter().flat_map(|hash| hash.iter());
    fields.map(|field| (field.name.to_vec(), (field.value.to_vec(), field.expire_at_ms))).collect()
}

#[test]
fn each_key_changes_on_its_own() {
    for seed in 0..6 {
        let mut random = Random(seed << 32);
        let mut primary = Primary::new();
        let (mut backup, mut backup_arena) = (Shard::new(), Arena::new());
        let empty_bytes = primary.arena.bytes_used();
        let mut model = BTreeMap::<(MapId, u64), Fields>::new();
        let mut shared = 0;
        for step in 0..6_000u64 {
            let map = [UNNAMED, SESSIONS][random.below(2) as usize];
            let (number, other) = (random.below(KEYS), random.below(KEYS));
            let (key, to) = (key_of(number), key_of(other));
            let (key, to) = (KeyRef::new(map, &key), KeyRef::new(UNNAMED, &to));
            let is_other = (key.map, key.key) != (to.map, to.key);
            let held = model.get(&(map, number)).cloned().unwrap_or_default();
            // For a quarter of the steps, log copies with all their elements instead of a reference to the source key.
            primary.log.set_sharing(step / 100 % 4 > 0);
            match random.below(100) {
                choice @ 0..6 if !held.is_empty() && is_other => {
                    copy(&mut primary.keyspace(), key, to);
                    if choice < 3 {
                        assert!(primary.keyspace().delete(key));
                        model.remove(&(map, number));
                    }
                    model.insert((UNNAMED, other), held);
                }
                6 => {
                    primary.keyspace().delete(key);
                    model.remove(&(map, number));
                }
                7 if !held.is_empty() => {
                    let expire_at_ms = START_MS + 1_000_000 + step;
                    assert!(primary.keyspace().set_expiry(key, expire_at_ms));
                }
                _ => {
                    let (name, value) = (key_of(random.below(300)), vec![step as u8; 150]);
                    let fields = model.entry((map, number)).or_default();
                    if random.below(10) < 3 {
                        change(&mut primary, map, key.key, &[Change::Remove(&name)]);
                        fields.remove(&name[..]);
                    } else {
                        let expire_at_ms = if random.below(3) == 0 { START_MS + 500_000 + step } else { 0 };
                        let element = Element { name: &name, value: &value, expire_at_ms };
                        change(&mut primary, map, key.key, &[Change::Put(element)]);
                        fields.insert(name.to_vec(), (value, expire_at_ms));
                    }
                }
            }
            if step % 50 == 0 {
                let mut records = primary.log.records();
                while !records.is_empty() {
                    let effect = decode(&mut records).expect("own record");
                    shared += usize::from(matches!(effect, Effect::Share { .. }));
                }
                primary.replicate(&mut backup, &mut backup_arena);
                assert_same((&primary.shard, &primary.arena), (&backup, &backup_arena));
                assert_eq!(backup.with_expiring_elements(), primary.shard.with_expiring_elements());
                for ((map, number), fields) in &model {
                    let key = key_of(*number);
                    let key = KeyRef::new(*map, &key);
                    assert_eq!(fields_of(&primary.shard, &primary.arena, key), *fields);
                    assert_eq!(fields_of(&backup, &backup_arena, key), *fields, "at the follower");
                }
            }
        }
        assert!(shared > 50, "{shared} records");
        // Shared elements count towards the memory of each key, and deleting a key subtracts the amount that was
        // counted for it.
        for (shard, mut arena) in [(primary.shard, primary.arena), (backup, backup_arena)] {
            shard.release(&mut arena);
            while arena.free_some(10) {}
            // Hundreds of copies of several thousand bytes were made. The arena's bookkeeping has grown with its blocks.
            assert!(arena.bytes_held() < empty_bytes + 20_000, "{} stay", arena.bytes_held());
        }
    }
}

#[test]
fn a_copy_is_one_short_record_if_all_receivers_can_look_the_elements_up() {
    let mut primary = Primary::new();
    fill(&mut primary, b"from", 20_000);
    let (from, to) = (KeyRef::new(UNNAMED, b"from"), KeyRef::new(UNNAMED, b"to"));
    primary.log.clear();
    // `at_commit` is set for a transaction, whose receivers may change while it is paused.
    let mut logged = |shares, at_commit: Option<bool>| {
        primary.log.set_sharing(shares);
        let mut keys = primary.keyspace();
        if at_commit.is_some() {
            keys.begin_transaction();
        }
        copy(&mut keys, from, to);
        if let Some((undo_log, shares)) = keys.pause_transaction().zip(at_commit) {
            keys.log.set_sharing(shares);
            keys.resume_transaction(undo_log);
            keys.commit();
        }
        primary.log.take().len()
    };
    assert!(logged(true, None) < 100 && logged(true, Some(true)) < 100);
    let whole = logged(false, None);
    assert!(whole > 900_000);
    assert_eq!([logged(false, Some(false)), logged(true, Some(false))], [whole; 2]);
}

/// A replica built from a snapshot may use the small format for a collection that has shrunk on the primary.
#[test]
fn a_backup_copies_what_it_has_in_another_form() {
    let mut primary = Primary::new();
    let (mut backup, mut backup_arena) = (Shard::new(), Arena::new());
    fill(&mut primary, b"from", 100);
    let names: Vec<_> = (1..100).map(key_of).collect();
    let removals: Vec<_> = names.iter().map(|name| Change::Remove(name)).collect();
    change(&mut primary, UNNAMED, b"from", &removals);
    primary.log.clear();
    let (from, to) = (KeyRef::new(UNNAMED, b"from"), KeyRef::new(UNNAMED, b"to"));
    let entry = primary.shard.get(&primary.arena, from).expect("it is there");
    assert!(entry.value.is_large_collection());
    entry.each_effect(|effect| backup.apply(&mut backup_arena, effect, primary.now));
    assert!(!backup.get(&backup_arena, from).expect("it is there").value.is_large_collection());
    primary.log.set_sharing(true);
    copy(&mut primary.keyspace(), from, to);
    assert_eq!(primary.log.count(), 1);
    primary.replicate(&mut backup, &mut backup_arena);
    assert_eq!(fields_of(&backup, &backup_arena, to).len(), 1);
    assert_eq!(backup.digest(), primary.shard.digest());
}

/// Only a replica that has diverged from its primary can lack the source key. The next digest comparison detects this.
#[test]
fn without_the_other_key_there_is_nothing_to_share() {
    let mut primary = Primary::new();
    primary.put(b"key", b"value");
    let (version, now) = (Version(9), primary.now);
    let effect = Effect::Share {
        map: UNNAMED,
        key: b"key",
        source_map: SESSIONS,
        source: b"missing",
        expire_at_ms: 0,
        version,
    };
    primary.shard.apply(&mut primary.arena, &effect, now);
    assert!(primary.shard.is_empty());
}
