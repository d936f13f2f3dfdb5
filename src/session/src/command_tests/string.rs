//! Strings, with the replies of Redis 7.0, and versioned values.

use crate::testing::{START_MS, script};

#[test]
fn set_and_its_options() {
    script(
        "
        SET k v => +OK
        GET k => $1 v
        GET none => $-1
        SET k w NX => $-1
        SET k w XX => +OK
        SET new v XX => $-1
        SET k x GET => $1 w
        SET fresh x GET => $-1
        SET k y NX GET => $1 x
        GET k => $1 x
        SET n v NX GET => $-1
        SET k v EX 10 => +OK
        TTL k => :10
        SET k v2 KEEPTTL => +OK
        TTL k => :10
        SET k v3 => +OK
        TTL k => :-1
        SET k v EX 10 NX GET => $2 v3
        TTL k => :-1
        SET k v EX 10 EX 20 => +OK
        TTL k => :20
        SET k v px 1500 xx => +OK
        PTTL k => :1500
        SET k v EXAT 1700000100 => +OK
        TTL k => :100
        SET k v PXAT 1700000000001 => +OK
        @1
        GET k => $-1
        SET k v PXAT 1 => +OK
        GET k => $-1
        DBSIZE => :2
        SET k v EX 10 PX 5 => -ERR syntax error
        SET k v EX 10 KEEPTTL => -ERR syntax error
        SET k v NX XX => -ERR syntax error
        SET k v EX => -ERR syntax error
        SET k v PERSIST => -ERR syntax error
        SET k v EX 0 => -ERR invalid expire time in 'set' command
        SET k v PX -1 => -ERR invalid expire time in 'set' command
        SET k v EX 9223372036854775807 => -ERR invalid expire time in 'set' command
        SET k v PX 9223372036854775807 => -ERR invalid expire time in 'set' command
        SET k v EX ten => -ERR value is not an integer or out of range
        SET k => -ERR wrong number of arguments for 'set' command
        ",
    );
}

#[test]
fn relatives_of_set_and_get() {
    script(
        "
        SETNX k v => :1
        SETNX k w => :0
        SETEX k 10 w => +OK
        TTL k => :10
        SETEX k 0 w => -ERR invalid expire time in 'setex' command
        SETEX k x w => -ERR value is not an integer or out of range
        PSETEX k 1500 w => +OK
        PTTL k => :1500
        PSETEX k -1 w => -ERR invalid expire time in 'psetex' command
        GETSET k x => $1 w
        TTL k => :-1
        GETSET other x => $-1
        GETDEL k => $1 x
        GETDEL k => $-1
        SET k v => +OK
        GETEX k EX 100 => $1 v
        TTL k => :100
        GETEX k => $1 v
        TTL k => :100
        GETEX k PERSIST => $1 v
        TTL k => :-1
        GETEX k PXAT 1 => $1 v
        EXISTS k => :0
        GETEX none EX 0 => $-1
        GETEX none EX 10 PERSIST => -ERR syntax error
        GETEX none KEEPTTL => -ERR syntax error
        SET k v => +OK
        GETEX k EX 0 => -ERR invalid expire time in 'getex' command
        MSET a{t} 1 b{t} 2 => +OK
        MGET a{t} b{t} c{t} => *3 $1 1 $1 2 $-1
        MSET a 1 b 2 c 3 => +OK
        MGET a b nokey c => *4 $1 1 $1 2 $-1 $1 3
        MSET a 1 b => -ERR wrong number of arguments for 'mset' command
        MSETNX a{t} 5 d{t} 6 => :0
        EXISTS d{t} => :0
        MSETNX e{t} 5 d{t} 6 => :1
        MSETNX e{t} 5 d{t} => -ERR wrong number of arguments for 'msetnx' command
        MSETNX x 1 y 2 => :1
        ",
    );
}

#[test]
fn parts_of_strings() {
    script(
        "
        APPEND k Hello => :5
        APPEND k \" World\" => :11
        STRLEN k => :11
        STRLEN none => :0
        GETRANGE k 0 4 => $5 Hello
        GETRANGE k -5 -1 => $5 World
        GETRANGE k 5 1 => $0
        GETRANGE k 0 999 => $11 Hello World
        GETRANGE none 0 -1 => $0
        GETRANGE k x 1 => -ERR value is not an integer or out of range
        SUBSTR k 0 0 => $1 H
        SETRANGE k 6 Redis => :11
        GET k => $11 Hello Redis
        SETRANGE pad 3 x => :4
        GET pad => $4 \u{0}\u{0}\u{0}x
        SETRANGE none 5 '' => :0
        EXISTS none => :0
        SETRANGE k 0 '' => :11
        SETRANGE k -1 x => -ERR offset is out of range
        SETRANGE k 1048576 x => -ERR string exceeds maximum allowed size (proto-max-bulk-len)
        SETRANGE k 9223372036854775807 x => -ERR string exceeds maximum allowed size (proto-max-bulk-len)
        SETRANGE k 1.5 x => -ERR value is not an integer or out of range
        EXPIRE k 100 => :1
        APPEND k ! => :12
        SETRANGE k 0 J => :12
        TTL k => :100
        ",
    );
}

