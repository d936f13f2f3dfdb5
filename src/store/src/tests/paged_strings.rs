//! Tests of strings that are changed in place.

use super::*;
use crate::elements::{Change, Element, packed};
use crate::record::encode;
use crate::value::paged_string::PAGE_BYTES;
use ringdove_core::limits::VALUE_BYTES_MAX;

const KEYS: [&[u8]; 2] = [b"a", b"b"];

fn string_of(shard: &Shard, arena: &Arena, key: &[u8]) -> Vec<u8> {
    let string = shard.get(arena, KeyRef::new(UNNAMED, key)).and_then(|entry| entry.value.as_string());
    string.map(|string| string.read(0..usize::MAX).into_owned()).unwrap_or_default()
}

/// Changes one of the strings, and its model, in a random way.
fn change(keys: &mut Keyspace<'_>, model: &mut [Vec<u8>; 2], random: &mut Random) {
    let index = random.below(2) as usize;
    let (key, other) = (KeyRef::new(UNNAMED, KEYS[index]), KeyRef::new(UNNAMED, KEYS[1 - index]));
    let len_max = [3, 3_000, 70_000][random.below(3) as usize];
    let bytes = vec![random.next() as u8; random.below(len_max) as usize];
    match random.below(12) {
        0 => {
            keys.delete(key);
            model[index].clear();
        }
        1 => {
            keys.put(key, Value::string(&bytes), 0);
            model[index] = bytes;
        }
        2 => {
            let Some(value) = keys.peek(other).map(|entry| entry.value.to_buf()) else { return };
            keys.put_copy(key, other, &value, 0);
            model[index] = model[1 - index].clone();
        }
        _ => {
            let (string, bytes) = (&mut model[index], &bytes[..bytes.len().min(2_500)]);
            let first = random.below(string.len() as u64 + 2_000) as usize;
            let second = first + bytes.len() + random.below(1_500) as usize;
            let len_min = random.below(second as u64 + 3_000) as usize;
            keys.patch(key, len_min, &[Patch { at: first, bytes }, Patch { at: second, bytes: b"!" }], 0);
            string.resize(string.len().max(len_min).max(second + 1), 0);
            string[first..first + bytes.len()].copy_from_slice(bytes);
            string[second] = b'!';
        }
    }
}

#[test]
fn patches_agree_with_a_model_in_and_outside_transactions() {
    let (mut random, mut primary, mut model) = (Random(1), Primary::new(), [Vec::new(), Vec::new()]);
    let (mut backup, mut backup_arena) = (Shard::new(), Arena::new());
    for step in 0..1_500 {
        primary.log.set_sharing(step % 4 > 0);
        let (mut keys, mut changed) = (primary.keyspace(), model.clone());
        let (is_transaction, commits) = (step % 3 > 0, step % 3 < 2);
        if is_transaction {
            keys.begin_transaction();
        }
        for _ in 0..random.below(6) {
            let before = keys.logged_bytes();
            change(&mut keys, &mut changed, &mut random);
            assert!(keys.logged_bytes() >= before);
        }
        if commits {
            keys.commit();
            model = changed;
        } else {
            keys.roll_back();
        }
        primary.replicate(&mut backup, &mut backup_arena);
        assert_same((&primary.shard, &primary.arena), (&backup, &backup_arena));
        for (key, expected) in KEYS.iter().zip(&model) {
            assert!(string_of(&backup, &backup_arena, key) == *expected, "step {step}");
        }
    }
}

/// The strings that such loops replace stay in memory until the transaction ends.
#[test]
fn a_transaction_pays_for_each_string_that_it_creates_or_converts_again() {
    const LEN: usize = 300_000;
    let [source, copy] = KEYS.map(|key| KeyRef::new(UNNAMED, key));
    let mut primary = Primary::new();
    primary.put(source.key, &vec![1; LEN]);
    primary.log.set_sharing(true);
    let mut keys = primary.keyspace();
    let (value, patches) =
        (keys.peek(source).expect("a string").value.to_buf(), [Patch { at: 0, bytes: b"!" }]);
    keys.begin_transaction();
    for round in 0..3 {
        keys.put_copy(copy, source, &value, 0);
        keys.patch(copy, 0, &patches, 0);
        assert_eq!(keys.logged_bytes() / LEN, round);
    }
    for round in 3..6 {
        keys.delete(copy);
        keys.patch(copy, LEN, &[], 0);
        assert_eq!(keys.logged_bytes() / LEN, round);
    }
    keys.arena_bytes_max = 0;
    assert_eq!(keys.patch(source, 0, &patches, 0), None, "both forms do not fit");
    keys.roll_back();
    assert!(keys.patch(source, 0, &patches, 0) > Some(LEN));
}

#[test]
fn pages_take_little_more_memory_than_their_string() {
    let mut primary = Primary::new();
    primary.put(b"converted", &vec![1; 1_000_000]);
    primary.keyspace().patch(KeyRef::new(UNNAMED, b"converted"), 0, &[Patch { at: 0, bytes: b"!" }], 0);
    for at in (0..1_000_000).step_by(100) {
        primary.keyspace().patch(KeyRef::new(UNNAMED, b"appended"), 0, &[Patch { at, bytes: &[1; 100] }], 0);
    }
    primary.shard.scan(&primary.arena, 0, usize::MAX, |entry| {
        assert!((1_000_000..1_100_000).contains(&entry.value.len()), "{}", entry.value.len());
        assert_eq!(entry.value.kind(), EntryKind::PAGED_STRING);
    });
}

#[test]
fn a_record_with_an_impossible_page_is_refused() {
    let last = (VALUE_BYTES_MAX as usize / PAGE_BYTES) as u32;
    let is_accepted = |change: Change<'_>| {
        let (mut changes, mut record) = (Vec::new(), Vec::new());
        packed::push(&change, &mut changes);
        let (kind, version) = (EntryKind::PAGED_STRING, Version(1));
        encode(
            &Effect::Change { map: UNNAMED, key: b"k", changes: &changes, kind, expire_at_ms: 0, version },
            &mut record,
        );
        decode(&mut &record[..]).is_ok()
    };
    assert!(is_accepted(Change::Put(Element::new(&last.to_be_bytes(), b"v"))));
    assert!(!is_accepted(Change::Put(Element::new(&(last + 1).to_be_bytes(), b"v"))));
    assert!(!is_accepted(Change::Put(Element::new(&[0; 4], &[0; PAGE_BYTES + 1]))));
    assert!(!is_accepted(Change::Put(Element::new(&[0; 3], b"v"))));
    assert!(!is_accepted(Change::Remove(&[0; 4])));
}
