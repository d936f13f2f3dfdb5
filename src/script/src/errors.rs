//! Words Luau's errors as Redis and Lua 5.1 do.

use crate::watchdog::{Cause, Watchdog};
use mlua::{Error, Lua, Result, Value};

/// The chunk name of the Lua code in `prelude`. To scripts, that code must look like functions written in C.
pub(crate) const PRELUDE: &str = "=[prelude]";
const OUT_OF_MEMORY: &str = "not enough memory";
/// Longer messages come from scripts and not from Luau, and are left alone.
const REWORDED_BYTES_MAX: usize = 4096;

/// Shortens a client's text for an error reply, and removes line breaks.
pub(crate) fn excerpt(text: &[u8]) -> String {
    String::from_utf8_lossy(&text[..text.len().min(200)]).replace(['\r', '\n'], " ")
}

/// The text of an error, without a traceback.
pub(crate) fn text_of(error: &Error) -> String {
    match error {
        Error::CallbackError { cause, .. } => text_of(cause),
        Error::MemoryError(_) => OUT_OF_MEMORY.to_owned(),
        Error::RuntimeError(text) => text.split("\nstack traceback:").next().unwrap_or_default().to_owned(),
        other => other.to_string(),
    }
}

/// Returns why the script must be aborted after `error`, or `None` for an ordinary error.
pub(crate) fn cause_of(watchdog: &Watchdog, error: &Error) -> Option<Cause> {
    watchdog.cause().or_else(|| (text_of(error) == OUT_OF_MEMORY).then_some(Cause::Memory))
}

/// Converts a raised value to the value that a script catches in Redis. Aborts the script if memory ran out.
pub(crate) fn translate(lua: &Lua, watchdog: &Watchdog, raised: Value) -> Result<Value> {
    let text = match &raised {
        Value::Error(error) => text_of(error),
        Value::String(text) if text.as_bytes().len() <= REWORDED_BYTES_MAX => match text.to_str() {
            Ok(text) => text.to_owned(),
            Err(_) => return Ok(raised),
        },
        _ => return Ok(raised),
    };
    if text == OUT_OF_MEMORY {
        return Err(watchdog.abort(Cause::Memory));
    }
    let caller =
        || script_frame(lua).map(|frame| format!("{}:{}: ", frame.name, frame.line)).unwrap_or_default();
    let (position, message) = split_position(&text);
    let translated = if raised.is_error() {
        caller() + &text
    } else {
        let position = if position.starts_with(&PRELUDE[1..]) { caller() } else { position.to_owned() };
        position + reword(message).as_deref().unwrap_or(message)
    };
    lua.create_string(translated).map(Value::String)
}

/// Splits a message after its `NAME:LINE: `, if there is one.
fn split_position(text: &str) -> (&str, &str) {
    let ends_with_line =
        |head: &str| head.rsplit_once(':').is_some_and(|(_, line)| line.parse::<u32>().is_ok());
    text.split_at(text.find(": ").filter(|&end| ends_with_line(&text[..end])).map_or(0, |end| end + 2))
}

/// Lua 5.1's wording of one of Luau's messages. Lua 5.1 also names the variable, which `name_variable` adds later.
fn reword(message: &str) -> Option<String> {
    let culprit = |types: &str, separator: &str| {
        types
            .split(separator)
            .find(|name| !matches!(*name, "string" | "number"))
            .unwrap_or("string")
            .to_owned()
    };
    Some(if message == "attempt to modify a readonly table" {
        "Attempt to modify a readonly table".to_owned()
    } else if let Some(rest) =
        message.strip_prefix("invalid argument #").filter(|rest| rest.contains(" to '"))
    {
        format!("bad argument #{rest}")
    } else if let Some(rest) = message.strip_prefix("missing argument #") {
        format!("bad argument #{}, got no value)", rest.strip_suffix(')')?)
    } else if let Some(rest) = message.strip_prefix("attempt to index ") {
        format!("attempt to index a {} value", rest.split_once(" with ")?.0)
    } else if let Some(rest) = message.strip_prefix("attempt to call missing method ") {
        format!("attempt to call method {} (a nil value)", rest.rsplit_once(" of ")?.0)
    } else if let Some(rest) =
        message.strip_prefix("attempt to concatenate ").filter(|rest| rest.contains(" with "))
    {
        format!("attempt to concatenate a {} value", culprit(rest, " with "))
    } else if let Some(rest) = message.strip_prefix("attempt to perform arithmetic (") {
        format!("attempt to perform arithmetic on a {} value", culprit(rest.split_once(") on ")?.1, " and "))
    } else if let Some(rest) = message.strip_prefix("invalid 'for' ") {
        format!("'for' {} must be a number", rest.split_once(" (")?.0)
    } else {
        let rest = message.strip_prefix("attempt to compare ")?;
        match rest.split_once(" < ").or_else(|| rest.split_once(" <= "))? {
            (left, right) if left == right => format!("attempt to compare two {left} values"),
            (left, right) => format!("attempt to compare {left} with {right}"),
        }
    })
}

/// A position in a script's own code.
pub(crate) struct Frame {
    /// The chunk name, such as `@user_script`.
    pub source: String,
    /// The chunk name as messages show it, such as `user_script`.
    name: String,
    pub line: usize,
}

/// The innermost position in the script's own code, within the current protected call.
pub(crate) fn script_frame(lua: &Lua) -> Option<Frame> {
    for level in 0.. {
        let (frame, is_protected_call) = lua.inspect_stack(level, |debug| {
            let chunk = debug.source();
            let is_native = chunk.what == "C";
            let frame = chunk.source.filter(|source| !is_native && source != PRELUDE).map(|source| Frame {
                source: source.into_owned(),
                name: chunk.short_src.unwrap_or_default().into_owned(),
                line: debug.current_line().unwrap_or(0),
            });
            (frame, is_native && debug.names().name.as_deref() == Some("xpcall"))
        })?;
        if frame.is_some() || is_protected_call {
            return frame;
        }
    }
    None
}