#[test]
fn counters() {
    script(
        "
        INCR c => :1
        INCRBY c 10 => :11
        DECR c => :10
        DECRBY c 3 => :7
        GET c => $1 7
        EXPIRE c 100 => :1
        INCR c => :8
        TTL c => :100
        SET c 9223372036854775807 => +OK
        INCR c => -ERR increment or decrement would overflow
        GET c => $19 9223372036854775807
        SET c -9223372036854775808 => +OK
        DECR c => -ERR increment or decrement would overflow
        DECRBY c -9223372036854775808 => -ERR decrement would overflow
        SET c 007 => +OK
        INCR c => -ERR value is not an integer or out of range
        SET c \" 7\" => +OK
        INCR c => -ERR value is not an integer or out of range
        SET c 1.5 => +OK
        INCR c => -ERR value is not an integer or out of range
        INCRBY c x => -ERR value is not an integer or out of range
        INCRBYFLOAT c 0.1 => $3 1.6
        INCRBYFLOAT c -1.6 => $1 0
        INCRBYFLOAT c 5.0e3 => $4 5000
        INCRBYFLOAT c nan => -ERR value is not a valid float
        INCRBYFLOAT c inf => -ERR increment would produce NaN or Infinity
        SET c abc => +OK
        INCRBYFLOAT c 1 => -ERR value is not a valid float
        ",
    );
}

#[test]
fn versions() {
    let first = START_MS << 16;
    script(&format!(
        "
        RD.GETV k => $-1
        RD.CAS k 5 v => $-1
        RD.CAS k 0 v PX 1000 => :{first}
        PTTL k => :1000
        RD.CAS k 0 w => $-1
        RD.GETV k => *2 $1 v :{first}
        RD.CAS k {first} w => :{}
        TTL k => :-1
        RD.CAS k -1 w => -ERR value is not an integer or out of range
        RD.CAS k 1 w NX => -ERR syntax error
        RD.CAS k {} w PXAT 1 => -ERR invalid expire time in 'rd.cas' command
        RD.SETV k x NX => $-1
        RD.SETV k x KEEPTTL => :{}
        RD.SETV k x GET => -ERR syntax error
        RD.GETSETNX k y => *3 $1 x :{} :0
        DEL k => :1
        RD.GETSETNX k y PX 500 => *3 $1 y :{} :1
        PTTL k => :500
        ",
        first + 1,
        first + 1,
        first + 2,
        first + 2,
        first + 4,
    ));
}

#[test]
fn common_subsequences() {
    script(
        "
        MSET {t}a ohmytext {t}b mynewtext => +OK
        LCS {t}a {t}b => $6 mytext
        LCS {t}a {t}b LEN => :6
        LCS {t}a {t}b IDX => *4 $7 matches *2 *2 *2 :4 :7 *2 :5 :8 *2 *2 :2 :3 *2 :0 :1 $3 len :6
        LCS {t}a {t}b IDX MINMATCHLEN 4 WITHMATCHLEN => *4 $7 matches *1 *3 *2 :4 :7 *2 :5 :8 :4 $3 len :6
        LCS {t}a {t}none => $0
        LCS {t}a {t}b IDX LEN => -ERR If you want both the length and indexes, please just use IDX.
        LCS {t}a {t}b MINMATCHLEN => -ERR syntax error
        RPUSH {t}l a => :1
        LCS {t}a {t}l => -ERR The specified keys must contain string values
        ",
    );
}

#[test]
fn writes_that_compare_the_value() {
    script(
        "
        SET k v IFEQ v => $-1
        SET k v IFNE v => +OK
        DIGEST k => $16 f7042be43fb80714
        SET k w IFEQ x GET => $1 v
        SET k w IFDNE F7042BE43FB80714 => $-1
        SET k w IFDEQ f7042be43fb80714 PX 500 => +OK
        PTTL k => :500
        SET k w IFDEQ f704 GET => -ERR must be exactly 16 hexadecimal characters
        SET k w IFEQ w NX => -ERR syntax error
        RD.SETV k w IFEQ w => -ERR syntax error
        DELEX k IFEQ v => :0
        DELIFEQ k v => :0
        DELIFEQ k w => :1
        DELEX k IFNE v => :0
        RPUSH l a => :1
        DELIFEQ l a => -WRONGTYPE Operation against a key holding the wrong kind of value
        DELEX l IFEQ a => -ERR Key should be of string type if conditions are specified
        DELEX l => :1
        ",
    );
}

#[test]
fn msetex_sets_all_keys_or_none() {
    script(
        "
        MSETEX 2 {t}a 1 {t}b 2 NX PX 500 => :1
        MSETEX 2 {t}c 3 {t}b 4 NX => :0
        MSETEX 2 {t}b 4 {t}c 3 XX => :0
        MGET {t}a {t}b {t}c => *3 $1 1 $1 2 $-1
        MSETEX 2 {t}a 5 {t}c 6 KEEPTTL => :1
        PTTL {t}a => :500
        PTTL {t}c => :-1
        MSETEX 2 {t}a 1 {t}b => -ERR wrong number of key-value pairs
        MSETEX 2 a 1 b 2 => :1
        ",
    );
}

#[test]
fn increx_limits_a_rate() {
    script(
        "
        INCREX n UBOUND 2 PX 500 ENX => *2 :1 :1
        @100
        INCREX n UBOUND 2 PX 500 ENX => *2 :2 :1
        INCREX n UBOUND 2 PX 500 ENX => *2 :2 :0
        PTTL n => :400
        INCREX n BYFLOAT 9 UBOUND 7.4 SATURATE PERSIST => *2 $3 7.4 $3 5.4
        PTTL n => :-1
        INCREX n => -ERR value is not an integer or out of range
        SET n 9223372036854775801 => +OK
        INCREX n BYFLOAT 0.1 => *2 $19 9223372036854775801 $1 0
        ",
    );
}
