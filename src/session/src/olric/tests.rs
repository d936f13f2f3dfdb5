//! Olric's commands over a connection to a test node.

use crate::testing::{START_MS, TestNode, command, script_on, sent};
use crate::{Connection, ConnectionLimits};
use ringdove_core::resp::{DecoderLimits, Reply, ReplyLimits};
use ringdove_core::table::{MapDefaults, MapDefinition};

/// A node with the maps `m` and `brief`. The entries of `brief` live for 5 s by default.
fn node() -> (TestNode, Connection) {
    let mut node = TestNode::new(16);
    for (name, ttl_ms) in [("m", 0), ("brief", 5_000)] {
        let defaults = MapDefaults { ttl_ms, ..MapDefaults::default() };
        node.table.maps.push(MapDefinition { name: name.to_owned(), defaults });
    }
    let connection = node.connect();
    (node, connection)
}

fn script(text: &str) {
    let (mut node, mut connection) = node();
    script_on(&mut node, &mut connection, text);
}

fn send(node: &mut TestNode, connection: &mut Connection, words: &[&[u8]]) -> Reply {
    connection.receive(&command(words), node);
    let output = std::mem::take(connection.output());
    let (reply, taken) = Reply::parse(&output, &ReplyLimits::default()).unwrap().expect("a whole reply");
    assert_eq!(taken, output.len());
    reply
}

#[test]
fn values() {
    script(
        "
        DM.GET m k => -KEYNOTFOUND key not found
        DM.PUT m k v => +OK
        dm.get m k => $1 v
        DM.PUT m k w NX => -KEYFOUND key found
        DM.PUT m k w XX NX => -KEYFOUND key found
        DM.PUT m none w XX => -KEYNOTFOUND key not found
        DM.PUT m k w xx ex 0.5 => +OK
        @499
        DM.GET m k => $1 w
        @1
        DM.GET m k => -KEYNOTFOUND key not found
        DM.PUT m k v EX -1 => +OK
        DM.GET m k => -KEYNOTFOUND key not found
        DM.PUT m k v EXAT 1000000000 => +OK
        DM.GET m k => -KEYNOTFOUND key not found
        DM.PUT m k v EX 0 => +OK
        DM.GET m k => $1 v
        DM.GET m k rw => -INVALIDARGUMENT invalid argument: rw
        DM.GET m k RW more => -INVALIDARGUMENT invalid argument: more
        DM.PUT m k v KEEPTTL => -ERR syntax error
        DM.PUT m k v PX 1.5 => -ERR value is not an integer or out of range
        DM.PUT m k => -ERR wrong number of arguments for 'dm.put' command
        DM.GETPUT m g a => $-1
        DM.GETPUT m g b => $1 a
        DM.PUT m '' empty => +OK
        DM.GET m '' => $5 empty
        DM.DEL m k none g '' => :3
        DM.DEL m none => :0
        GET k => $-1
        SET k other => +OK
        DM.GET m k => -KEYNOTFOUND key not found
        DM.PUT m a 1 => +OK
        DM.PUT m b 2 => +OK
        DM.DESTROY m LC => -INVALIDARGUMENT invalid argument: LC
        DM.DESTROY m => +OK
        DM.GET m a => -KEYNOTFOUND key not found
        GET k => $5 other
        ",
    );
}

#[test]
fn expiries() {
    script(
        "
        DM.EXPIRE m k 1 => -KEYNOTFOUND key not found
        DM.EXPIRE m k 0 => -KEYNOTFOUND key not found
        DM.PUT m k v => +OK
        DM.EXPIRE m k 0.25 => +OK
        DM.EXPIRE m k 0 => +OK
        DM.EXPIRE m k 0 => +OK
        @1000
        DM.GET m k => $1 v
        DM.PEXPIRE m k 100 => +OK
        DM.PEXPIRE m k 1.5 => -ERR value is not an integer or out of range
        @100
        DM.GET m k => -KEYNOTFOUND key not found
        DM.PUT m k v => +OK
        DM.EXPIRE m k -1 => +OK
        DM.GET m k => -KEYNOTFOUND key not found
        DM.PUT brief k v => +OK
        @5000
        DM.GET brief k => -KEYNOTFOUND key not found
        ",
    );
}

