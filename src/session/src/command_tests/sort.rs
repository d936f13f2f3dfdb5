//! SORT, with the replies of Redis 7.

use crate::testing::{TestNode, script, script_on};

#[test]
fn elements_are_sorted() {
    script(
        "
        RPUSH l 3 1 10 2 => :4
        SORT l => *4 $1 1 $1 2 $1 3 $2 10
        SORT l DESC LIMIT 1 2 => *2 $1 3 $1 2
        SORT l ALPHA => *4 $1 1 $2 10 $1 2 $1 3
        SORT l BY nosort => *4 $1 3 $1 1 $2 10 $1 2
        SORT l BY nosort DESC LIMIT 0 2 => *2 $1 2 $2 10
        SORT_RO l BY nosort LIMIT 9 2 => *0
        SORT l LIMIT -1 -2 => *4 $1 1 $1 2 $1 3 $2 10
        SORT l GET # GET nokey LIMIT 0 1 => *2 $1 1 $-1
        RPUSH l x => :5
        SORT l => -ERR One or more scores can't be converted into double
        SORT l LIMIT 1 x => -ERR value is not an integer or out of range
        SORT l GET => -ERR syntax error
        SORT_RO l STORE l => -ERR syntax error
        SORT none => *0
        ZADD z 3 a 2 b 1 c => :3
        SORT z BY nosort DESC LIMIT 1 5 => *2 $1 b $1 c
        SADD s b a c => :3
        SORT s ALPHA DESC => *3 $1 c $1 b $1 a
        SORT s BY nosort STORE {s}to => :3
        LRANGE {s}to 0 -1 => *3 $1 a $1 b $1 c
        SORT {s}none STORE {s}to => :0
        EXISTS {s}to => :0
        SORT s ALPHA STORE other => :3
        HSET h f v => :1
        SORT h => -WRONGTYPE Operation against a key holding the wrong kind of value
        ",
    );
}

#[test]
fn by_and_get_read_other_keys() {
    script(
        "
        RPUSH {t}l 1 2 3 => :3
        MSET {t}w1 9 {t}w2 7 {t}w3 8 => +OK
        SORT {t}l BY {t}w* GET # GET {t}w* => *6 $1 2 $1 7 $1 3 $1 8 $1 1 $1 9
        HSET {t}h3 f 5 g x => :2
        SORT {t}l BY {t}h*->f DESC GET {t}h*->g => *3 $1 x $-1 $-1
        SORT {t}l BY {t}h*->f DESC GET {t}h*->g STORE {t}to => :3
        LRANGE {t}to 0 -1 => *3 $1 x $0  $0
        EXPIRE {t}w2 10 => :1
        @10000
        SORT {t}l BY {t}w* => *3 $1 2 $1 3 $1 1
        ",
    );
}

#[test]
fn patterns_that_may_cross_slots_are_refused() {
    let why = "denied when keys formed by the pattern may be in different slots: begin it with the {tag} of the key, or use a database from 1 to 15";
    let refused = ["w*", "*{t}", "{}{t}*", "{u}*", "{t*"].map(|pattern| {
        format!(
            "SORT {{t}}l BY {pattern} => -ERR BY option of SORT {why}\nSORT_RO {{t}}l GET {pattern}->f => -ERR GET option of SORT {why}\n"
        )
    });
    script(&refused.concat());
    let mut node = TestNode::new(1);
    let mut connection = node.connect();
    script_on(
        &mut node,
        &mut connection,
        "RPUSH l 1 2 => :2\nMSET w1 9 w2 7 => +OK\nSORT l BY w* => *2 $1 2 $1 1",
    );
}
