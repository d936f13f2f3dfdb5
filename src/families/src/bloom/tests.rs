use super::Filter;
use super::header::{Hashes, Header, Request};
use crate::murmur::murmur_hash_64a;
use crate::rdb;
use crate::testing::Stage;
use ringdove_core::resp::{Proto, Reply};

fn items(command: &str, prefix: &str, count: usize) -> String {
    (0..count).fold(command.to_owned(), |command, n| format!("{command} {prefix}{n}"))
}

fn each(stage: &mut Stage, command: &str, prefix: &str, thousands: usize) -> usize {
    (0..thousands)
        .map(|n| stage.run(&items(command, &format!("{prefix}{n}:"), 1_000)).matches(":1").count())
        .sum()
}

#[test]
fn commands_reply_like_redisbloom() {
    let mut stage = Stage::new();
    stage.check(
        "BF.EXISTS f a => :0
         BF.MADD f a b a => (:1 :1 :0)
         BF.ADD f b => :0
         BF.MEXISTS f a c => (:1 :0)
         BF.DEBUG f => (size:2 bytes:144 bits:1152 hashes:8 hashwidth:64 capacity:100 size:2 ratio:0.005)
         BF.RESERVE f 0.1 5 => -ERR item exists
         BF.RESERVE n 0.000001 2 NONSCALING => OK
         BF.MADD n a b c a => (:1 :1 -ERR non scaling filter is full)
         BF.ADD n c => -ERR non scaling filter is full
         BF.INFO n EXPANSION => (nil)
         BF.INSERT g NOCREATE ITEMS a => -ERR not found
         BF.INSERT g CAPACITY 1 ERROR 0.0001 EXPANSION 3 ITEMS a b ITEMS => (:1 :1 :1)
         BF.INFO g => (Capacity :4 Size :24 Number of filters :2 Number of items inserted :3 Expansion rate :3)
         BF.INSERT x NOCREATE ITEMS => -ERR wrong number
         BF.RESERVE x 1 5 => -ERR bad error rate
         BF.RESERVE x nan 5 => -ERR bad error rate
         BF.RESERVE x 0.1 0 => -ERR bad capacity
         BF.RESERVE x 0.0000001 1000000000 => -ERR a filter may have at most 511 MiB
         BF.RESERVE x 0.1 5 EXPANSION 2 NONSCALING => -ERR Nonscaling filters cannot expand
         BF.LOADCHUNK x 1 header => -ERR received bad data
         BF.LOADCHUNK x 9 12345678 => -ERR not found
         BF.LOADCHUNK f 146 12 => -ERR received bad data
         BF.LOADCHUNK f 2 12 => -ERR received bad data
         EXISTS x => :0
         SET s v => OK
         BF.ADD s a => -WRONGTYPE",
    );
    stage.proto = Proto::Resp3;
    stage.check("BF.MEXISTS f a c => (Boolean(true) Boolean(false))\nBF.INFO f ITEMS => (Number of items inserted :2)");
}

#[test]
fn the_bits_follow_from_two_murmur_hashes() {
    let mut stage = Stage::new();
    stage.run("BF.RESERVE f 0.01 5000");
    let (mut expected, bits) = (vec![0_u8; 6_896], 55_168);
    for item in (0..300).map(|n| n.to_string()) {
        stage.run(&format!("BF.ADD f {item}"));
        let a = murmur_hash_64a(item.as_bytes(), 0xc6a4_a793_5bd1_e995);
        let b = murmur_hash_64a(item.as_bytes(), a);
        (0..8)
            .map(|i| a.wrapping_add(b.wrapping_mul(i)) % bits)
            .for_each(|bit| expected[bit as usize / 8] |= 1 << (bit % 8));
    }
    assert_eq!(Filter::of(&stage.value("f")).unwrap().chunks().last(), Some((6_897, expected)));
}