#[test]
fn numbers() {
    script(
        "
        DM.INCR m i 5 => :5
        DM.DECR m i 12 => :-7
        DM.INCR m i => -ERR wrong number of arguments for 'dm.incr' command
        DM.INCR m i 1.5 => -ERR value is not an integer or out of range
        DM.PUT m text abc EX 10 => +OK
        DM.INCR m text 1 => :1
        DM.INCR m text 1 => :2
        @10000
        DM.GET m text => -KEYNOTFOUND key not found
        DM.PUT m padded 007 => +OK
        DM.INCR m padded 1 => :8
        DM.PUT m spaced ' 7' => +OK
        DM.INCR m spaced 1 => :1
        DM.INCR m most 9223372036854775807 => :9223372036854775807
        DM.INCR m most 1 => :-9223372036854775808
        DM.DECR m most 1 => :9223372036854775807
        DM.DECR m least -9223372036854775808 => :-9223372036854775808
        DM.INCRBYFLOAT m f 0.1 => $3 0.1
        DM.INCRBYFLOAT m f 0.2 => $19 0.30000000000000004
        DM.INCRBYFLOAT m big 1e21 => $22 1000000000000000000000
        DM.INCRBYFLOAT m inf inf => $4 +Inf
        DM.INCRBYFLOAT m inf 1 => $4 +Inf
        DM.PUT m word abc => +OK
        DM.INCRBYFLOAT m word 1 => -ERR value is not a valid float
        DM.PUT m e 1 EX 10 => +OK
        DM.INCRBYFLOAT m e 1 => $1 2
        @10000
        DM.GET m e => $1 2
        ",
    );
}

#[test]
fn locks() {
    let (mut node, mut connection) = node();
    let Reply::Simple(token) = send(&mut node, &mut connection, &[b"DM.LOCK", b"m", b"l", b"0"]) else {
        panic!("the lock is free")
    };
    assert!(token.len() == 32 && token.bytes().all(|digit| digit.is_ascii_hexdigit()), "{token}");
    let other = "0".repeat(32);
    script_on(
        &mut node,
        &mut connection,
        &format!(
            "
            DM.LOCK m l 0 => -LOCKNOTACQUIRED lock not acquired
            DM.LOCK m l 1 NX 1 => -INVALIDARGUMENT invalid argument: NX
            DM.LOCK m l 1 EX => -INVALIDARGUMENT invalid argument: EX
            DM.PUT m l v => -WRONGTYPE the key holds a lock or another kind of value that this can't change
            DM.PUT m l v NX => -KEYFOUND key found
            DM.UNLOCK m l {other} => -NOSUCHLOCK no such lock
            DM.UNLOCK m l zz => -ERR a lock's token has 32 hexadecimal digits
            DM.LOCKLEASE m l {other} 1 => -NOSUCHLOCK no such lock
            DM.LOCKLEASE m l {token} 0 => +OK
            @100000000
            DM.PLOCKLEASE m l {token} 500 => +OK
            @500
            DM.PLOCKLEASE m l {token} 500 => -NOSUCHLOCK no such lock
            DM.PUT m v value => +OK
            DM.LOCK m v 0 => -LOCKNOTACQUIRED lock not acquired
            DM.UNLOCK m v {token} => -NOSUCHLOCK no such lock
            "
        ),
    );
    let Reply::Simple(token) =
        send(&mut node, &mut connection, &[b"DM.LOCK", b"m", b"l", b"0", b"EX", b"0.2"])
    else {
        panic!("the lock is free")
    };
    // The lock's token can be read like a value.
    let Reply::Bulk(kept) = send(&mut node, &mut connection, &[b"DM.GET", b"m", b"l"]) else {
        panic!("a token")
    };
    assert_eq!(kept.iter().map(|byte| format!("{byte:02x}")).collect::<String>(), token);
    let Reply::Bulk(entry) = send(&mut node, &mut connection, &[b"DM.GET", b"m", b"l", b"RW"]) else {
        panic!("an entry")
    };
    assert!(entry.starts_with(b"\x01l") && entry.ends_with(&kept));
    let upper = token.to_uppercase();
    script_on(&mut node, &mut connection, &format!("DM.UNLOCK m l {upper} => +OK"));
    script_on(&mut node, &mut connection, "DM.DEL m l => :0");
}

