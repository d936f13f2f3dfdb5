//! The encodings in RDB files, and elements that break the layout.

use crate::json::builder::Builder;
use crate::json::document::Document;
use crate::json::edits::Edits;
use crate::json::path::Path;
use crate::rdb::{self, push_string};
use crate::testing::Stage;
use proptest::prelude::*;
use ringdove_core::resp::Reply;
use ringdove_store::elements::{Change, Element, Elements, Order, packed};
use ringdove_store::value::collection::Collection;

fn decoded(version: u8, string: &[u8]) -> Option<String> {
    // The name ReJSON-RL, as Redis writes it.
    let mut value = vec![7, 0x81, 0x45, 0xe2, 0x52, 0x38, 0xdf, 0x91, 0x2c, version, 5];
    push_string(string, &mut value);
    value.push(0);
    let dumped = rdb::decode(&rdb::seal(&value), 1 << 20).ok()?;
    dumped.items.iter().next().map(|text| String::from_utf8_lossy(text).into_owned())
}

#[test]
fn text_and_cbor_are_decoded() {
    assert_eq!(decoded(3, b"{ \"a\": 1e1 }").as_deref(), Some(r#"{"a":10.0}"#));
    assert_eq!(decoded(3, b"{"), None);
    for (cbor, expected) in [
        (
            &b"\xa2\x61a\x83\x01\x38\x63\xf9\x3e\x00\x62\"\n\x9f\xf5\xf6\xff"[..],
            Some(r#"{"a":[1,-100,1.5],"\"\n":[true,null]}"#),
        ),
        (b"\xd8\x48\x42\xff\x7f", Some("[-1,127]")),
        (b"\xd8\x45\x44\x01\x00\x00\x01", Some("[1,256]")),
        (b"\xd8\x41\x42\x01\x00", Some("[256]")),
        (b"\xd8\x4f\x48\xfe\xff\xff\xff\xff\xff\xff\xff", Some("[-2]")),
        (b"\xd8\x54\x42\x00\xbe", Some("[-1.5]")),
        (b"\xd8\x55\x44\xcd\xcc\xcc\x3d", Some("[0.1]")),
        (b"\xd8\x56\x48\0\0\0\0\0\0\x04\x40", Some("[2.5]")),
        (b"\xda\x00\x01\x00\x00\x42\x20\x40", Some("[2.5]")),
        (b"\xd8\x55\x43\0\0\0", None),
        (b"\xf9\x7c\x00", None),
        (b"\xa1\x01\x02", None),
        (b"\x9b\xff\xff\xff\xff\xff\xff\xff\xff", None),
        (b"\x01\x01", None),
        (&[0x81; 10_000], None),
    ] {
        assert_eq!(decoded(4, cbor).as_deref(), expected, "{cbor:x?}");
    }
}

#[test]
fn a_large_document_is_read_in_few_pieces() {
    let (mut stage, text) = (Stage::new(), format!("[{}0]", "\"item\",".repeat(2_000)));
    stage.call(&["JSON.SET", "k", "$", &text]);
    let (mut position, mut entry) = (0, Vec::new());
    let has_ended = (0..8).any(|_| {
        let Reply::Array(reply) = stage.call(&["RD.PIECE", "k", &position.to_string(), "100"]) else {
            panic!()
        };
        let [Reply::Integer(next), _, _, Reply::Bulk(piece)] = &reply[..] else { panic!("{reply:?}") };
        entry.extend_from_slice(piece);
        position = *next;
        position == 0
    });
    assert!(has_ended && entry.ends_with(format!("{text}\0").as_bytes()));
}

proptest! {
    #[test]
    fn any_elements_can_be_read_and_edited(pairs in prop::collection::vec((0..12_u8, "[\\[\\]{}\",:a1\\\\\x01\x02\x03]{0,8}"), 1..12)) {
        let mut bytes = Vec::new();
        for (place, value) in pairs {
            let name = if place < 4 { vec![0] } else { vec![1, 2 + place % 2, 0, place] };
            let value = if place < 2 { vec![1, 1, 2 + place] } else { value.into_bytes() };
            packed::push(&Change::Put(Element::new(&name, &value)), &mut bytes);
            _ = Builder::of_root(&Document::unmetered(Collection::EMPTY), &value);
        }
        let (elements, path) = (Elements::of(Order::Name, &bytes), Path::parse(b"$..*").unwrap());
        let document = Document::unmetered(Collection::of(&elements));
        document.text_len(document.root());
        for edit in 0..3 {
            let mut edits = Edits::new(&document);
            for node in path.distinct_matches(&document).unwrap() {
                _ = match edit {
                    0 => edits.remove(node),
                    1 => edits.replace(node, &b"[]"[..], 1),
                    _ if node.is_container() => edits.add(node, b"n", b"1".into(), 0),
                    _ => Ok(()),
                };
            }
            _ = edits.plan();
        }
    }
}
