//! Walks through the limits that Redis does not have. Each must undo a whole script or transaction, and must be reported.

use crate::testing::{TestNode, command, sent};
use crate::{Connection, Telemetry};
use ringdove_commands::command::Limit;

const KEY: &str = "the size of a key";
const VALUE: &str = "the size of a value";
const MEMBER: &str = "the size of a field or a member";
const REPLY: &str = "the size of a reply";
const PATTERN: &str = "the length of a pattern or a channel";
const MODULES: &str = "documents, paths or filters";
const INTERPRETER: &str = "the code or the memory of a script";

/// Commands that exceed a limit of a [`Stage`]. A word `text*N` stands for N repetitions of the text.
const COMMANDS: &[(&str, &str)] = &[
    (KEY, "SET {q}+k*300 v"),
    (KEY, "GET {q}+k*300"),
    (KEY, "XGROUP CREATE {q}stream g*300 0"),
    (KEY, "XGROUP CREATECONSUMER {q}stream group c*300"),
    (KEY, "XREADGROUP GROUP group c*300 STREAMS {q}stream >"),
    (VALUE, "SET {q}new v*200001"),
    (VALUE, "MSET {q}new 1 {q}other v*200001"),
    (VALUE, "RPUSH {q}new v*200001"),
    (VALUE, "HSET {q}new field v*200001"),
    (VALUE, "XADD {q}stream 9 field v*200001"),
    (VALUE, "APPEND {q}text v*199000"),
    (VALUE, "SETRANGE {q}text 200000 v"),
    (VALUE, "SETBIT {q}text 1600000 1"),
    (VALUE, "BITFIELD {q}text SET u8 1600000 1"),
    (VALUE, "LCS {q}text {q}text"),
    (MEMBER, "SADD {q}new m*200001"),
    (MEMBER, "ZADD {q}new 1 m*200001"),
    (MEMBER, "ZINCRBY {q}new 1 m*200001"),
    (MEMBER, "GEOADD {q}new 1 1 m*200001"),
    (MEMBER, "HSET {q}new f*200001 1"),
    (MEMBER, "HSET {q}new f*200000 v*65537"),
    (MEMBER, "HSETNX {q}new f*200001 1"),
    (MEMBER, "HINCRBY {q}new f*200001 1"),
    (MEMBER, "HSETEX {q}new FIELDS 1 f*200001 1"),
    (REPLY, "SRANDMEMBER {q}set -1000001"),
    (REPLY, "SRANDMEMBER {q}set -100000"),
    (PATTERN, "SSCAN {q}set 0 MATCH ?*1025"),
    (PATTERN, "PUBLISH c*1025 message"),
    (MODULES, "JSON.SET {q}new $ {\"+n*65001+\":1}"),
    (MODULES, "JSON.SET {q}document $.+n*65001 1"),
    (MODULES, "JSON.GET {q}document $+.a*70000"),
    (MODULES, "JSON.GET {q}document $[?+(*40+@.a+)*40+]"),
    (MODULES, "BF.RESERVE {q}new 0.0000001 1000000000"),
];

/// Lua code that exceeds a limit of the interpreter.
const CODE: &[(&str, &str)] = &[
    (
        "the size of a command",
        "local s = ('x'):rep(2^20) local t = {} for i = 1, 80 do t[i] = s end redis.pcall('ECHO', unpack(t))",
    ),
    (INTERPRETER, "local s = ('x'):rep(33 * 2^20) cmsgpack.pack(s, s)"),
    (INTERPRETER, "local t = {} for i = 1, 1001 do t = {t} end cjson.encode_max_depth(2000) cjson.encode(t)"),
    (INTERPRETER, "('a'):rep(1e6):find('[' .. ('b'):rep(1e4) .. ']*')"),
    (INTERPRETER, "loadstring((' '):rep(2^20 + 1))"),
];

/// A node with low limits, and a queue with one job.
struct Stage {
    node: TestNode,
    client: Connection,
}