#[test]
fn entries() {
    let (mut node, mut connection) = node();
    script_on(&mut node, &mut connection, "DM.PUT m k v PX 1500 => +OK");
    let expected = |value: &[u8], expire_at_ms: u64, number: u64| {
        let mut entry = b"\x01k".to_vec();
        entry.extend_from_slice(&expire_at_ms.to_be_bytes());
        entry.extend_from_slice(&(START_MS * 1_000_000 + number).to_be_bytes());
        entry.extend_from_slice(&[0; 8]);
        entry.extend_from_slice(&(value.len() as u32).to_be_bytes());
        entry.extend_from_slice(value);
        Reply::Bulk(entry)
    };
    let first = expected(b"v", START_MS + 1_500, 0);
    assert_eq!(send(&mut node, &mut connection, &[b"dm.get", b"m", b"k", b"RW"]), first);
    assert_eq!(send(&mut node, &mut connection, &[b"dm.getput", b"m", b"k", b"w", b"RW"]), first);
    assert_eq!(send(&mut node, &mut connection, &[b"dm.get", b"m", b"k", b"RW"]), expected(b"w", 0, 1));
    assert_eq!(send(&mut node, &mut connection, &[b"dm.getput", b"m", b"none", b"w", b"RW"]), Reply::Null);
    // If the value is not the expected one, DM.CAS returns the present entry.
    let swap = |node: &mut TestNode, connection: &mut Connection, words: &[&[u8]]| {
        let words: Vec<&[u8]> = [&b"DM.CAS"[..], b"m", b"k"].iter().chain(words).copied().collect();
        send(node, connection, &words)
    };
    let done = Reply::Array(vec![Reply::Integer(1), Reply::Null]);
    let not_done = |present| Reply::Array(vec![Reply::Integer(0), present]);
    assert_eq!(swap(&mut node, &mut connection, &[b"", b"x"]), not_done(expected(b"w", 0, 1)));
    assert_eq!(swap(&mut node, &mut connection, &[b"v", b"x"]), not_done(expected(b"w", 0, 1)));
    assert_eq!(swap(&mut node, &mut connection, &[b"w", b"x", b"EX", b"1"]), done);
    node.advance_ms(1_000);
    assert_eq!(swap(&mut node, &mut connection, &[b"x", b"y"]), not_done(Reply::Null));
    assert_eq!(swap(&mut node, &mut connection, &[b"", b"y"]), done);
    script_on(&mut node, &mut connection, "DM.CAS m k y z NX => -ERR syntax error");
}

#[test]
fn long_keys_are_refused_and_long_values_kept() {
    let (mut node, mut connection) = node();
    let (longest, too_long, value) = (vec![b'k'; 255], vec![b'k'; 256], vec![b'v'; 600_000]);
    let ok = Reply::Simple("OK".to_owned());
    assert_eq!(send(&mut node, &mut connection, &[b"DM.PUT", b"m", &longest, &value]), ok);
    assert_eq!(send(&mut node, &mut connection, &[b"DM.GET", b"m", &longest]), Reply::Bulk(value.clone()));
    let Reply::Bulk(entry) = send(&mut node, &mut connection, &[b"DM.GET", b"m", &longest, b"RW"]) else {
        panic!("an entry")
    };
    assert_eq!((entry[0], &entry[entry.len() - value.len()..]), (255, &value[..]));
    let refused = send(&mut node, &mut connection, &[b"DM.PUT", b"m", &too_long, b"v"]);
    assert_eq!(refused, Reply::Error("KEYTOOLARGE key too large".to_owned()));
    // A value above the connection's limit is skipped before the command is parsed.
    let limits = ConnectionLimits {
        decoder: DecoderLimits { bulk_bytes_max: 1_000, ..DecoderLimits::default() },
        ..ConnectionLimits::default()
    };
    let mut connection = node.connect_with(limits);
    for (name, word) in [("dm.put", "ENTRYTOOLARGE"), ("mset", "ERR")] {
        let Reply::Error(error) = send(&mut node, &mut connection, &[name.as_bytes(), b"m", b"k", &value])
        else {
            panic!("too long")
        };
        assert!(error.starts_with(&format!("{word} string exceeds")), "{error}");
    }
}

