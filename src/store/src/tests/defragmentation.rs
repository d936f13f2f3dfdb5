//! Tests of the defragmenter: moves change no data, bound the waste, and come to an end.

use super::*;
use crate::elements::{Change, Element, packed};
use crate::testing::{HASH, LIST, SORTED_SET};

/// Takes passes through a single shard, as the engine does through all shards of a full node.
#[derive(Default)]
pub(super) struct Driver {
    defragmenter: Defragmenter,
    cursor: Option<ShardCursor>,
    passes: usize,
}

impl Driver {
    /// Runs a step. Returns false if there was nothing to do.
    pub(super) fn step(&mut self, shard: &mut Shard, arena: &mut Arena, moves_everything: bool) -> bool {
        let used: u64 = arena.bytes_used();
        self.defragmenter.measure([&mut *arena].into_iter(), used, used);
        if self.cursor.is_none() && (moves_everything || self.defragmenter.is_due()) {
            self.defragmenter.begin(moves_everything);
            self.passes += 1;
        }
        let Some(pass) = self.defragmenter.step() else { return false };
        if self.cursor.is_none() {
            arena.plan_draining(pass);
        }
        if shard.defragment(arena, self.cursor.get_or_insert_default(), pass) {
            self.defragmenter.end();
            self.cursor = None;
        }
        true
    }

    /// Runs steps until there is nothing to do, and returns their number.
    pub(super) fn settle(&mut self, Primary { shard, arena, .. }: &mut Primary) -> usize {
        (0..100_000).find(|_| !self.step(shard, arena, false)).expect("the work ends")
    }
}

fn set_elements(primary: &mut Primary, key: u64, kind: EntryKind, names: std::ops::Range<u64>, value: &[u8]) {
    let mut bytes = Vec::new();
    for name in names.map(|name| format!("a name with a long prefix {name:08}")) {
        packed::push(&Change::Put(Element::new(name.as_bytes(), value)), &mut bytes);
    }
    primary.keyspace().change(KeyRef::new(UNNAMED, &key.to_be_bytes()), kind, &bytes, 0);
}

fn delete(primary: &mut Primary, key: u64) {
    primary.keyspace().delete(KeyRef::new(UNNAMED, &key.to_be_bytes()));
}

#[test]
fn moves_between_writes_change_neither_the_data_nor_its_size() {
    let (mut primary, mut driver, mut random) = (Primary::new(), Driver::default(), Random(1));
    let (mut unmoved, mut arena) = (Shard::new(), Arena::new());
    for _ in 0..600 {
        let (key, first) = (random.below(24), random.below(4_000));
        match [HASH, LIST, SORTED_SET].get(key as usize % 4) {
            _ if random.below(20) == 0 => delete(&mut primary, key),
            Some(&kind) => {
                set_elements(&mut primary, key, kind, first..first + random.below(200), &first.to_be_bytes())
            }
            None => drop(primary.put(&key.to_be_bytes(), &vec![first as u8; first as usize * 25])),
        }
        primary.replicate(&mut unmoved, &mut arena);
        driver.step(&mut primary.shard, &mut primary.arena, true);
    }
    assert!(driver.passes > 10, "{}", driver.passes);
    assert_same((&primary.shard, &primary.arena), (&unmoved, &arena));
    assert_eq!(primary.shard.bytes(), unmoved.bytes());
    unmoved.scan(&arena, 0, usize::MAX, |entry| {
        let moved = primary.shard.get(&primary.arena, KeyRef::new(entry.map, entry.key)).expect("an entry");
        if let Some((expected, moved)) = entry.value.elements.zip(moved.value.elements) {
            assert!(expected.iter().eq(moved.iter()));
            assert!(expected.iter().all(|element| moved.get(element.name) == Some(element)));
        }
    });
}

#[test]
fn only_holes_that_are_not_reused_begin_a_pass() {
    let (mut primary, mut driver) = (Primary::new(), Driver::default());
    for key in 0..3_000 {
        set_elements(&mut primary, key, HASH, 0..4, &[1; 700]);
        delete(&mut primary, key.wrapping_sub(1_000));
        primary.log.clear();
        assert_eq!(driver.settle(&mut primary), 0);
    }
    // No key is deleted, and the data grows, but the old leaves are too small for the new ones.
    (2_000..3_000).for_each(|key| set_elements(&mut primary, key, HASH, 0..3, &[1; 1_500]));
    assert!(driver.settle(&mut primary) > 0);
    assert_eq!(driver.passes, 1);
}

#[test]
fn a_long_collection_is_moved_in_short_steps() {
    let (mut primary, mut driver) = (Primary::new(), Driver::default());
    (0..2).for_each(|key| set_elements(&mut primary, key, LIST, 0..5_000, &[1; 700]));
    assert_eq!(driver.settle(&mut primary), 0);
    delete(&mut primary, 0);
    while primary.arena.free_some(64) {}
    assert!(driver.settle(&mut primary) > 40);
}

#[test]
fn passes_keep_pace_with_strings_whose_sizes_drift() {
    const LIMIT: u64 = 16 << 20;
    let (mut primary, mut driver, mut random) = (Primary::new(), Driver::default(), Random(2));
    let (mut keys, mut since_step): (Vec<u64>, u64) = (Vec::new(), 0);
    for size in [1_000, 5_000, 25_000, 2_000] {
        for _ in 0..LIMIT / size {
            let key: u64 = random.next();
            primary.put(&key.to_be_bytes(), &vec![0; (size + random.below(size)) as usize]);
            primary.log.clear();
            keys.push(key);
            while primary.arena.bytes_used() > LIMIT {
                delete(&mut primary, keys.swap_remove(random.below(keys.len() as u64) as usize));
            }
            since_step += size;
            if since_step > LIMIT / 64 {
                since_step = 0;
                driver.step(&mut primary.shard, &mut primary.arena, false);
            }
            assert!(primary.arena.bytes_resident() < LIMIT * 4 / 3, "{size}");
        }
    }
    driver.settle(&mut primary);
    assert!(primary.arena.bytes_resident() <= LIMIT * 17 / 16);
}

#[test]
fn a_pass_frees_cleared_entries_although_no_block_is_wasteful() {
    let mut primary = Primary::new();
    for key in 0..5_000u64 {
        primary.put(&key.to_be_bytes(), b"value");
    }
    assert!(!primary.arena.plan_draining(&mut Pass::default()));
    primary.keyspace().clear(UNNAMED);
    let Primary { shard, arena, .. } = &mut primary;
    assert!(arena.plan_draining(&mut Pass::default()) && !arena.has_draining());
    let mut cursor = ShardCursor::default();
    while !shard.defragment(arena, &mut cursor, &mut Pass::default()) {}
    assert_eq!(arena.bytes_held(), arena.bytes_used());
}
