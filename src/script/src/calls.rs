//! Passes a script's commands to the host, and converts their replies to Lua values.

use crate::number;
use crate::sandbox::Sandbox;
use crate::watchdog::{Cause, with_deferred_memory_check};
use mlua::{Error, IntoLua, MultiValue, Result, Value};
use ringdove_core::limits::OPERATION_BYTES_MAX;
use ringdove_core::number::parse_integer;
use ringdove_core::resp::Proto;
use smallvec::SmallVec;

/// Larger buffers are freed after each slice.
const KEPT_BYTES_MAX: usize = 64 << 10;
/// No command nests its reply more deeply.
const DEPTH_MAX: usize = 32;
const VALUES_PER_CHECK: usize = 4096;

/// Executes the commands of a script.
pub trait Host {
    /// Runs a command, and appends one RESP reply to `out`. The reply may be an error. The host checks the command's
    /// name and arity, and whether this script may use the command.
    ///
    /// # Errors
    /// An error aborts the script, and `pcall` cannot catch it.
    fn call(&mut self, args: &[&[u8]], proto: Proto, out: &mut Vec<u8>) -> std::result::Result<(), Refused>;

    /// Answers `redis.acl_check_cmd`.
    ///
    /// # Errors
    /// Returns the text of a Lua error.
    fn may_call(&self, args: &[&[u8]]) -> std::result::Result<bool, String>;
}

/// The host's decision to abort a script. The host keeps the reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Refused;

/// The buffers for one command and its reply, which all calls reuse.
#[derive(Default)]
pub(crate) struct Calls {
    arguments: Vec<u8>,
    ends: Vec<usize>,
    reply: Vec<u8>,
}

impl Calls {
    /// Runs a command, or only checks the permission for it. Returns the result, and whether the result is an error.
    pub fn call(
        &mut self,
        sandbox: &Sandbox,
        host: &mut dyn Host,
        only_checks: bool,
        values: &MultiValue,
    ) -> Result<(Value, bool)> {
        let Sandbox { lua, watchdog, .. } = sandbox;
        let failure = |text: &str| Ok((tagged(sandbox, "err", text)?, true));
        if let Err(text) = self.collect_arguments(values) {
            return failure(text);
        }
        let mut start = 0;
        let args: SmallVec<[&[u8]; 16]> =
            self.ends.iter().map(|&end| &self.arguments[std::mem::replace(&mut start, end)..end]).collect();
        if only_checks {
            return match host.may_call(&args) {
                Ok(is_allowed) => Ok((Value::Boolean(is_allowed), false)),
                Err(text) => failure(&format!("ERR {}", text.strip_prefix("ERR ").unwrap_or(&text))),
            };
        }
        self.reply.clear();
        host.call(&args, sandbox.run_state.proto(), &mut self.reply)
            .map_err(|Refused| watchdog.abort(Cause::Refused))?;
        let value =
            with_deferred_memory_check(lua, || Decoder { sandbox, rest: &self.reply, values: 0 }.value(0))?;
        watchdog.check(lua)?;
        Ok((value, self.reply.starts_with(b"-")))
    }

    fn collect_arguments(&mut self, values: &MultiValue) -> std::result::Result<(), &'static str> {
        self.arguments.clear();
        self.ends.clear();
        for value in values {
            match value {
                Value::String(text) => {
                    let text = text.as_bytes();
                    if self.arguments.len() + text.len() > OPERATION_BYTES_MAX {
                        return Err("ERR The arguments of this redis lib call are too long");
                    }
                    self.arguments.extend_from_slice(&text);
                }
                Value::Integer(integer) => number::write_shortest(&mut self.arguments, *integer as f64),
                // The addition turns a negative zero into zero.
                Value::Number(number) => number::write_shortest(&mut self.arguments, number + 0.0),
                _ => return Err("ERR Lua redis lib command arguments must be strings or integers"),
            }
            self.ends.push(self.arguments.len());
        }
        if values.is_empty() {
            Err("ERR Please specify at least one argument for this redis lib call")
        } else {
            Ok(())
        }
    }

    pub fn free_large_buffers(&mut self) {
        if self.arguments.capacity() + self.ends.capacity() + self.reply.capacity() > KEPT_BYTES_MAX {
            *self = Calls::default();
        }
    }
}