fn expanded(line: &str) -> Vec<String> {
    let part = |part: &str| match part
        .rsplit_once('*')
        .and_then(|(text, count)| Some((text, count.parse().ok()?)))
    {
        Some((text, count)) => text.repeat(count),
        None => part.to_owned(),
    };
    line.split(' ').map(|word| word.split('+').map(part).collect()).collect()
}

impl Stage {
    fn new() -> Stage {
        let mut node = TestNode::new(16);
        (node.limits.key_bytes_max, node.limits.value_bytes_max) = (256, 200_000);
        let mut stage = Stage { client: node.connect(), node };
        for line in [
            "RPUSH {q}jobs job",
            "SET {q}text t*2000",
            "SADD {q}set m*2000",
            "XGROUP CREATE {q}stream group 0 MKSTREAM",
            "JSON.SET {q}document $ {}",
        ] {
            assert!(!stage.run(&expanded(line)).starts_with('-'), "{line}");
        }
        stage
    }

    fn run(&mut self, words: &[impl AsRef<str>]) -> String {
        let args: Vec<&[u8]> = words.iter().map(|word| word.as_ref().as_bytes()).collect();
        self.client.receive(&command(&args), &mut self.node);
        self.node.take_turns(&mut self.client);
        sent(&mut self.client)
    }

    /// Takes the job, and runs `then` in the same transaction. Returns the first error, or else the reply to EXEC.
    fn transaction(&mut self, first: &str, then: &[String]) -> String {
        let lines =
            [expanded("MULTI"), expanded(first), expanded("LPOP {q}jobs"), then.to_vec(), expanded("EXEC")];
        let replies: Vec<String> = lines.iter().map(|words| self.run(words)).collect();
        replies.iter().find(|reply| reply.starts_with('-')).unwrap_or(&replies[4]).clone()
    }

    /// The replies to all kinds of scripts and transactions that take the job, and then run a command.
    fn in_each_way(&mut self, words: &[String], mut check: impl FnMut(&mut Stage, &str, String)) {
        let script = |call: &str| {
            let body = format!("redis.call('LPOP', KEYS[1]) {call} return 1");
            [&["EVAL".into(), body, "1".into(), "{q}jobs".into()], words].concat()
        };
        for call in
            ["redis.call(unpack(ARGV))", "redis.pcall(unpack(ARGV))", "pcall(redis.call, unpack(ARGV))"]
        {
            let reply = self.run(&script(call));
            check(self, call, reply);
        }
        // These commands make the transaction an `RD.EXEC`, an `RD.EVAL` and an `RD.TX`.
        for first in ["SET {q}first 1", "EVAL return 1 {q}jobs", "SET first 1"] {
            for (way, then) in [("a command", words), ("a script", &script("redis.pcall(unpack(ARGV))"))] {
                let reply = self.transaction(first, then);
                check(self, &format!("{way} after {first}"), reply);
            }
        }
    }

    #[track_caller]
    fn assert_undone(&mut self, limit: &str, case: &str, reply: &str) {
        let named = reply.strip_prefix('-').and_then(|error| Limit::named_by(error.as_bytes()));
        assert_eq!(named.map(|limit| limit.name), Some(limit), "{case}: {reply:.200}");
        assert_eq!(self.run(&expanded("LLEN {q}jobs")), ":1", "{case}");
        assert_eq!(self.run(&expanded("EXISTS first {q}first {q}new")), ":0", "{case}");
    }
}

#[test]
fn the_limit_of_a_command_undoes_its_script_or_transaction() {
    let mut stage = Stage::new();
    for (limit, line) in COMMANDS {
        let words = expanded(line);
        stage.in_each_way(&words, |stage, way, reply| {
            stage.assert_undone(limit, &format!("{line}, {way}"), &reply)
        });
        // The test node publishes any message.
        if words[0] != "PUBLISH" {
            let reply = stage.run(&words);
            stage.assert_undone(limit, line, &reply);
        }
    }
}

