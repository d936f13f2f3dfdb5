//! Tests with dumps that real servers have written, with corrupted dumps, and with a stream of many chunks.

use super::part::{Delivery, Part};
use super::*;
use crate::rdb::{self, Chunk, DumpError, file};
use crate::stream::STREAM;
use crate::stream::value::{Header, Stream, StreamId};
use ringdove_store::Value;
use ringdove_store::elements::{Elements, Order, packed};
use ringdove_store::record::Limits;

/// Each server ran the following commands, as far as it knows them: `XADD s 1-5 a b`, `XADD s 2-2 a c`,
/// `XADD s 3-3 x -7 y z`, `XGROUP CREATE s g 0`, `XREADGROUP GROUP g c STREAMS s >`, `XDEL s 2-2`,
/// `XNACK s g FAIL IDS 1 3-3` and `XIDMPRECORD s p i 3-3`.
const DUMPS: [(&str, &str); 5] = [
    (
        "Redis 8.8",
        "1b0110000000000000000100000000000000054040400000001800020101010101816102000102010001000181620204\
         0103010101dffd02816302040100010201dffe020201817802dff902817902817a020801ff0203030105020203010167\
         0303030300000000000000010000000000000005e1ca97b6a20100000100000000000000020000000000000002e1ca97\
         b6a20100000100000000000000030000000000000003000000000000000001010163e1ca97b6a2010000e1ca97b6a201\
         000002000000000000000100000000000000050000000000000002000000000000000201000000000000000300000000\
         00000003406440640101700001000e0018a920d0f29b5732",
    ),
    (
        "Valkey 9.1",
        "150110000000000000000100000000000000054040400000001800020101010101816102000102010001000181620204\
         0103010101dffd02816302040100010201dffe020201817802dff902817902817a020801ff0203030105020203010167\
         030303030000000000000001000000000000000557cb97b6a2010000010000000000000002000000000000000257cb97\
         b6a2010000010000000000000003000000000000000357cb97b6a20100000101016357cb97b6a201000057cb97b6a201\
         000003000000000000000100000000000000050000000000000002000000000000000200000000000000030000000000\
         00000350005d340487530252ca",
    ),
    (
        "Redis 7.0",
        "130110000000000000000100000000000000054040400000001800020101010101816102000102010001000181620204\
         0103010101dffd02816302040100010201dffe020201817802dff902817902817a020801ff0203030105020203010167\
         0303030300000000000000010000000000000005cacb97b6a20100000100000000000000020000000000000002cacb97\
         b6a20100000100000000000000030000000000000003cacb97b6a201000001010163cacb97b6a2010000030000000000\
         000001000000000000000500000000000000020000000000000002000000000000000300000000000000030a00081a52\
         8c534b3002",
    ),
    (
        "Redis 6.2",
        "0f0110000000000000000100000000000000054040400000001800020101010101816102000102010001000181620204\
         0103010101dffd02816302040100010201dffe020201817802dff902817902817a020801ff0203030101670303030000\
         000000000001000000000000000535cc97b6a2010000010000000000000002000000000000000235cc97b6a201000001\
         0000000000000003000000000000000335cc97b6a20100000101016335cc97b6a2010000030000000000000001000000\
         000000000500000000000000020000000000000002000000000000000300000000000000030900d5ab18703784dc75",
    ),
    (
        "Redis 8.6",
        "1a0110000000000000000100000000000000054040400000001800020101010101816102000102010001000181620204\
         0103010101dffd02816302040100010201dffe020201817802dff902817902817a020801ff0203030105020203010167\
         0303030300000000000000010000000000000005a3cc97b6a20100000100000000000000020000000000000002a3cc97\
         b6a20100000100000000000000030000000000000003a3cc97b6a201000001010163a3cc97b6a2010000a3cc97b6a201\
         000003000000000000000100000000000000050000000000000002000000000000000200000000000000030000000000\
         00000340644064010170010169030301000d00be98091e1baf534e",
    ),
];

fn dumps() -> impl Iterator<Item = (&'static str, Vec<u8>)> {
    DUMPS.into_iter().map(|(server, hex)| (server, rdb::tests::bytes(hex)))
}

fn value(elements: &Elements) -> Value<'_> {
    Value::of_elements(STREAM, elements)
}

fn stream(elements: &Elements) -> Stream<'_> {
    Stream::of(&value(elements)).expect("a stream")
}

fn restore(dump: &[u8]) -> Result<Elements, DumpError> {
    Ok(Elements::of(
        Order::Name,
        load_parts(None, rdb::decode(dump, 1 << 24)?.items.iter(), Limits::default(), |_| true)?.bytes(),
    ))
}

fn dump(elements: &Elements) -> Vec<u8> {
    let mut dump = Vec::new();
    assert!(rdb::encode(&value(elements), 0, &mut dump));
    dump
}

