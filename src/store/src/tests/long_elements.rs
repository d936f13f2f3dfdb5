//! Tests of collections whose elements have names as long as values.

use super::*;
use crate::elements::{Change, Element, Elements, SHARED_LEAF_BYTES_MAX, SortKey, packed};
use crate::testing::{HASH, SORTED_SET};
use ringdove_core::limits::VALUE_BYTES_MAX;

fn put(primary: &mut Primary, key: KeyRef<'_>, kind: EntryKind, elements: &[([u8; 8], Vec<u8>)]) {
    let mut bytes = Vec::new();
    elements
        .iter()
        .for_each(|(value, name)| packed::push(&Change::Put(Element::new(name, value)), &mut bytes));
    primary.keyspace().change(key, kind, &bytes, 0);
}

fn large<'a>(primary: &'a Primary, key: KeyRef<'_>) -> &'a Elements {
    primary.shard.get(&primary.arena, key).unwrap().value.large_collection().unwrap()
}

/// Members with few scores, so that neighbours may differ only in their last bytes.
fn member(random: &mut Random) -> ([u8; 8], Vec<u8>) {
    let (filler, number) =
        (vec![b'x'; [0, 0, 0, 2_000, 70_000][random.below(5) as usize]], random.next().to_be_bytes());
    let name =
        if random.below(2) == 0 { [&number[..], &filler].concat() } else { [&filler[..], &number].concat() };
    (random.below(8).to_be_bytes(), name)
}

#[test]
fn a_range_delete_of_long_members_is_short_and_exact() {
    let (mut random, key) = (Random(1), KeyRef::new(UNNAMED, b"key"));
    let (mut primary, mut follower, mut model) = (Primary::new(), Primary::new(), BTreeSet::new());
    let mut outcomes = [0; 2];
    for _ in 0..150 {
        let members: Vec<_> = (model.len()..40).map(|_| member(&mut random)).collect();
        put(&mut primary, key, SORTED_SET, &members);
        model.extend(members);
        primary.replicate(&mut follower.shard, &mut follower.arena);
        let start = random.below(40) as usize;
        let ranks = start..40.min(start + 1 + random.below(8) as usize);
        let is_deleted = primary.keyspace().delete_range(key, ranks.clone());
        outcomes[usize::from(is_deleted)] += 1;
        if is_deleted {
            assert!(primary.log.records().len() < 5_000);
            model = model
                .into_iter()
                .enumerate()
                .filter(|(rank, _)| !ranks.contains(rank))
                .map(|(_, it)| it)
                .collect();
        }
        primary.replicate(&mut follower.shard, &mut follower.arena);
        for replica in [&primary, &follower] {
            let stored = large(replica, key).iter().map(|it| (it.value, it.name));
            assert!(stored.eq(model.iter().map(|(score, name)| (&score[..], &name[..]))));
        }
    }
    assert!(outcomes[0] > 0 && outcomes[1] > 100, "{outcomes:?}");
}

#[test]
fn a_long_element_shares_its_leaf_with_no_other() {
    for kind in [HASH, SORTED_SET] {
        let (mut primary, mut random, key) = (Primary::new(), Random(2), KeyRef::new(UNNAMED, b"key"));
        let short: Vec<_> =
            (0..200u64).map(|number| (number.to_be_bytes(), number.to_be_bytes().to_vec())).collect();
        put(&mut primary, key, kind, &short);
        for _ in 0..100 {
            put(&mut primary, key, kind, &[member(&mut random)]);
        }
        let mut from = Some(SortKey::new());
        while let Some(at) = from {
            let mut leaf = Vec::new();
            let (next, count) = large(&primary, key).read(&at, ScanLimit { count: 1, bytes: 1 }, &mut leaf);
            from = next;
            assert!(
                count == 1 || leaf.len() <= SHARED_LEAF_BYTES_MAX,
                "{count} elements of {} bytes",
                leaf.len()
            );
        }
    }
}

#[test]
fn a_record_holds_the_longest_element_after_other_elements() {
    let (mut primary, mut follower, key) = (Primary::new(), Primary::new(), KeyRef::new(UNNAMED, b"key"));
    let elements = [([0; 8], vec![1; 200_000]), ([1; 8], vec![2; VALUE_BYTES_MAX as usize])];
    put(&mut primary, key, HASH, &elements);
    primary.replicate(&mut follower.shard, &mut follower.arena);
    assert_eq!(follower.shard.digest(), primary.shard.digest());
}
