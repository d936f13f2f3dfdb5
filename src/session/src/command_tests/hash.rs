//! Hashes, with the replies of Redis 7.

use crate::testing::{TestNode, command, run_in_map, script, script_on, sent};
use ringdove_core::ids::MapId;
use ringdove_core::resp::Reply;
use std::collections::BTreeMap;

#[test]
fn fields_are_set_read_and_deleted() {
    script(
        "
        HSET h a 1 b 2 => :2
        HSET h b 3 c 4 c 5 => :1
        HGET h b => $1 3
        HGET h none => $-1
        HGET none a => $-1
        HMGET h a none c => *3 $1 1 $-1 $1 5
        HMGET none a b => *2 $-1 $-1
        HGETALL h => *6 $1 a $1 1 $1 b $1 3 $1 c $1 5
        HGETALL none => *0
        HKEYS h => *3 $1 a $1 b $1 c
        HVALS h => *3 $1 1 $1 3 $1 5
        HLEN h => :3
        HLEN none => :0
        HEXISTS h a => :1
        HEXISTS h none => :0
        HSTRLEN h a => :1
        HSTRLEN h none => :0
        HMSET h d 6 => +OK
        HSETNX h d 7 => :0
        HSETNX h e 7 => :1
        HDEL h a none b b => :2
        HDEL none a => :0
        HGETALL h => *6 $1 c $1 5 $1 d $1 6 $1 e $1 7
        HDEL h c d e => :3
        EXISTS h => :0
        TYPE h => +none
        HSET h a => -ERR wrong number of arguments for 'hset' command
        HSET h a 1 b => -ERR wrong number of arguments for 'hset' command
        HMSET h a 1 b => -ERR wrong number of arguments for 'hmset' command
        ",
    );
}

#[test]
fn fields_that_are_numbers() {
    script(
        "
        HINCRBY h n 5 => :5
        HINCRBY h n -7 => :-2
        HINCRBY h n x => -ERR value is not an integer or out of range
        HSET h t text m 9223372036854775807 => :2
        HINCRBY h t 1 => -ERR hash value is not an integer
        HINCRBY h m 1 => -ERR increment or decrement would overflow
        HINCRBYFLOAT h f 0.1 => $3 0.1
        HINCRBYFLOAT h f 0.2 => $3 0.3
        HINCRBYFLOAT h t 1 => -ERR hash value is not a float
        HINCRBYFLOAT h f x => -ERR value is not a valid float
        HINCRBYFLOAT h f inf => -ERR value is NaN or Infinity
        HGETALL h => *8 $1 n $2 -2 $1 t $4 text $1 m $19 9223372036854775807 $1 f $3 0.3
        ",
    );
}

#[test]
fn hashes_among_other_keys() {
    script(
        "
        HSET h a 1 => :1
        SET s v => +OK
        TYPE h => +hash
        OBJECT ENCODING h => $8 listpack
        GET h => -WRONGTYPE Operation against a key holding the wrong kind of value
        APPEND h x => -WRONGTYPE Operation against a key holding the wrong kind of value
        HSET s a 1 => -WRONGTYPE Operation against a key holding the wrong kind of value
        HGET s a => -WRONGTYPE Operation against a key holding the wrong kind of value
        HDEL s a => -WRONGTYPE Operation against a key holding the wrong kind of value
        HSCAN s 0 => -WRONGTYPE Operation against a key holding the wrong kind of value
        EXPIRE h 100 => :1
        HSET h b 2 => :1
        TTL h => :100
        RENAME h {h}2 => +OK
        COPY {h}2 h => :1
        HSET h a 9 => :0
        HGETALL {h}2 => *4 $1 a $1 1 $1 b $1 2
        TTL {h}2 => :100
        SET h v => +OK
        GET h => $1 v
        @100000
        EXISTS {h}2 => :0
        ",
    );
}

fn ask(node: &mut TestNode, args: &[&str]) -> Reply {
    let mut connection = node.connect();
    let args: Vec<&[u8]> = args.iter().map(|arg| arg.as_bytes()).collect();
    connection.receive(&command(&args), node);
    let limits = ringdove_core::resp::ReplyLimits::default();
    Reply::parse(connection.output(), &limits).expect("a reply").expect("whole").0
}

fn texts(reply: Reply) -> Vec<String> {
    let Reply::Array(replies) = reply else { panic!("{reply:?}") };
    let text = |reply| match reply {
        Reply::Bulk(text) => String::from_utf8(text).expect("a text"),
        other => panic!("{other:?}"),
    };
    replies.into_iter().map(text).collect()
}

