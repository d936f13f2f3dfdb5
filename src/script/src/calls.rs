//! Passes a script's commands to the host.

use crate::sandbox::Sandbox;
use crate::watchdog::Cause;
use crate::{number, values};
use mlua::{BString, LuaString, MultiValue, Result, Value};
use ringdove_core::limits::OPERATION_BYTES_MAX;
use ringdove_core::resp::Proto;
use smallvec::SmallVec;
use std::fmt::Display;

/// Larger buffers are freed after each slice.
const KEPT_BYTES_MAX: usize = 64 << 10;
/// The conversion of a longer reply may take noticeable time or memory.
const SHORT_REPLY_BYTES_MAX: usize = 1 << 10;
/// The mode of `redis.call`. That of `redis.pcall` is 0.
const RAISES_ERRORS: u8 = 1;
/// The mode of `redis.acl_check_cmd`.
const ONLY_CHECKS: u8 = 2;

/// Executes the commands of a script.
pub trait Host {
    /// Runs a command, and appends one RESP reply to `out`. The reply may be an error. The host checks the command's
    /// name and arity, and whether this script may use the command.
    ///
    /// # Errors
    /// An error aborts the script, unless the host [raises](Host::raise_refusal) it instead.
    fn call(&mut self, args: &[&[u8]], proto: Proto, out: &mut Vec<u8>) -> std::result::Result<(), Refused>;

    /// Follows the refusal of a command of `redis.call`. Returns the text of a Lua error that replaces the abort, if `script` may
    /// catch this refusal. The refusals of `redis.pcall` always abort, because scripts often ignore its result.
    fn raise_refusal(&mut self, _script: &dyn Display) -> Option<String> {
        None
    }

    /// Examines the message of the Lua error that has ended a script.
    ///
    /// # Errors
    /// An error aborts the script, so that a raised refusal which was not caught still undoes the script's writes.
    fn check_failure(&mut self, _message: &[u8]) -> std::result::Result<(), Refused> {
        Ok(())
    }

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

/// What `prelude/redis.lua` passes to `host`: the table `host` itself, which is cheapest to skip as a boolean, the
/// mode, and the command, either as up to six short strings or as any values.
pub(crate) type Request = (bool, u8, Plain, Plain, Plain, Plain, Plain, Plain, MultiValue);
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
    /// Runs a command of `script`, or only checks the permission for it.
    pub fn call(
        &mut self,
        sandbox: &Sandbox,
        script: &dyn Display,
        host: &mut dyn Host,
        request: &Request,
    ) -> Result<Response> {
        let Sandbox { lua, watchdog, .. } = sandbox;
        let (_, mode, a, b, c, d, e, f, command) = request;
        let failure = |text: &str| Ok((values::tagged(lua, "err", text)?, true, None));
        if !self.collect_arguments(command).map_err(|cause| watchdog.abort(cause))? {
            return failure("ERR Lua redis lib command arguments must be strings or integers");
        }
        let mut args = SmallVec::<&[u8], 16>::new();
        args.extend([a, b, c, d, e, f].into_iter().map_while(|plain| Some(plain.as_ref()?.as_slice())));
        let mut start = 0;
        for &end in &self.ends {
            args.push(&self.arguments[start..end]);
            start = end;
        }
        if args.is_empty() {
            return failure("ERR Please specify at least one argument for this redis lib call");
        }
        if *mode == ONLY_CHECKS {
            return match host.may_call(&args) {
                Ok(is_allowed) => Ok((Value::Boolean(is_allowed), false, None)),
                Err(text) => failure(&format!("ERR {}", text.strip_prefix("ERR ").unwrap_or(&text))),
            };
        }
        watchdog.check_stack()?;
        self.reply.clear();
        if host.call(&args, sandbox.run_state.proto(), &mut self.reply).is_err() {
            let raised: Option<String> =
                (*mode == RAISES_ERRORS).then(|| host.raise_refusal(script)).flatten();
            return raised.map_or_else(|| Err(watchdog.abort(Cause::Refused)), |text| failure(&text));
        }
        let (value, elements) = match values::from_scalar_reply(&self.reply) {
            Some(value) => (value, None),
            None => values::from_reply(lua, &self.reply)?,
        };
        // After a quick command with a short reply, the watchdog's regular readings suffice.
        if !host.was_quick() || self.reply.len() > SHORT_REPLY_BYTES_MAX {
            watchdog.check(lua)?;
        }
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
