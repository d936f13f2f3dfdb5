//! Passes a script's commands to the host.

use crate::sandbox::Sandbox;
use crate::watchdog::Cause;
use crate::{number, values};
use mlua::{BString, LuaString, MultiValue, Result, Value};
use ringdove_core::limits::OPERATION_BYTES_MAX;
use ringdove_core::resp::Proto;
use smallvec::SmallVec;

/// Larger buffers are freed after each slice.
const KEPT_BYTES_MAX: usize = 64 << 10;

/// Executes the commands of a script.
pub trait Host {
    /// Runs a command, and appends one RESP reply to `out`. The reply may be an error. The host checks the command's
    /// name and arity, and whether this script may use the command.
    ///
    /// # Errors
    /// An error aborts the script, and `pcall` cannot catch it.
    fn call(&mut self, args: &[&[u8]], proto: Proto, out: &mut Vec<u8>) -> std::result::Result<(), Refused>;

    /// Whether the last command is one whose time does not depend on the stored data.
    fn was_quick(&self) -> bool {
        false
    }

    /// Answers `redis.acl_check_cmd`.
    ///
    /// # Errors
    /// Returns the text of a Lua error.
    fn may_call(&self, args: &[&[u8]]) -> std::result::Result<bool, String>;
}

/// The host's decision to abort a script. The host keeps the reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Refused;

/// What `prelude/redis.lua` passes to `host`: the table `host` itself, which is cheapest to skip as a boolean, whether
/// only the permission is checked, and the command, either as up to six short strings or as any values.
pub(crate) type Request = (bool, bool, Plain, Plain, Plain, Plain, Plain, Plain, MultiValue);
type Plain = Option<BString>;

/// The result, whether the result is an error, and the elements that [`values::fill_array`] must still convert.
type Response = (Value, bool, Option<LuaString>);

/// The buffers for one command and its reply, which all calls reuse.
#[derive(Default)]
pub(crate) struct Calls {
    arguments: Vec<u8>,
    ends: Vec<usize>,
    reply: Vec<u8>,
}

impl Calls {
    /// Runs a command, or only checks the permission for it.
    pub fn call(&mut self, sandbox: &Sandbox, host: &mut dyn Host, request: &Request) -> Result<Response> {
        let Sandbox { lua, watchdog, .. } = sandbox;
        let (_, only_checks, a, b, c, d, e, f, command) = request;
        let failure = |text: &str| Ok((values::tagged(lua, "err", text)?, true, None));
        if !self.collect_arguments(command).map_err(|cause| watchdog.abort(cause))? {
            return failure("ERR Lua redis lib command arguments must be strings or integers");
        }
        let mut args = SmallVec::<[&[u8]; 16]>::new();
        args.extend([a, b, c, d, e, f].into_iter().map_while(|plain| Some(plain.as_ref()?.as_slice())));
        let mut start = 0;
        for &end in &self.ends {
            args.push(&self.arguments[start..end]);
            start = end;
        }
        if args.is_empty() {
            return failure("ERR Please specify at least one argument for this redis lib call");
        }
        if *only_checks {
            return match host.may_call(&args) {
                Ok(is_allowed) => Ok((Value::Boolean(is_allowed), false, None)),
                Err(text) => failure(&format!("ERR {}", text.strip_prefix("ERR ").unwrap_or(&text))),
            };
        }
        watchdog.check_stack()?;
        self.reply.clear();
        host.call(&args, sandbox.run_state.proto(), &mut self.reply)
            .map_err(|Refused| watchdog.abort(Cause::Refused))?;
        if let Some(value) = values::from_scalar_reply(&self.reply).filter(|_| host.was_quick()) {
            // Neither the time nor the heap has grown much, so the watchdog's regular readings suffice.
            return Ok((value, false, None));
        }
        let (value, elements) = values::from_reply(lua, &self.reply)?;
        watchdog.check(lua)?;
        Ok((value, self.reply.starts_with(b"-"), elements))
    }

    /// Returns false if a value cannot be an argument.
    fn collect_arguments(&mut self, values: &MultiValue) -> std::result::Result<bool, Cause> {
        self.arguments.clear();
        self.ends.clear();
        for value in values {
            match value {
                Value::String(text) => {
                    let text = text.as_bytes();
                    if self.arguments.len() + text.len() > OPERATION_BYTES_MAX {
                        return Err(Cause::ArgumentsSize);
                    }
                    self.arguments.extend_from_slice(&text);
                }
                Value::Integer(integer) => number::write_shortest(&mut self.arguments, *integer as f64),
                // The addition turns a negative zero into zero.
                Value::Number(number) => number::write_shortest(&mut self.arguments, number + 0.0),
                _ => return Ok(false),
            }
            self.ends.push(self.arguments.len());
        }
        Ok(true)
    }

    pub fn free_large_buffers(&mut self) {
        if self.arguments.capacity() + self.ends.capacity() + self.reply.capacity() > KEPT_BYTES_MAX {
            *self = Calls::default();
        }
    }
}
