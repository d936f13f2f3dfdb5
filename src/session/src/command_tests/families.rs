//! Behaviour that all families of commands share: named maps and size limits.

use crate::testing::{START_MS, TestNode, run_in_map, script_on, sent};
use ringdove_core::ids::MapId;
use ringdove_core::table::{MapDefaults, MapDefinition};

#[test]
fn a_map_has_its_own_keys_and_defaults() {
    let mut node = TestNode::new(1);
    let defaults = MapDefaults { ttl_ms: 5_000, ..MapDefaults::default() };
    node.table.maps.push(MapDefinition { name: "sessions".into(), defaults });
    let map = MapId(1);
    let mut check = |command: &str, expected: &str| {
        let command: Vec<&str> = command.split(' ').collect();
        assert_eq!(run_in_map(&mut node, map, &command), expected, "{command:?}");
    };
    check("SET k v", "+OK");
    check("PTTL k", ":5000");
    check("SET k v PX 100", "+OK");
    check("PTTL k", ":100");
    check("INCR c", ":1");
    check("PTTL c", ":5000");
    check("RD.GETSETNX g v", &format!("*3 $1 v :{} :1", (START_MS << 16) + 3));
    check("PTTL g", ":5000");
    check("DBSIZE", ":3");
    assert_eq!(run_in_map(&mut node, MapId(0), &["GET", "k"]), "$-1");
    assert_eq!(run_in_map(&mut node, MapId(0), &["KEYS", "*"]), "*0");
    assert_eq!(run_in_map(&mut node, MapId(0), &["SCAN", "0"]).split(' ').next_back(), Some("*0"));
}

#[test]
fn limits() {
    let mut node = TestNode::new(16);
    let mut connection = node.connect();
    let (key, value) = ("k".repeat(65_537), "v".repeat((1 << 20) + 1));
    for (command, expected) in [
        (
            format!("*2\r\n$3\r\nGET\r\n$65537\r\n{key}\r\n"),
            "-ERR key exceeds maximum allowed size (65536 bytes)",
        ),
        (
            format!("*3\r\n$3\r\nSET\r\n$1\r\nk\r\n${}\r\n{value}\r\n", value.len()),
            "-ERR string exceeds maximum allowed size (proto-max-bulk-len)",
        ),
        (
            format!("*3\r\n$6\r\nAPPEND\r\n$1\r\nk\r\n${}\r\n{value}\r\n", value.len()),
            "-ERR string exceeds maximum allowed size (proto-max-bulk-len)",
        ),
    ] {
        connection.receive(command.as_bytes(), &mut node);
        assert_eq!(sent(&mut connection), expected);
    }
    script_on(&mut node, &mut connection, "DBSIZE => :0");
}

#[test]
fn a_reply_of_many_values_is_bounded_whatever_their_slots() {
    let mut node = TestNode::new(16);
    let mut connection = node.connect();
    let value = "v".repeat(1 << 20);
    for key in ["{a}1", "{a}2", "b"] {
        connection.receive(
            format!("*3\r\n$3\r\nSET\r\n${}\r\n{key}\r\n$1048576\r\n{value}\r\n", key.len()).as_bytes(),
            &mut node,
        );
        assert_eq!(sent(&mut connection), "+OK");
    }
    for keys in ["{a}1 {a}2 ", "{a}1 b "] {
        connection.receive(format!("MGET {}\r\n", keys.repeat(7)).as_bytes(), &mut node);
        assert!(sent(&mut connection).len() > 14 << 20);
        connection.receive(format!("MGET {}\r\n", keys.repeat(60)).as_bytes(), &mut node);
        assert_eq!(sent(&mut connection), "-ERR the result repeats more than 64 MiB of values", "{keys}");
    }
}