#[test]
fn scans_go_through_one_partition_at_a_time() {
    let (mut node, mut connection) = node();
    for number in 0..200 {
        script_on(&mut node, &mut connection, &format!("DM.PUT m k{number} v => +OK"));
        script_on(&mut node, &mut connection, &format!("SET k{number} v => +OK"));
    }
    let mut all = |options: &str| {
        let mut found = Vec::new();
        for partition in 0..16 {
            let mut cursor = "0".to_owned();
            loop {
                connection
                    .receive(format!("DM.SCAN {partition} m {cursor} {options}\r\n").as_bytes(), &mut node);
                let reply = sent(&mut connection);
                let mut words = reply.split(' ');
                assert_eq!(words.next(), Some("*2"), "{reply}");
                cursor = words.nth(1).expect("a cursor").to_owned();
                found.extend(words.skip(1).filter(|word| !word.starts_with('$')).map(str::to_owned));
                if cursor == "0" {
                    break;
                }
            }
        }
        found.sort();
        found
    };
    let mut expected: Vec<String> = (0..200).map(|number| format!("k{number}")).collect();
    expected.sort();
    assert_eq!(all(""), expected);
    assert_eq!(all("COUNT 1"), expected);
    assert_eq!(all("MATCH ^k1[0-3]$ COUNT 3"), ["k10", "k11", "k12", "k13"]);
    assert_eq!(all("MATCH 99"), ["k199", "k99"]);
    assert!(all("RC").is_empty());
    script_on(
        &mut node,
        &mut connection,
        "
        DM.SCAN 1 m 99999999999 => *2 $1 0 *0
        DM.SCAN 1 m 0 MATCH * => -ERR error parsing regexp: error: repetition operator missing expression
        DM.SCAN 1 m 0 MATCH => -ERR syntax error
        DM.SCAN 1 m 0 TYPE string => -ERR syntax error
        DM.SCAN 1 m x => -ERR invalid cursor
        DM.SCAN x m 0 => -ERR value is not an integer or out of range
        DM.SCAN 16 m 0 => -INVALIDARGUMENT invalid argument: no partition 16
        DM.SCAN 99999 m 0 => -INVALIDARGUMENT invalid argument: 99999
        ",
    );
}

#[test]
fn commands_that_store_nothing_create_no_map() {
    let (mut node, mut connection) = node();
    let maps = node.table.maps.clone();
    let commands = [
        "GET ? k",
        "GET ? k RW",
        "DEL ? k",
        "EXPIRE ? k 1",
        "PUT ? k v XX",
        "CAS ? k a b",
        "UNLOCK ? k 00",
        "LOCKLEASE ? k 00 1",
        "SCAN 0 ? 0",
        "DESTROY ?",
    ];
    for command in commands {
        let [empty, absent] = ["m", "absent"].map(|map| {
            connection.receive(format!("DM.{}\r\n", command.replace('?', map)).as_bytes(), &mut node);
            node.take_turns(&mut connection);
            sent(&mut connection)
        });
        assert!(!absent.is_empty() && absent == empty, "{command}: {absent} instead of {empty}");
    }
    assert!(node.opening.is_empty() && node.table.maps == maps);
}

#[test]
fn a_read_finds_a_map_that_its_node_did_not_know_yet() {
    let (mut node, mut connection) = node();
    script_on(&mut node, &mut connection, "DM.PUT brief k v => +OK");
    let late = node.table.maps.pop().expect("the map");
    connection.receive(b"DM.GET brief k\r\n", &mut node);
    node.table.maps.push(late);
    node.take_turns(&mut connection);
    assert_eq!(sent(&mut connection), "$1 v");
}

#[test]
fn destroy_frees_the_name_of_a_temporary_map_only() {
    let (mut node, mut connection) = node();
    connection.receive(b"DM.PUT new k v\r\n", &mut node);
    node.open_maps(&mut connection);
    assert_eq!(sent(&mut connection), "+OK");
    script_on(&mut node, &mut connection, "DM.DESTROY new => +OK \n DM.DESTROY m => +OK");
    assert!(node.table.map_id("new").is_none() && node.table.map_id("m").is_some());
}