/// Creates a table with one field, which is how Lua represents the RESP types that it lacks.
fn tagged(sandbox: &Sandbox, tag: &str, value: impl IntoLua) -> Result<Value> {
    sandbox.lua.create_table_from([(tag, value)]).map(Value::Table)
}

fn malformed() -> Error {
    Error::runtime("the command returned a malformed reply")
}

struct Decoder<'a> {
    sandbox: &'a Sandbox,
    rest: &'a [u8],
    values: usize,
}

impl<'a> Decoder<'a> {
    fn value(&mut self, depth: usize) -> Result<Value> {
        let sandbox @ Sandbox { lua, .. } = self.sandbox;
        self.values += 1;
        if self.values.is_multiple_of(VALUES_PER_CHECK) {
            sandbox.watchdog.check(lua)?;
        }
        let end = self.rest.iter().position(|&byte| byte == b'\r').ok_or_else(malformed)?;
        let (&kind, line) = self.take(end)?.split_first().ok_or_else(malformed)?;
        match kind {
            b'$' | b'*' if line == b"-1" => Ok(Value::Boolean(false)),
            b'$' => lua.create_string(self.take(self.length(line)?)?).map(Value::String),
            b':' => Ok(Value::Number(parse_integer(line).ok_or_else(malformed)? as f64)),
            b'+' => tagged(sandbox, "ok", lua.create_string(line)?),
            b'-' => tagged(sandbox, "err", lua.create_string(line)?),
            b'(' => tagged(sandbox, "big_number", lua.create_string(line)?),
            b'_' => Ok(Value::Nil),
            b'#' => Ok(Value::Boolean(line == b"t")),
            b',' => tagged(
                sandbox,
                "double",
                String::from_utf8_lossy(line).parse::<f64>().map_err(|_| malformed())?,
            ),
            b'=' => {
                let (format, text) =
                    self.take(self.length(line)?)?.split_at_checked(4).ok_or_else(malformed)?;
                let fields =
                    [("format", lua.create_string(&format[..3])?), ("string", lua.create_string(text)?)];
                tagged(sandbox, "verbatim_string", lua.create_table_from(fields)?)
            }
            b'*' if depth < DEPTH_MAX => self.array(self.length(line)?, depth + 1),
            b'%' | b'~' if depth < DEPTH_MAX => self.map(kind == b'~', self.length(line)?, depth + 1),
            _ => Err(malformed()),
        }
    }

    fn array(&mut self, length: usize, depth: usize) -> Result<Value> {
        let table = self.sandbox.lua.create_table_with_capacity(length, 0)?;
        for index in 1..=length {
            table.raw_seti(index, self.value(depth)?)?;
        }
        Ok(Value::Table(table))
    }

    fn map(&mut self, is_set: bool, length: usize, depth: usize) -> Result<Value> {
        let table = self.sandbox.lua.create_table()?;
        for _ in 0..length {
            let key = Some(self.value(depth)?).filter(|key| !key.is_nil()).ok_or_else(malformed)?;
            table.raw_set(key, if is_set { Value::Boolean(true) } else { self.value(depth)? })?;
        }
        tagged(self.sandbox, if is_set { "set" } else { "map" }, table)
    }

    fn length(&self, line: &[u8]) -> Result<usize> {
        let length = parse_integer(line).and_then(|length| usize::try_from(length).ok());
        length.filter(|&length| length <= self.rest.len()).ok_or_else(malformed)
    }

    /// Takes `length` bytes, and skips the line break after them.
    fn take(&mut self, length: usize) -> Result<&'a [u8]> {
        Ok(&self.rest.split_off(..length + 2).ok_or_else(malformed)?[..length])
    }
}
