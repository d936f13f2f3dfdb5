//! The arguments of a library function, with the conversions and error messages of Lua 5.1.

use std::fmt::Display;

use mlua::{Error, IntoLuaMulti, Lua, LuaString, MultiValue, Result, Table, Value};

use crate::number;

/// Adds a function to a library.
pub(super) fn register<R: IntoLuaMulti>(
    lua: &Lua,
    library: &Table,
    name: &'static str,
    function: impl Fn(&Lua, Arguments<'_>) -> Result<R> + Send + 'static,
) -> Result<()> {
    let callback = move |lua: &Lua, values| function(lua, Arguments { lua, function: name, values });
    library.raw_set(name, lua.create_function(callback)?)
}

/// The arguments of one call. Positions start at 1, as in Lua.
pub(super) struct Arguments<'a> {
    lua: &'a Lua,
    function: &'static str,
    pub values: MultiValue,
}

impl Arguments<'_> {
    /// Returns whether the argument is present and not nil.
    pub fn has(&self, position: usize) -> bool {
        self.values.get(position - 1).is_some_and(|value| !value.is_nil())
    }

    /// Returns a number, or the value of a numeric string.
    pub fn number(&self, position: usize) -> Result<f64> {
        let number = match self.values.get(position - 1) {
            Some(text @ Value::String(_)) => {
                // A call may have thousands of arguments, and each may be a very long numeral.
                crate::watchdog::check(self.lua)?;
                self.lua.coerce_number(text.clone())?
            }
            value => value.and_then(as_number),
        };
        number.ok_or_else(|| self.wrong_type(position, "number"))
    }

    /// Returns a number without its fraction.
    pub fn integer(&self, position: usize) -> Result<i64> {
        Ok(self.number(position)? as i64)
    }

    /// Returns a number without its fraction, or `default` if the argument is absent or nil.
    pub fn integer_or(&self, position: usize, default: i64) -> Result<i64> {
        if self.has(position) { self.integer(position) } else { Ok(default) }
    }

    /// Returns a string, or the text of a number.
    pub fn string(&self, position: usize) -> Result<LuaString> {
        match self.values.get(position - 1) {
            Some(Value::String(text)) => Ok(text.clone()),
            value => {
                let value = value.and_then(as_number).ok_or_else(|| self.wrong_type(position, "string"))?;
                let mut text = Vec::new();
                number::write(&mut text, value, 14);
                self.lua.create_string(text)
            }
        }
    }

    pub fn error(&self, position: usize, reason: impl Display) -> Error {
        Error::runtime(format_args!("bad argument #{position} to '{}' ({reason})", self.function))
    }

    fn wrong_type(&self, position: usize, expected: &str) -> Error {
        let found = self.values.get(position - 1).map_or("no value", type_name);
        self.error(position, format_args!("{expected} expected, got {found}"))
    }
}

/// Returns the value of a Lua number. Lua has one type of number, which mlua presents as two.
pub(super) fn as_number(value: &Value) -> Option<f64> {
    match *value {
        Value::Integer(integer) => Some(integer as f64),
        Value::Number(number) => Some(number),
        _ => None,
    }
}

/// Returns what Lua's `type` returns for the value.
pub(super) fn type_name(value: &Value) -> &'static str {
    match value {
        Value::Integer(_) => "number",
        Value::LightUserData(_) | Value::Error(_) => "userdata",
        other => other.type_name(),
    }
}
