//! The language, the standard library and the error replies.

use crate::harness::{Harness, assert_replies, cases, script};
use proptest::prelude::*;
use ringdove_core::resp::Proto;
use ringdove_core::script::ScriptFlags;
use ringdove_script::{Invocation, check, declared_flags};

/// Scripts, each with the reply that Redis 8.8 gave.
const RECORDED: &str = include_str!("redis_replies.txt");

#[test]
fn replies_equal_those_of_redis() {
    assert_replies(Proto::Resp2, RECORDED);
}

#[test]
fn check_reports_the_errors_of_the_compiler() {
    for (body, reply) in cases(RECORDED) {
        let expected = (reply.contains("Error compiling") || reply.contains("shebang")).then_some(reply);
        assert_eq!(check(body.as_bytes()).err().map(|error| format!("-{error}|")).as_deref(), expected);
    }
}

#[test]
fn flags_are_parsed() {
    assert_eq!(declared_flags(b"return 1"), Ok(None));
    assert_eq!(declared_flags(b"#!lua\r\n"), Ok(Some(ScriptFlags::default())));
    let both = ScriptFlags::NO_WRITES.and(ScriptFlags::ALLOW_OOM);
    assert_eq!(declared_flags(b"#!lua  flags=\"no-writes,allow-oom\"\n"), Ok(Some(both)));
}

#[test]
fn random_numbers_depend_only_on_the_entropy() {
    let mut harness = Harness::new();
    let [a, b, c] =
        [1, 2, 1].map(|entropy| harness.run(Invocation { entropy, ..script("return math.random(1e9)") }));
    assert!(a != b && a == c, "{a} {b} {c}");
}

#[test]
fn long_lists_are_concatenated_in_order() {
    let body = "local t = {} for i = 1, 40000 do t[i] = i end return table.concat(t, ',', 2)";
    let text = (2..=40000).map(|number| number.to_string()).collect::<Vec<_>>().join(",");
    assert_eq!(Harness::new().eval(body), format!("${}|{text}|", text.len()));
}

proptest! {
    #[test]
    fn damaged_code_compiles_or_gives_a_one_line_error(case: prop::sample::Index, at: prop::sample::Index, byte: Option<u8>) {
        let mut body = cases(RECORDED).nth(case.index(RECORDED.lines().count())).unwrap().0.into_bytes();
        let at = at.index(body.len());
        match byte {
            Some(byte) => body[at] = byte,
            None => body.truncate(at),
        }
        if let Err(error) = check(&body) {
            prop_assert!(error.starts_with("ERR ") && !error.contains(['\r', '\n']), "{error}");
        }
    }
}
