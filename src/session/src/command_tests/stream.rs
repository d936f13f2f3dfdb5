//! The behaviour of streams that the differential test cannot compare with Redis: times and limits.

use crate::testing::{START_MS, TestNode, run_in_map, script, script_on};
use ringdove_core::ids::MapId;

fn run(node: &mut TestNode, command: &str) -> String {
    run_in_map(node, MapId(0), &command.split(' ').collect::<Vec<_>>())
}

#[test]
fn ids_grow_although_the_clock_goes_back() {
    let node = &mut TestNode::new(1);
    assert_eq!(run(node, "XADD s * f v"), format!("$15 {START_MS}-0"));
    node.now.wall_ms -= 5_000;
    assert_eq!(run(node, "XADD s MAXLEN 0 * f v"), format!("$15 {START_MS}-1"));
    assert_eq!(run(node, "XADD s * f v"), format!("$15 {START_MS}-2"));
    assert_eq!(run(node, "XADD other * f v"), format!("$15 {START_MS}-0"));
}

#[test]
fn idle_times_decide_what_is_claimed() {
    script(
        "
        XGROUP CREATE s g $ MKSTREAM => +OK
        XADD s 1 f a => $3 1-0
        XADD s 2 f b => $3 2-0
        XREADGROUP GROUP g ann COUNT 1 STREAMS s > => *1 *2 $1 s *1 *2 $3 1-0 *2 $1 f $1 a
        @100
        XREADGROUP GROUP g ann STREAMS s > => *1 *2 $1 s *1 *2 $3 2-0 *2 $1 f $1 b
        @50
        XREADGROUP GROUP g ann STREAMS s > => *-1
        XINFO CONSUMERS s g => *1 *8 $4 name $3 ann $7 pending :2 $4 idle :0 $8 inactive :50
        XPENDING s g IDLE 51 - + 9 => *1 *4 $3 1-0 $3 ann :150 :1
        XCLAIM s g bob 151 1 2 => *0
        XAUTOCLAIM s g bob 150 - JUSTID => *3 $3 0-0 *1 $3 1-0 *0
        @10
        XREADGROUP GROUP g cy CLAIM 61 STREAMS s > => *-1
        XREADGROUP GROUP g cy CLAIM 10 COUNT 1 STREAMS s > => *1 *2 $1 s *1 *4 $3 2-0 *2 $1 f $1 b :60 :1
        XCLAIM s g bob 0 2 IDLE 500 JUSTID => *1 $3 2-0
        XREADGROUP GROUP g cy CLAIM 11 STREAMS s > => *1 *2 $1 s *1 *4 $3 2-0 *2 $1 f $1 b :500 :2
        PEXPIRE s 10 => :1
        XADD s 3 f c => $3 3-0
        @10
        XPENDING s g => -NOGROUP No such key 's' or consumer group 'g'
        ",
    );
}

#[test]
fn a_long_pending_list_is_indexed_in_steps_and_freed_with_its_group() {
    let node = &mut TestNode::new(1);
    let usage = |node: &mut TestNode| run(node, "MEMORY USAGE s")[1..].parse::<u64>().expect("a number");
    (1..=10_050).for_each(|ms| drop(run(node, &format!("XADD s {ms} f item"))));
    let without_group = usage(node);
    run(node, "XGROUP CREATE s g 0");
    run(node, "XREADGROUP GROUP g ann STREAMS s >");
    node.advance_ms(10);
    for expected in [10_000, 50, 0] {
        assert_eq!(
            run(node, "XREADGROUP GROUP g bob CLAIM 10 STREAMS s >").matches("item").count(),
            expected
        );
    }
    assert_eq!(run(node, "XPENDING s g"), "*4 :10050 $3 1-0 $7 10050-0 *1 *2 $3 bob $5 10050");
    assert!(usage(node) > without_group + 10_000);
    assert_eq!(run(node, "XGROUP DESTROY s g"), ":1");
    // A long pending list is freed in steps.
    node.free_lazily();
    assert!(usage(node) < without_group + 5_000);
    assert_eq!(run(node, "XLEN s"), ":10050");
}

#[test]
fn only_entries_that_fit_into_the_reply_are_delivered() {
    let (node, value) = (&mut TestNode::new(1), "v".repeat(17 << 20));
    node.limits.value_bytes_max = 17 << 20;
    for id in ["1", "2", "3", "4", "5"] {
        run_in_map(node, MapId(0), &["XADD", "s", id, "f", &value]);
    }
    for (command, start) in [
        ("XGROUP CREATE s g 0", "+OK"),
        ("XREADGROUP GROUP g ann STREAMS s >", "*1 *2 $1 s *3 *2 $3 1-0"),
        ("XREADGROUP GROUP g ann STREAMS s >", "*1 *2 $1 s *2 *2 $3 4-0"),
        ("XAUTOCLAIM s g bob 0 -", "*3 $3 4-0 *3"),
        ("XCLAIM s g cy 0 5 4 3 2 1", "*3 *2 $3 5-0"),
        ("XPENDING s g", "*4 :5 $3 1-0 $3 5-0 *2 *2 $3 bob $1 2 *2 $2 cy $1 3"),
    ] {
        assert!(run(node, command).starts_with(start), "{command}");
    }
    let reply = run_in_map(node, MapId(0), &["XADD", "s", "*", &value, &value, &value, &value]);
    assert_eq!(reply, "-ERR stream entry exceeds maximum allowed size (66060288 bytes)");
    let reply = run_in_map(node, MapId(0), &["XGROUP", "CREATE", "s", &value, "0"]);
    assert_eq!(reply, "-ERR group or consumer name exceeds maximum allowed size (65536 bytes)");
}

#[test]
fn streams_work_in_transactions() {
    script(
        "
        MULTI => +OK
        XGROUP CREATE s g 0 MKSTREAM => +QUEUED
        XADD s MAXLEN 1 1 f v => +QUEUED
        XREADGROUP GROUP g c STREAMS s > => +QUEUED
        XACKDEL s g IDS 2 1 1 => +QUEUED
        XRANGE s - + => +QUEUED
        EXEC => *5 +OK $3 1-0 *1 *2 $1 s *1 *2 $3 1-0 *2 $1 f $1 v *2 :1 :-1 *0
        ",
    );
}

#[test]
fn unsupported_uses_are_refused() {
    let mut node = TestNode::new(1);
    let mut connection = node.connect();
    let text = "
        XADD s IDMP p 1 * f v => -ERR idempotent producers (IDMP, IDMPAUTO, XCFGSET, XIDMPRECORD) are not supported
        EXISTS s => :0
        ";
    script_on(&mut node, &mut connection, text);
}