#[test]
fn stats_lists_members_under_the_ids_that_clients_compute() {
    let (mut node, mut connection) = node();
    let Reply::Bulk(stats) = send(&mut node, &mut connection, &[b"stats"]) else { panic!("no JSON") };
    let stats: serde_json::Value = serde_json::from_slice(&stats).expect("JSON");
    let Reply::Array(members) = send(&mut node, &mut connection, &[b"cluster.members"]) else {
        panic!("no list")
    };
    assert!(!members.is_empty());
    for member in members {
        let Reply::Array(fields) = member else { panic!("{member:?}") };
        let [Reply::Bulk(name), Reply::Integer(birth_ns), _] = &fields[..] else { panic!("{fields:?}") };
        let mut hashed = birth_ns.to_be_bytes().to_vec();
        hashed.resize(8 + name.len(), 0);
        hashed.extend(name);
        let id = xxhash_rust::xxh64::xxh64(&hashed, 0);
        assert_eq!(stats["cluster_members"][id.to_string()]["id"], id);
    }
}

#[test]
fn a_map_begins_with_its_first_use() {
    let (mut node, mut connection) = node();
    connection.receive(b"DM.PUT new k v\r\nDM.GET new k\r\nPING\r\n", &mut node);
    assert_eq!(sent(&mut connection), "", "later commands wait for the first");
    node.open_maps(&mut connection);
    assert_eq!(sent(&mut connection), "+OK $1 v +PONG");
    connection.receive(b"DM.PUT other k v\r\n", &mut node);
    let (op_id, _) = node.opening.pop().expect("a map to be opened");
    connection.complete(op_id, b"-CLUSTERQUORUM nobody decides\r\n", &mut node);
    assert_eq!(sent(&mut connection), "-CLUSTERQUORUM nobody decides");
    let too_long = "m".repeat(256);
    script_on(
        &mut node,
        &mut connection,
        &format!(
            "
            DM.GET '' k => -INVALIDARGUMENT invalid argument: the name of a map has 1 to 255 bytes of UTF-8
            DM.GET {too_long} k => -INVALIDARGUMENT invalid argument: the name of a map has 1 to 255 bytes of UTF-8
            "
        ),
    );
}

/// The partition's replies come later, in any order, and another client changes the key meanwhile.
#[test]
fn steps_of_one_command_are_not_overtaken() {
    let (mut node, mut connection) = node();
    let mut other = node.connect();
    script_on(&mut node, &mut connection, "DM.PUT m k abc => +OK");
    node.deferring = true;
    connection.receive(b"DM.INCR m k 5\r\n", &mut node);
    // The partition refuses a value that is not a number, so the connection reads the value.
    node.release(0, &mut connection);
    node.inline = 1;
    other.receive(b"DM.PUT m k 70\r\n", &mut node);
    assert_eq!(sent(&mut other), "+OK");
    // The new value is not overwritten: it is read again, then the sum is written.
    for _ in 0..4 {
        assert_eq!(sent(&mut connection), "");
        node.release(0, &mut connection);
    }
    assert_eq!(sent(&mut connection), ":75");
    connection.receive(b"DM.INCRBYFLOAT m k 0.5\r\nDM.GET m k\r\n", &mut node);
    node.release(0, &mut connection);
    assert_eq!((&*sent(&mut connection), node.waiting.len()), ("", 1));
    node.release(0, &mut connection);
    assert_eq!(sent(&mut connection), "$4 75.5");
    node.release(0, &mut connection);
    assert_eq!(sent(&mut connection), "$4 75.5");
    assert!(node.waiting.is_empty());
}

#[test]
fn commands_of_several_steps_dont_run_in_transactions() {
    script(
        "
        MULTI => +OK
        DM.PUT m k v => -ERR Command not allowed inside a transaction
        EXEC => -EXECABORT Transaction discarded because of previous errors.
        ",
    );
}