#[test]
fn a_limit_of_the_interpreter_undoes_its_script() {
    let mut stage = Stage::new();
    for (limit, code) in CODE {
        let body = format!("redis.call('LPOP', KEYS[1]) pcall(function() {code} end)");
        let reply = stage.run(&["EVAL", &body, "1", "{q}jobs"]);
        stage.assert_undone(limit, code, &reply);
    }
    let reply = stage.transaction("PING", &["EVAL".into(), "a=1 ".repeat(100_000), "0".into()]);
    stage.assert_undone(INTERPRETER, "a script with too many tokens", &reply);
    let reply = stage.transaction("PING", &expanded("SCRIPT LOAD ;*1048577"));
    stage.assert_undone(INTERPRETER, "a script that is too long", &reply);
}

#[test]
fn a_filter_that_cannot_grow_undoes_its_script_or_transaction() {
    let mut stage = Stage::new();
    stage.run(&expanded("BF.INSERT {q}filter CAPACITY 50 EXPANSION 32768 ITEMS first"));
    stage.node.arena_bytes_max = 0;
    let refused =
        (0..100).find(|item| stage.run(&expanded(&format!("BF.ADD {{q}}filter {item}"))).starts_with("-OOM"));
    for name in ["BF.ADD", "BF.MADD"] {
        stage.in_each_way(
            &expanded(&format!("{name} {{q}}filter {}", refused.unwrap())),
            |stage, way, reply| stage.assert_undone("the memory for a large result", way, &reply),
        );
    }
}

#[test]
fn an_error_that_redis_has_too_keeps_the_earlier_writes() {
    let mut stage = Stage::new();
    for line in [
        "INCR {q}text",
        "SETRANGE {q}text 536870912 v",
        "SETBIT {q}text 4294967296 1",
        "GETBIT {q}text 1600000",
    ] {
        stage.in_each_way(&expanded(line), |stage, way, reply| {
            assert_eq!(stage.run(&expanded("RPUSH {q}jobs job")), ":1", "{line}, {way}: {reply}");
        });
    }
}

#[test]
fn members_and_fields_may_be_as_long_as_values() {
    let mut stage = Stage::new();
    let member = "m".repeat(200_000);
    for (line, expected) in [
        ("RD.MAXMEMBER k", ":200000".to_owned()),
        ("SADD s m*200000 short", ":2".to_owned()),
        ("SISMEMBER s m*200000", ":1".to_owned()),
        ("SMOVE s t m*200000", ":1".to_owned()),
        ("SPOP t", format!("$200000 {member}")),
        ("ZADD z 2 m*200000 1 short", ":2".to_owned()),
        ("ZRANK z m*200000", ":1".to_owned()),
        ("ZRANGEBYSCORE z 2 2", format!("*1 $200000 {member}")),
        ("ZREMRANGEBYRANK z 1 1", ":1".to_owned()),
        ("HSET h m*200000 v*65536", ":1".to_owned()),
        ("HEXPIRE h 9 FIELDS 1 m*200000", "*1 :1".to_owned()),
        ("HKEYS h", format!("*1 $200000 {member}")),
    ] {
        assert!(stage.run(&expanded(line)) == expected, "{line}");
    }
}

#[test]
fn telemetry_counts_the_errors_of_each_limit() {
    let telemetry = Telemetry::default();
    for error in [
        "-ERR key exceeds maximum allowed size\r\n",
        "-WRONGTYPE",
        "ERR key exceeds maximum",
        "-",
        "ERR syntax error",
    ] {
        telemetry.note_error(Some("get"), true, error.as_bytes());
    }
    let counts = |telemetry: &Telemetry| -> Vec<_> {
        telemetry.take_exceeded().iter().map(|it| (it.limit.name, it.count, it.command)).collect()
    };
    assert_eq!([counts(&telemetry), counts(&telemetry)], [vec![(KEY, 2, Some("get"))], vec![]]);
}
