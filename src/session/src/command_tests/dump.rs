//! DUMP and RESTORE, with the replies of Redis 7. Their format is tested in the `rdb` module of `ringdove-store`.

use crate::testing::{TestNode, command, script, script_on};

#[test]
fn values_are_restored() {
    script(
        r#"
        RD.LOCK lock ann 1000 => *3 :1 :1 :1
        RESTORE s 0 "\x00\x02hi\x0a\x00\xafk\x9f\xe8\x8e1\x1b\x14" => +OK
        GET s => $2 hi
        TTL s => :-1
        RESTORE s 0 "\x00\x02hi\x0a\x00\xafk\x9f\xe8\x8e1\x1b\x14" => -BUSYKEY Target key name already exists.
        RESTORE s 1500 "\x01\x02\x01a\x01b\x0a\x002\xa8\x90~\xd5\x03\x1aE" REPLACE => +OK
        LRANGE s 0 -1 => *2 $1 a $1 b
        PTTL s => :1500
        RESTORE s 1800000000000 "\x00\x02hi\x0a\x00\xafk\x9f\xe8\x8e1\x1b\x14" REPLACE ABSTTL IDLETIME 100 => +OK
        EXPIRETIME s => :1800000000
        OBJECT IDLETIME s => :100
        RESTORE s 0 "\x01\x02\x01a\x01b\x0a\x002\xa8\x90~\xd5\x03\x1aE" REPLACE FREQ 77 => +OK
        OBJECT FREQ s => :77
        RESTORE s 1 "\x00\x02hi\x0a\x00\xafk\x9f\xe8\x8e1\x1b\x14" REPLACE ABSTTL => +OK
        EXISTS s => :0
        RESTORE s 0 hi => -ERR DUMP payload version or checksum are wrong
        RESTORE s 0 "\x08\x0a\x00\xbc\xa6\xbb\xb9\xf9\x05\xbf\xaa" => -ERR Bad data format
        RESTORE s -1 hi => -ERR Invalid TTL value, must be >= 0
        RESTORE s x hi => -ERR value is not an integer or out of range
        RESTORE s 0 hi IDLETIME -1 => -ERR Invalid IDLETIME value, must be >= 0
        RESTORE s 0 hi FREQ 256 => -ERR Invalid FREQ value, must be >= 0 and <= 255
        RESTORE s 0 hi FREQ 1 IDLETIME 1 => -ERR syntax error
        DUMP lock => -WRONGTYPE Operation against a key holding the wrong kind of value
        RESTORE lock 0 "\x00\x02hi\x0a\x00\xafk\x9f\xe8\x8e1\x1b\x14" REPLACE => -WRONGTYPE Operation against a key holding the wrong kind of value
        DUMP none => $-1
        "#,
    );
}

#[test]
fn a_stream_is_restored_in_parts() {
    script(
        r#"
        RD.XRESTORE s "E\x01\x00\x01a\x01b" => -ERR Bad data format
        RD.XRESTORE s "H\x05\x00\x09\x00\x00" "E\x01\x00\x01a\x01b" => +OK
        RD.XRESTORE s "G\x01g\x02\x00\x02" "E\x06\x00\x01a\x01b" => -ERR Bad data format
        XINFO GROUPS s => *0
        RD.XRESTORE s "G\x01g\x02\x00\x02" "C\x01g\x01c\x00\x00" => +OK
        RD.XRESTORE s "P\x01g\x01\x01d\x02\x00\x00\x01" => -ERR Bad data format
        RD.XRESTORE s "P\x01g\x01\x01c\x02\x00\x00\x01" => +OK
        XPENDING s g => *4 :1 $3 2-0 $3 2-0 *1 *2 $1 c $1 1
        XADD s 5-* a c => $3 5-1
        XLEN s => :2
        SET s text => +OK
        RD.XRESTORE s "H\x05\x00\x09\x00\x00" => -WRONGTYPE Operation against a key holding the wrong kind of value
        "#,
    );
}

#[test]
fn dumps_of_all_types_are_restored() {
    let mut node = TestNode::new(16);
    let mut connection = node.connect();
    let long = "x".repeat(20_000);
    let cases = [
        ("SET k v", "GET k"),
        ("SET k LONG", "GET k"),
        ("RPUSH k a b a LONG", "LRANGE k 0 -1"),
        ("SADD k a LONG", "SMEMBERS k"),
        ("HSET k a 1 b LONG", "HGETALL k"),
        ("ZADD k -inf a 1.5 LONG", "ZRANGE k 0 -1 WITHSCORES"),
        ("XADD k 5-1 a 1 b LONG", "XINFO STREAM k FULL"),
        ("XGROUP CREATE k g 7 MKSTREAM", "XINFO STREAM k FULL"),
        ("HSETEX k PXAT 2000000000123 FIELDS 1 a 1", "HPEXPIRETIME k FIELDS 2 a b"),
    ];
    for (write, read) in cases {
        let mut run = |line: &str| {
            let line = line.replace("LONG", &long);
            let words: Vec<&[u8]> = line.split(' ').map(str::as_bytes).collect();
            connection.receive(&command(&words), &mut node);
            std::mem::take(connection.output()).to_vec()
        };
        run(write);
        let (dump, expected) = (run("DUMP k"), run(read));
        let at = dump.windows(2).position(|two| two == b"\r\n").expect("a length") + 2;
        run("DEL k");
        connection.receive(&command(&[b"RESTORE", b"k", b"0", &dump[at..dump.len() - 2]]), &mut node);
        script_on(&mut node, &mut connection, "PING => +OK +PONG");
        let words: Vec<&[u8]> = read.split(' ').map(str::as_bytes).collect();
        connection.receive(&command(&words), &mut node);
        assert_eq!(*connection.output(), expected, "{write}");
        connection.output().clear();
        script_on(&mut node, &mut connection, "DEL k => :1");
    }
}
