//! Tests the limits of the libraries. The differential tests compare their results with those of Redis.

use ringdove_core::resp::Proto;
use ringdove_core::script::CountingStopwatch;

use crate::{Abort, Host, Interpreter, Invocation, Program, Refused, Step};

struct NoCommands;

impl Host for NoCommands {
    fn call(&mut self, _: &[&[u8]], _: Proto, _: &mut Vec<u8>) -> Result<(), Refused> {
        Err(Refused)
    }

    fn may_call(&self, _: &[&[u8]]) -> Result<bool, String> {
        Ok(false)
    }
}

fn invocation(script: &str) -> Invocation<'_> {
    let program = Program::Script { hash: crate::hash(script.as_bytes()), body: script.as_bytes() };
    Invocation { program, keys: &[], args: &[], proto: Proto::Resp2, entropy: 0 }
}

/// An interpreter whose stopwatch advances by `step_us` with each reading.
fn interpreter(step_us: u64) -> Interpreter {
    Interpreter::new(CountingStopwatch::shared(step_us))
}

/// Asserts that the script's reply, or the reason why it was aborted, contains `expected`.
#[track_caller]
fn expect(lua: &mut Interpreter, script: &str, expected: &str) {
    let mut reply = Vec::new();
    let outcome = match lua.start(invocation(script), &mut NoCommands, u64::MAX, &mut reply) {
        Step::Aborted(Abort::Limit(reason)) => reason,
        Step::Aborted(Abort::Overrun) => "overrun".to_owned(),
        _ => reply.escape_ascii().to_string(),
    };
    assert!(outcome.contains(expected), "{script}: {outcome:.300}");
}

/// Like other threads, the thread of a test has a stack of 2 MiB.
#[test]
fn the_deepest_values_fit_on_the_stack_of_a_thread() {
    let lua = &mut interpreter(0);
    expect(lua, "cjson.encode_max_depth(1e9) local t = {} t.t = {t} cjson.encode(t)", "too many levels");
    expect(lua, "cjson.decode_max_depth(1e9) cjson.decode(('['):rep(1e6))", "structures (8001)");
    expect(lua, r"cmsgpack.unpack(('\145\129'):rep(1e6))", "too many nested tables");
    expect(lua, "local t = {} t[t] = 1 return #cmsgpack.pack(t)", ":33");
    // Encode at the bottom of the deepest possible recursion through native functions.
    let script = "local t, outcome = {}, '' t[1] = t \
            local function descend() \
                pcall(string.gsub, 'x', '.', descend) \
                if not outcome:find('1001') then outcome = select(2, pcall(cjson.encode, t)) end \
            end descend() return outcome";
    expect(lua, script, "nesting (1001)");
}

#[test]
fn long_calls_are_aborted() {
    let lua = &mut interpreter(2_000);
    let setup =
        "local t = {} for i = 1, 15 do t = {t, t, t, t, t, t} end cjson.encode_sparse_array(false, 0)";
    expect(lua, &format!("{setup} return #('x'):rep(1e5)"), ":100000");
    for call in [
        "cjson.encode, t",
        "cjson.encode, {[2^31 - 1] = 1}",
        "cjson.decode, '[' .. ('1,'):rep(1e5)",
        r#"cjson.decode, '"' .. ('\\n'):rep(1e5)"#,
        "cmsgpack.pack, t",
        r"cmsgpack.unpack, '\221' .. ('\1'):rep(1e5)",
        "struct.pack, ('x'):rep(1e5)",
        "struct.size, 'i' .. ('0'):rep(1e5)",
    ] {
        expect(lua, &format!("{setup} pcall({call})"), "overrun");
    }
}

#[test]
fn the_output_of_encoders_is_limited() {
    for call in ["cjson.encode({s, s})", "cmsgpack.pack({s, s})", "struct.pack('ss', s, s)"] {
        expect(&mut interpreter(0), &format!("local s = ('x'):rep(33 * 2^20) {call}"), "larger than 64 MiB");
    }
}

#[test]
fn decoded_values_count_towards_the_memory_limit_but_claimed_lengths_do_not() {
    let lua = &mut interpreter(0);
    lua.set_memory_limit(4 << 20);
    for marker in [219, 221, 223] {
        expect(lua, &format!(r"cmsgpack.unpack(('\{marker}\3\255\255\255'):rep(100))"), "Missing bytes");
    }
    expect(lua, "cjson.decode('[' .. ('[],'):rep(2e5))", "bytes of memory");
    expect(lua, r"cmsgpack.unpack('\221' .. ('\144'):rep(2e5))", "bytes of memory");
}

#[test]
fn each_run_has_its_own_settings() {
    let (lua, mut reply) = (&mut interpreter(1), Vec::new());
    let script = "cjson.encode_number_precision(2) for i = 1, 200 do end return cjson.encode(1.234)";
    let mut step = lua.start(invocation(script), &mut NoCommands, 0, &mut reply);
    let mut pauses = 0;
    while let Step::Paused(coroutine) = step {
        pauses += 1;
        expect(lua, "return cjson.encode(1.234), cjson.encode_number_precision(1)", "1.234");
        step = lua.resume(coroutine, &mut NoCommands, 0, &mut reply);
    }
    assert!(pauses > 2);
    assert_eq!(reply, b"$3\r\n1.2\r\n");
}
