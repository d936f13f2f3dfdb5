//! Locks, their leases and their fencing tokens.

use crate::testing::script;

#[test]
fn locks() {
    script(
        "
        RD.LOCK l ann 1000 => *3 :1 :1 :1
        RD.LOCK l bob 1000 => *-1
        @600
        RD.LOCK l ann 1000 => *3 :1 :1 :1
        @600
        RD.LOCKINFO l => *5 $3 ann :1 :1 :1 :400
        RD.EXTEND l bob 5000 => :0
        RD.EXTEND l ann 5000 => :1
        RD.UNLOCK l bob => :0
        TYPE l => +lock
        GET l => -WRONGTYPE Operation against a key holding the wrong kind of value
        SET l v => -WRONGTYPE Operation against a key holding the wrong kind of value
        SET l v GET => -WRONGTYPE Operation against a key holding the wrong kind of value
        SETNX l v => :0
        INCR l => -WRONGTYPE Operation against a key holding the wrong kind of value
        APPEND l v => -WRONGTYPE Operation against a key holding the wrong kind of value
        MGET l => *1 $-1
        MSET l v => -WRONGTYPE Operation against a key holding the wrong kind of value
        EXPIRE l 100 => -WRONGTYPE Operation against a key holding the wrong kind of value
        PERSIST l => -WRONGTYPE Operation against a key holding the wrong kind of value
        RENAME l l => -WRONGTYPE Operation against a key holding the wrong kind of value
        EXISTS l => :1
        RD.UNLOCK l ann => :1
        RD.UNLOCK l ann => :0
        RD.LOCKINFO l => *-1
        RD.LOCK l bob 100 => *3 :1 :1 :24
        @100
        RD.EXTEND l bob 100 => :0
        RD.LOCK l ann 100 => *3 :1 :1 :26
        RD.LOCK l ann 0 => -ERR invalid lease in 'rd.lock' command
        RD.LOCK l ann x => -ERR value is not an integer or out of range
        SET s v => +OK
        RD.LOCK s ann 100 => -WRONGTYPE Operation against a key holding the wrong kind of value
        RD.UNLOCK s ann => -WRONGTYPE Operation against a key holding the wrong kind of value
        DEL l => :1
        ",
    );
}