#[test]
fn false_positives_stay_within_the_requested_rate() {
    // The second filter grows to five layers.
    for (options, rate) in [("0.01 20000", 0.01), ("0.01 1000", 0.01), ("0.001 20000", 0.001)] {
        let mut stage = Stage::new();
        stage.run(&format!("BF.RESERVE f {options}"));
        each(&mut stage, "BF.MADD f", "in", 20);
        assert_eq!(each(&mut stage, "BF.MEXISTS f", "in", 20), 20_000);
        let found = each(&mut stage, "BF.MEXISTS f", "out", 100) as f64 / 1e5;
        println!("{options}: {found}");
        assert!(found > 0.0 && found <= rate, "{options}: {found}");
    }
}

#[test]
fn an_insertion_writes_less_than_a_kilobyte() {
    for rate in ["0.1", "0.01", "0.002", "0.001", "0.00001", "0.000001", "1e-9", "1e-14"] {
        let mut stage = Stage::new();
        stage.run(&format!("BF.RESERVE f {rate} 1000000"));
        stage.check("BF.ADD f a => :1");
        assert!((100..950).contains(&stage.logged_bytes), "{rate}: {}", stage.logged_bytes);
        stage.check("BF.ADD f a => :0");
        assert_eq!(stage.logged_bytes, 0);
    }
}

#[test]
fn chunks_of_any_size_rebuild_a_filter() {
    let mut stage = Stage::new();
    stage.run("BF.RESERVE f 0.001 300");
    each(&mut stage, "BF.MADD f", "", 2);
    let chunks: Vec<(u64, Vec<u8>)> = Filter::of(&stage.value("f")).unwrap().chunks().collect();
    for (end, chunk) in chunks {
        let mut iterator = if end == 1 { 1 } else { end - chunk.len() as u64 };
        for piece in chunk.chunks(if end == 1 { usize::MAX } else { 37 }) {
            iterator += if end == 1 { 0 } else { piece.len() as u64 };
            assert_eq!(
                stage.call(&[b"BF.LOADCHUNK", &b"g"[..], iterator.to_string().as_bytes(), piece]),
                Reply::Simple("OK".into())
            );
        }
    }
    assert_eq!(stage.value("f").hash(), stage.value("g").hash());
}

#[test]
fn damaged_headers_and_dumps_are_refused_or_usable() {
    let header = Header::new(Request::default()).unwrap().encode();
    let mut stage = Stage::new();
    stage.run("BF.MADD f a b");
    let Reply::Bulk(dump) = stage.call(&["DUMP", "f"]) else { panic!() };
    for byte in [0, 1, 0x7f, 0xff] {
        for at in 0..header.len() {
            let mut header = header.clone();
            header[at] = byte;
            for layer in Header::decode(&header).iter().flat_map(|header| &header.layers) {
                assert!(layer.bits_of(Hashes::of(b"a")).all(|bit| bit < 8 * layer.bytes));
            }
        }
        for at in 0..dump.len() - 10 {
            let mut value = dump[..dump.len() - 10].to_vec();
            value[at] = byte;
            stage.call(&[b"RESTORE", &b"g"[..], b"0", &rdb::seal(&value), b"REPLACE"]);
            stage.run("BF.ADD g c");
            stage.check("BF.EXISTS g c => :1");
        }
    }
}

#[test]
fn loading_a_filter_needs_room_only_for_its_set_bits() {
    let mut stage = Stage::new();
    stage.check("BF.RESERVE f 0.01 1000000 => OK\nBF.ADD f a => :1");
    stage.arena_bytes_max = 1 << 20;
    let chunks: Vec<_> = super::filter::Filter::of(&stage.value("f")).unwrap().chunks().collect();
    for (iterator, chunk) in chunks {
        stage.call(&[&b"BF.LOADCHUNK"[..], b"copy", iterator.to_string().as_bytes(), &chunk]);
    }
    stage.check("BF.EXISTS copy a => :1\nBF.RESERVE new 0.01 1000000 => -OOM");
}