#[test]
fn the_cluster_as_clients_see_it() {
    let (mut node, mut connection) = node();
    let Reply::Array(members) = send(&mut node, &mut connection, &[b"cluster.members"]) else {
        panic!("members")
    };
    let names: Vec<_> = members
        .iter()
        .map(|member| match member {
            Reply::Array(fields) => match &fields[..] {
                [Reply::Bulk(name), Reply::Integer(birth_ns), Reply::Bulk(coordinates)] => {
                    let apart_ns = birth_ns.abs_diff(START_MS as i64 * 1_000_000);
                    assert!(apart_ns < 1 << 40, "{birth_ns}");
                    (String::from_utf8_lossy(name).into_owned(), &coordinates[..])
                }
                other => panic!("{other:?}"),
            },
            other => panic!("{other:?}"),
        })
        .collect();
    assert_eq!(names.len(), 2);
    assert_eq!(names.iter().filter(|(_, coordinates)| *coordinates == b"true").count(), 1);
    let Reply::Array(table) = send(&mut node, &mut connection, &[b"cluster.routingtable"]) else {
        panic!("a table")
    };
    let bulk = |text: &str| Reply::Bulk(text.into());
    let row = |number| {
        let (owner, backup) = (bulk("127.0.0.1:6379"), bulk("127.0.0.2:6379"));
        Reply::Array(vec![Reply::Integer(number), Reply::Array(vec![owner]), Reply::Array(vec![backup])])
    };
    assert_eq!(table, (0..16).map(row).collect::<Vec<_>>());
    let Reply::Bulk(stats) = send(&mut node, &mut connection, &[b"stats", b"CR"]) else { panic!("a text") };
    let stats: serde_json::Value = serde_json::from_slice(&stats).expect("JSON");
    assert_eq!(stats["member"]["name"], "127.0.0.1:6379");
    assert_eq!(stats["runtime"]["mem_stats"]["Alloc"], 1_536);
    script_on(&mut node, &mut connection, "STATS cr => -INVALIDARGUMENT invalid argument: cr");
    node.table.incarnation = ringdove_core::ids::Incarnation(0);
    script_on(
        &mut node,
        &mut connection,
        "CLUSTER.ROUTINGTABLE => -CLUSTERQUORUM this node has not joined a cluster yet",
    );
}

/// The partition waits for the lock (the simulator tests that), while the connection only waits for the partition's
/// reply.
#[test]
fn nothing_overtakes_a_command_that_waits_for_a_lock() {
    let (mut node, mut holder) = node();
    let mut waiter = node.connect();
    send(&mut node, &mut holder, &[b"DM.LOCK", b"m", b"l", b"0", b"PX", b"500"]);
    node.deferring = true;
    waiter.receive(&command(&[b"DM.LOCK", b"m", b"l", b"1"]), &mut node);
    waiter.receive(b"PING\r\n", &mut node);
    assert!(waiter.runs_long() && sent(&mut waiter).is_empty());
    node.release(0, &mut waiter);
    assert_eq!(sent(&mut waiter), "-LOCKNOTACQUIRED lock not acquired +PONG");
}

/// Regression: a lock was never released if it was granted to a client that had already disconnected.
#[test]
fn a_disconnected_client_gets_no_lock() {
    let (mut node, mut holder) = node();
    let mut waiter = node.connect();
    send(&mut node, &mut holder, &[b"DM.PUT", b"m", b"k", b"v"]);
    // The lock is free: it is taken, and the reply is on its way when the client disconnects.
    node.deferring = true;
    waiter.receive(&command(&[b"DM.LOCK", b"m", b"l", b"1"]), &mut node);
    waiter.give_up(&mut node);
    assert!(!waiter.runs_long());
    node.release(0, &mut waiter);
    assert_eq!(sent(&mut waiter), "-LOCKNOTACQUIRED lock not acquired");
    node.release(0, &mut waiter);
    node.deferring = false;
    let next = send(&mut node, &mut holder, &[b"DM.LOCK", b"m", b"l", b"0"]);
    assert!(matches!(next, Reply::Simple(_)), "{next:?}");
}

#[test]
fn destroy_stops_when_its_client_disconnects() {
    let (mut node, mut connection) = node();
    let keys: Vec<String> = (0..100).map(|number| format!("k{number}")).collect();
    for key in &keys {
        send(&mut node, &mut connection, &[b"DM.PUT", b"m", key.as_bytes(), b"v"]);
    }
    connection.receive(b"DM.DESTROY m\r\n", &mut node);
    assert!(connection.runs_long());
    connection.give_up(&mut node);
    node.take_turns(&mut connection);
    connection.output().clear();
    let left = keys.iter().filter(|key| {
        let found = send(&mut node, &mut connection, &[b"DM.GET", b"m", key.as_bytes()]);
        matches!(found, Reply::Bulk(_))
    });
    assert!((50..100).contains(&left.count()));
}