#[test]
fn the_streams_of_all_servers_are_read() {
    for (server, original) in dumps() {
        let elements = restore(&original).expect(server);
        let stream = stream(&elements);
        let shown = stream.entries(StreamId::ALL).flat_map(|entry| {
            entry.pairs().map(move |(field, value)| {
                format!("{} {} {}", entry.id, field.escape_ascii(), value.escape_ascii())
            })
        });
        assert_eq!(shown.collect::<Vec<_>>(), ["1-5 a b", "3-3 x -7", "3-3 y z"], "{server}");
        let (group, added) =
            (stream.group(b"g").expect(server), if original[0] == RDB_STREAM { 2 } else { 3 });
        assert_eq!((stream.header().entries_added, group.entries_read), (added, Some(added)), "{server}");
        let owner = Some(stream.consumer(group.id, b"c").expect(server).id);
        let has_released = original[0] == WITH_RELEASED;
        let owners = stream.pending_in(group.id, StreamId::ALL).map(|pending| pending.consumer);
        assert!(owners.eq([owner, owner, owner.filter(|_| !has_released)]), "{server}");
        assert_eq!(dump(&elements)[0], if has_released { WITH_RELEASED } else { WITH_COUNTERS });
        assert_eq!(restore(&dump(&elements)).as_ref(), Ok(&elements), "{server}");

        let body = &original[..original.len() - 10];
        let header: &[u8] = if server.starts_with("Valkey") { b"VALKEY080" } else { b"REDIS0014" };
        let file = [header, &body[..1], b"\x01k", &body[1..], &[0xff], &[0; 8]].concat();
        let read = file::FileReader::new(&file[..]).and_then(|mut reader| reader.next_part());
        assert!(matches!(read, Ok(Some(file::Part::Entry(entry))) if entry.value == body), "{server}");
    }
}

#[test]
fn a_corrupted_dump_is_refused_or_gives_a_consistent_stream() {
    let (mut refused, mut accepted) = (0, 0);
    for (_, original) in dumps() {
        let body = &original[..original.len() - 10];
        for at in 1..body.len() {
            assert!(restore(&rdb::seal(&body[..at])).is_err());
            for byte in [0, 0x80, 0x81, 0xff, body[at] ^ 1, body[at] ^ 2] {
                let Ok(elements) = restore(&rdb::seal(&[&body[..at], &[byte], &body[at + 1..]].concat()))
                else {
                    refused += 1;
                    continue;
                };
                accepted += 1;
                let stream = stream(&elements);
                assert_eq!(stream.entries(StreamId::ALL).filter(|entry| entry.pair_count() > 0).count(), 2);
                assert!(stream.len() == 2 && stream.header().entries_added >= 2);
                let (_, group) = stream.groups().next().expect("a group");
                let owned = stream
                    .consumers(group.id)
                    .flat_map(|(_, it)| stream.pending_of(group.id, it.id, StreamId::ALL));
                assert!(
                    owned.eq(stream.pending_in(group.id, StreamId::ALL).filter(|it| it.consumer.is_some()))
                );
                let written = dump(&elements);
                assert_eq!(restore(&written).map(|again| dump(&again)), Ok(written));
            }
        }
    }
    assert!(refused > 1_000 && accepted > 1_000, "{refused} {accepted}");
}

#[test]
fn a_long_stream_is_loaded_part_by_part_and_written_in_chunks() {
    let id = |number: u64| StreamId { ms: number << 55, seq: !number };
    let texts: Vec<String> = (0..64)
        .flat_map(|bits| [1i64 << bits, -1 << bits, !(-1 << bits)].map(|number| number.to_string()))
        .chain([0, 63, 64, 125, 126, 4_095, 4_096, 16_377, 16_378, 16_379].map(|len| "x".repeat(len)))
        .chain(["007", "-0", "+1"].map(String::from))
        .collect();
    let mut parts = vec![Part::Header(Header {
        last_id: StreamId::MAX,
        entries_added: 900,
        max_deleted_id: id(3),
        ..Header::default()
    })];
    for (at, text) in texts.iter().enumerate() {
        parts.push(Part::Entry {
            id: id(at as u64),
            pairs: [texts[at % 20].as_bytes(), text.as_bytes()][..].into(),
        });
    }
    parts.push(Part::Group { name: b"", last_delivered_id: id(9), entries_read: part::UNKNOWN });
    parts.push(Part::Consumer { group: b"", name: b"", seen_ms: 5, active_ms: part::UNKNOWN });
    for (consumer, numbers) in [(Some(&b""[..]), 0..300), (None, 300..400)] {
        let entries = numbers.map(|at| Delivery { id: id(at), delivered_ms: at, deliveries: at }).collect();
        parts.push(Part::Pending { group: b"", consumer, entries });
    }
    let mut elements = Elements::of(Order::Name, &[]);
    for part in parts {
        let mut bytes = Vec::new();
        part.encode(&mut bytes);
        let load = |into: &Elements, times| {
            load_parts(
                (!into.is_empty()).then(|| stream(into)),
                std::iter::repeat_n(&bytes[..], times),
                Limits::default(),
                |_| true,
            )
        };
        assert!(load(&elements, 2).is_err(), "a duplicate within one update");
        let mut update = load(&elements, 1).expect("a valid part");
        elements.change(packed::changes(update.bytes()));
        assert!(load(&elements, 1).is_err(), "a duplicate of a stored part");
    }
    assert_eq!(restore(&dump(&elements)).as_ref(), Ok(&elements));

    let mut joined = Vec::new();
    let push = |from, out: &mut _| {
        encode::encode(&value(&elements), Chunk { from, bytes_max: Some(0), now_ms: 0 }, out).next
    };
    let chunks =
        std::iter::successors(Some(0), |&from| Some(push(from, &mut joined)).filter(|&next| next != 0));
    assert!(chunks.count() > 6);
    assert_eq!(restore(&rdb::seal(&joined)).as_ref(), Ok(&elements));
    // Clients choose the position, which may lie beyond the end.
    (usize::MAX - 101..usize::MAX).for_each(|from| _ = push(from, &mut Vec::new()));
}
