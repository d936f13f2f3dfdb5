//! One fuzz function for each decoder that scripts can call. Each function passes arbitrary bytes to a script, which
//! decodes the bytes and asserts invariants of the result.

use ringdove_core::resp::Proto;
use ringdove_core::script::{CountingStopwatch, ScriptHash};
use ringdove_script::{Host, Interpreter, Invocation, Program, Refused, Step};
use std::cell::RefCell;
use std::sync::LazyLock;

const CHECKS: &[u8] = include_bytes!("script_libraries.lua");

/// Checks that a decoded JSON value survives encoding and decoding, and that strict decoding agrees with lenient decoding.
pub fn cjson(input: &[u8]) {
    run("cjson", input);
}

/// Checks that decoded MessagePack values survive packing and unpacking, and that unpacking in steps finds the same values.
pub fn cmsgpack(input: &[u8]) {
    run("cmsgpack", input);
}

/// Checks that `struct.unpack`, `pack` and `size` agree on a layout. The input is a format, `=`, and a record.
pub fn lua_struct(input: &[u8]) {
    run("struct", input);
}

struct NoCommands;

impl Host for NoCommands {
    fn call(&mut self, _: &[&[u8]], _: Proto, _: &mut Vec<u8>) -> Result<(), Refused> {
        Err(Refused)
    }

    fn may_call(&self, _: &[&[u8]]) -> Result<bool, String> {
        Ok(false)
    }
}

fn run(library: &str, input: &[u8]) {
    static HASH: LazyLock<ScriptHash> = LazyLock::new(|| ringdove_script::hash(CHECKS));
    thread_local! {
        static INTERPRETER: RefCell<Interpreter> = RefCell::new(Interpreter::new(CountingStopwatch::shared(0)));
    }
    let invocation = Invocation {
        program: Program::Script { hash: *HASH, body: CHECKS },
        keys: &[],
        args: &[library.as_bytes(), input],
        proto: Proto::Resp2,
        entropy: 0,
    };
    let mut reply = Vec::new();
    let step =
        INTERPRETER.with_borrow_mut(|lua| lua.start(invocation, &mut NoCommands, u64::MAX, &mut reply));
    assert!(matches!(step, Step::Done), "the script was aborted");
    assert!(reply == b":1\r\n", "{}", reply.escape_ascii());
}
