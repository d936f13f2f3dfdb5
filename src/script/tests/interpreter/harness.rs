//! An interpreter with a mock host.

use ringdove_core::resp::{Proto, ReplyWriter};
use ringdove_core::script::{CountingStopwatch, Stopwatch};
use ringdove_script::{Abort, Host, Interpreter, Invocation, Program, Refused, Step, hash};
use std::sync::Arc;

pub const NEVER: u64 = u64::MAX;
pub const AT_ONCE: u64 = 0;
/// Earlier output, which the interpreter must leave alone.
const EARLIER: &[u8] = b"+earlier\r\n";

#[derive(Default)]
pub struct MockHost {
    pub calls: usize,
}

impl Host for MockHost {
    fn call(&mut self, args: &[&[u8]], proto: Proto, out: &mut Vec<u8>) -> Result<(), Refused> {
        self.calls += 1;
        let mut reply = ReplyWriter::new(out, proto);
        match args[0] {
            b"echo" => reply.bulk(&args[1..].join(&b' ')),
            b"null" => reply.null(),
            b"raw" => out.extend_from_slice(args[1]),
            b"refuse" => return Err(Refused),
            b"panic" => panic!("the host failed"),
            _ => reply.error("WRONG command"),
        }
        Ok(())
    }

    fn may_call(&self, args: &[&[u8]]) -> Result<bool, String> {
        if args[0] == b"nosuch" { Err("Invalid command".into()) } else { Ok(args[0] == b"echo") }
    }
}

pub struct Harness {
    pub interpreter: Interpreter,
    pub host: MockHost,
    out: Vec<u8>,
}

pub fn script(body: &str) -> Invocation<'_> {
    let program = Program::Script { hash: hash(body.as_bytes()), body: body.as_bytes() };
    Invocation { program, keys: &[b"key"], args: &[b"arg"], proto: Proto::Resp2, entropy: 1 }
}

impl Harness {
    pub fn new() -> Harness {
        Harness::with(CountingStopwatch::shared(1))
    }

    pub fn with(stopwatch: Arc<dyn Stopwatch>) -> Harness {
        Harness { interpreter: Interpreter::new(stopwatch), host: MockHost::default(), out: EARLIER.to_vec() }
    }

    pub fn start(&mut self, invocation: Invocation<'_>, pause_at_us: u64) -> Step {
        self.interpreter.start(invocation, &mut self.host, pause_at_us, &mut self.out)
    }

    pub fn resume(&mut self, step: Step, pause_at_us: u64) -> Step {
        let Step::Paused(coroutine) = step else { panic!("{step:?}: {}", self.out.escape_ascii()) };
        assert_eq!(self.out, EARLIER);
        self.interpreter.resume(coroutine, &mut self.host, pause_at_us, &mut self.out)
    }

    /// Runs a script to its end in the shortest slices. Returns the reply with `|` for each line break, or the abort.
    pub fn finish(&mut self, mut step: Step) -> String {
        while let Step::Paused(_) = step {
            step = self.resume(step, AT_ONCE);
        }
        let reply = self.out.split_off(EARLIER.len());
        assert_eq!(self.out, EARLIER);
        assert_eq!(reply.is_empty(), matches!(step, Step::Aborted(_)));
        match step {
            Step::Aborted(Abort::Limit(text)) => text,
            Step::Aborted(Abort::Refused { .. }) => "refused".into(),
            Step::Aborted(Abort::Overrun) => "overrun".into(),
            _ => String::from_utf8_lossy(&reply).replace("\r\n", "|"),
        }
    }

    pub fn run(&mut self, invocation: Invocation<'_>) -> String {
        let step = self.start(invocation, NEVER);
        self.finish(step)
    }

    pub fn eval(&mut self, body: &str) -> String {
        self.run(script(body))
    }

    /// Checks that the script fails with a text that contains `expected`, and that the interpreter still works.
    #[track_caller]
    pub fn assert_fails(&mut self, body: &str, expected: &str) {
        let reply = self.eval(body);
        assert!(reply.contains(expected), "{body:.300}: {reply:.300}");
        assert_eq!(self.eval("return redis.call('echo', KEYS[1])"), "$3|key|");
    }
}

/// Splits lines of the form `CODE => EXPECTED`. In the code, `¶` stands for a line break.
pub fn cases(table: &str) -> impl Iterator<Item = (String, &str)> {
    table
        .trim()
        .lines()
        .map(|line| line.trim().split_once(" => ").expect(line))
        .map(|(code, expected)| (code.replace('¶', "\n"), expected))
}

/// Checks the reply of each script in a table of [`cases`], both without pauses and with as many as possible.
pub fn assert_replies(proto: Proto, table: &str) {
    let mut harness = Harness::new();
    for (body, expected) in cases(table) {
        for pause_at_us in [NEVER, AT_ONCE] {
            let step = harness.start(Invocation { proto, ..script(&body) }, pause_at_us);
            let reply = harness.finish(step).replace(&hash(body.as_bytes()).to_string(), "SHA");
            assert_eq!(reply, expected, "{body}");
        }
    }
}
