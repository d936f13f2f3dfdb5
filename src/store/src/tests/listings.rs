//! Tests of the listings of small maps.

use super::*;

const MAPS: [MapId; 3] = [UNNAMED, MapId(7), MapId(8)];

fn put(keys: &mut Keyspace<'_>, map: MapId, number: u64) {
    keys.put(KeyRef::new(map, &number.to_le_bytes()), Value::string(b"v"), 0);
}

/// The keys of a map that a scan finds, and the number of entries that it visits.
fn scanned(shard: &Shard, arena: &Arena, map: MapId) -> (Vec<Vec<u8>>, usize) {
    let (mut found, mut visited, mut cursor) = (Vec::new(), 0, 0);
    while cursor < Shard::CURSOR_END {
        cursor = shard.scan_map(arena, map, cursor..Shard::CURSOR_END, 7, |view| {
            visited += 1;
            found.extend((view.map == map).then(|| view.key.to_vec()));
        });
    }
    found.sort();
    (found, visited)
}

#[test]
fn a_small_map_is_scanned_alone_whichever_map_came_first() {
    for [small, large] in [[UNNAMED, MapId(7)], [MapId(7), UNNAMED]] {
        for is_small_first in [false, true] {
            let mut primary = Primary::new();
            let mut fills = [(large, 5_000), (small, 20)];
            fills.rotate_left(usize::from(is_small_first));
            for (map, count) in fills {
                (0..count).for_each(|number| put(&mut primary.keyspace(), map, number));
            }
            while is_small_first && !primary.shard.tidy(&mut primary.arena, 100) {}
            let (found, visited) = scanned(&primary.shard, &primary.arena, small);
            assert_eq!((found.len(), visited), (20, 20));

            (20..1_000).for_each(|number| put(&mut primary.keyspace(), small, number));
            assert!(!primary.shard.is_listed(small));
            primary.shard.release(&mut primary.arena);
            assert_eq!(primary.arena.bytes_used(), empty_bytes(&primary.arena));
        }
    }
}

#[test]
fn keys_whose_hashes_share_a_prefix_stay_listed() {
    let mut seen = BTreeMap::new();
    let prefix = |number: u64| KeyRef::new(MapId(7), &number.to_le_bytes()).prefix();
    let twins = (0..).find_map(|number| Some([seen.insert(prefix(number), number)?, number])).expect("twins");
    let mut primary = Primary::new();
    (0..500).for_each(|number| put(&mut primary.keyspace(), UNNAMED, number));
    twins.into_iter().for_each(|number| put(&mut primary.keyspace(), MapId(7), number));
    assert!(primary.keyspace().delete(KeyRef::new(MapId(7), &twins[0].to_le_bytes())));
    assert_eq!(scanned(&primary.shard, &primary.arena, MapId(7)), (vec![twins[1].to_le_bytes().to_vec()], 1));
}

#[test]
fn listings_follow_changes_rollbacks_and_passes() {
    let mut listed = 0;
    for seed in 0..6 {
        let (mut primary, mut random) = (Primary::new(), Random(seed << 32));
        for _ in 0..120 {
            let (map, is_undone) = (MAPS[random.below(3) as usize], random.below(4) == 0);
            let mut keys = primary.keyspace();
            if is_undone {
                keys.begin_transaction();
            }
            match random.below(12) {
                0 => keys.clear(map),
                1 => (0..900).for_each(|number| put(&mut keys, map, number)),
                2 | 3 => (random.below(20)..900)
                    .for_each(|n: u64| _ = keys.delete(KeyRef::new(map, &n.to_le_bytes()))),
                4..8 => _ = keys.delete(KeyRef::new(map, &random.below(30).to_le_bytes())),
                _ => put(&mut keys, map, random.below(30)),
            }
            if is_undone {
                keys.roll_back();
            }
            primary.shard.tidy(&mut primary.arena, 200);
            let all = contents(&primary.shard, &primary.arena);
            for map in MAPS {
                let expected: Vec<_> =
                    all.keys().filter(|(of, _)| *of == map).map(|(_, key)| key.clone()).collect();
                assert_eq!(scanned(&primary.shard, &primary.arena, map).0, expected, "seed {seed}");
                assert_eq!(primary.shard.entries_of(&primary.arena, map).count(), expected.len());
                assert_eq!(primary.keyspace().random_in(map, random.next()).is_some(), !expected.is_empty());
                listed += usize::from(!expected.is_empty() && primary.shard.is_listed(map));
            }
        }
    }
    assert!(listed > 100, "{listed}");
}