#[test]
fn small_and_large_hashes_are_iterated() {
    let mut node = TestNode::new(16);
    for (count, encoding) in [(1, "listpack"), (20, "listpack"), (5_000, "hashtable")] {
        let mut expected = BTreeMap::new();
        for number in 0..count {
            let (field, value) = (format!("field {number}"), number.to_string());
            ask(&mut node, &["HSET", "h", &field, &value]);
            expected.insert(field, value);
        }
        assert_eq!(ask(&mut node, &["HLEN", "h"]), Reply::Integer(count));
        assert_eq!(ask(&mut node, &["OBJECT", "ENCODING", "h"]), Reply::Bulk(encoding.into()));
        let all = texts(ask(&mut node, &["HGETALL", "h"]));
        let pairs = |flat: &[String]| flat.chunks(2).map(|pair| (pair[0].clone(), pair[1].clone())).collect();
        let found: BTreeMap<String, String> = pairs(&all);
        assert_eq!((&found, all.len()), (&expected, expected.len() * 2));

        let (mut scanned, mut cursor, mut steps) = (Vec::new(), "0".to_owned(), 0);
        loop {
            let Reply::Array(mut page) = ask(&mut node, &["HSCAN", "h", &cursor, "COUNT", "100"]) else {
                panic!("a page")
            };
            scanned.extend(texts(page.pop().expect("fields")));
            let Some(Reply::Bulk(next)) = page.pop() else { panic!("a cursor") };
            (cursor, steps) = (String::from_utf8(next).expect("digits"), steps + 1);
            if cursor == "0" {
                break;
            }
        }
        assert_eq!((pairs(&scanned), scanned.len()), (expected.clone(), expected.len() * 2));
        assert_eq!(steps > 1, count > 20, "{steps}");
        let Reply::Array(page) =
            ask(&mut node, &["HSCAN", "h", "0", "MATCH", "*d 0", "COUNT", "9999", "NOVALUES"])
        else {
            panic!("a page")
        };
        assert_eq!(page[1], Reply::Array(vec![Reply::Bulk(b"field 0".to_vec())]));

        let different = texts(ask(&mut node, &["HRANDFIELD", "h", "10", "WITHVALUES"]));
        let different: BTreeMap<String, String> = pairs(&different);
        assert_eq!(different.len(), 10.min(count as usize));
        assert!(different.iter().all(|(field, value)| expected[field] == *value));
        assert_eq!(texts(ask(&mut node, &["HRANDFIELD", "h", "-30"])).len(), 30);
        let Reply::Bulk(one) = ask(&mut node, &["HRANDFIELD", "h"]) else { panic!("a field") };
        assert!(expected.contains_key(&String::from_utf8(one).expect("a text")));
        let fields: Vec<&str> =
            ["HDEL", "h"].into_iter().chain(expected.keys().map(String::as_str)).collect();
        assert_eq!(ask(&mut node, &fields), Reply::Integer(count));
        assert_eq!(ask(&mut node, &["EXISTS", "h"]), Reply::Integer(0));
    }
    let mut connection = node.connect();
    script_on(
        &mut node,
        &mut connection,
        "
        HRANDFIELD none => $-1
        HRANDFIELD none 5 => *0
        HSCAN none 0 => *2 $1 0 *0
        HSCAN none x => -ERR invalid cursor
        HSCAN none 0 TYPE hash => *2 $1 0 *0
        HSET h a 1 => :1
        HSCAN h 0 TYPE hash => -ERR syntax error
        HRANDFIELD none 5 WITH => -ERR syntax error
        HRANDFIELD none x => -ERR value is not an integer or out of range
        HRANDFIELD none -9223372036854775807 WITHVALUES => -ERR value is out of range
        ",
    );
}

#[test]
fn resp3_has_maps_and_pairs() {
    let mut node = TestNode::new(16);
    let mut connection = node.connect_resp3();
    script_on(
        &mut node,
        &mut connection,
        "
        HSET h a 1 => :1
        HGETALL h => %1 $1 a $1 1
        HRANDFIELD h 1 WITHVALUES => *1 *2 $1 a $1 1
        HSCAN h 0 => *2 $1 0 *2 $1 a $1 1
        HGET h b => _
        HGETALL none => %0
        ",
    );
}

#[test]
fn large_hashes_free_their_memory_in_steps() {
    let mut node = TestNode::new(1);
    node.table.maps.clear();
    let before = node.bytes_used();
    for number in 0..20_000 {
        run_in_map(&mut node, MapId(0), &["HSET", "h", &number.to_string(), "some value of a field"]);
    }
    let full = node.bytes_used();
    assert!(full > before + 500_000);
    run_in_map(&mut node, MapId(0), &["DEL", "h"]);
    assert!(node.bytes_used() < before + 10_000, "it counts as free at once");
}

#[test]
fn a_wrong_type_is_refused_before_a_long_field() {
    let mut node = TestNode::new(16);
    let mut connection = node.connect();
    let field = "f".repeat((1 << 20) + 1);
    script_on(&mut node, &mut connection, "SET s v => +OK");
    for (key, expected) in [("s", "-WRONGTYPE"), ("h", "-ERR")] {
        let command = format!("*4\r\n$4\r\nHSET\r\n$1\r\n{key}\r\n$1048577\r\n{field}\r\n$1\r\nv\r\n");
        connection.receive(command.as_bytes(), &mut node);
        assert!(sent(&mut connection).starts_with(expected), "{key}");
    }
}
