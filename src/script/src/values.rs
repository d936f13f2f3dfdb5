//! Converts the replies of commands, and the arguments of scripts, to Lua values.

use crate::watchdog::{self, with_deferred_memory_check};
use mlua::{BorrowedBytes, Either, Error, IntoLua, Lua, LuaString, Result, Table, Value};
use ringdove_core::number::parse_integer;

/// No command nests its reply more deeply.
const DEPTH_MAX: usize = 32;
/// How many values are created between two checks of the limits.
const VALUES_PER_CHECK: usize = 4096;

/// Converts a reply. A long array is returned empty, together with its encoded elements. The script then calls
/// [`fill_array`] in a loop, which can pause.
pub(crate) fn from_reply(lua: &Lua, reply: &[u8]) -> Result<(Value, Option<LuaString>)> {
    with_deferred_memory_check(lua, || {
        let mut decoder = Decoder { lua, rest: reply, values: 0 };
        let [b'*', b'1'..=b'9', ..] = reply else { return Ok((decoder.value(0)?, None)) };
        let (_, line) = decoder.header()?;
        let length = decoder.length(line)?;
        if length <= VALUES_PER_CHECK {
            return Ok((decoder.array(length, 1)?, None));
        }
        Ok((Value::Table(lua.create_table_with_capacity(length, 0)?), Some(lua.create_string(decoder.rest)?)))
    })
}

/// Converts a reply that needs no memory of Lua: an integer, or the null of RESP2.
#[inline]
pub(crate) fn from_scalar_reply(reply: &[u8]) -> Option<Value> {
    match reply {
        [b':', digits @ .., b'\r', b'\n'] => Some(Value::Number(parse_integer(digits)? as f64)),
        b"$-1\r\n" => Some(Value::Boolean(false)),
        _ => None,
    }
}

/// Converts some `elements` from `offset` on, and stores them after `index`. Returns the next offset and index.
pub(crate) fn fill_array(
    lua: &Lua,
    (array, elements, offset, mut index): (Table, BorrowedBytes, usize, usize),
) -> Result<(usize, usize)> {
    with_deferred_memory_check(lua, || {
        let mut decoder = Decoder { lua, rest: &elements[offset..], values: 0 };
        while !decoder.rest.is_empty() && decoder.values < VALUES_PER_CHECK {
            index += 1;
            decoder.element(&array, index, 1)?;
        }
        Ok((elements.len() - decoder.rest.len(), index))
    })
}

/// Creates KEYS or ARGV.
pub(crate) fn from_strings(lua: &Lua, strings: &[&[u8]]) -> Result<Table> {
    lua.create_sequence_from(strings.iter().map(|bytes| string(bytes)))
}

/// mlua pushes a `&str` straight onto Lua's stack, but creates a handle for any other string.
pub(crate) fn string(bytes: &[u8]) -> impl IntoLua {
    str::from_utf8(bytes).map_or_else(|_| Either::Right(LuaString::wrap(bytes)), Either::Left)
}

/// Creates a table with one field, which is how Lua represents the RESP types that it lacks.
pub(crate) fn tagged(lua: &Lua, tag: &str, value: impl IntoLua) -> Result<Value> {
    lua.create_table_from([(tag, value)]).map(Value::Table)
}

fn malformed() -> Error {
    Error::runtime("the command returned a malformed reply")
}

struct Decoder<'a> {
    lua: &'a Lua,
    rest: &'a [u8],
    values: usize,
}

impl<'a> Decoder<'a> {
    fn header(&mut self) -> Result<(u8, &'a [u8])> {
        self.values += 1;
        if self.values.is_multiple_of(VALUES_PER_CHECK) {
            watchdog::check(self.lua)?;
        }
        let end = self.rest.iter().position(|&byte| byte == b'\r').ok_or_else(malformed)?;
        let (&kind, line) = self.take(end)?.split_first().ok_or_else(malformed)?;
        Ok((kind, line))
    }

    fn value(&mut self, depth: usize) -> Result<Value> {
        let (lua, (kind, line)) = (self.lua, self.header()?);
        match kind {
            b'$' | b'*' if line == b"-1" => Ok(Value::Boolean(false)),
            b'$' => lua.create_string(self.take(self.length(line)?)?).map(Value::String),
            b':' => Ok(Value::Number(parse_integer(line).ok_or_else(malformed)? as f64)),
            b'+' => tagged(lua, "ok", string(line)),
            b'-' => tagged(lua, "err", string(line)),
            b'(' => tagged(lua, "big_number", string(line)),
            b'_' => Ok(Value::Nil),
            b'#' => Ok(Value::Boolean(line == b"t")),
            b',' => {
                tagged(lua, "double", String::from_utf8_lossy(line).parse::<f64>().map_err(|_| malformed())?)
            }
            b'=' => {
                let (format, text) =
                    self.take(self.length(line)?)?.split_at_checked(4).ok_or_else(malformed)?;
                let fields =
                    [("format", lua.create_string(&format[..3])?), ("string", lua.create_string(text)?)];
                tagged(lua, "verbatim_string", lua.create_table_from(fields)?)
            }
            b'*' if depth < DEPTH_MAX => self.array(self.length(line)?, depth + 1),
            b'%' | b'~' if depth < DEPTH_MAX => self.map(kind == b'~', self.length(line)?, depth + 1),
            _ => Err(malformed()),
        }
    }

    fn array(&mut self, length: usize, depth: usize) -> Result<Value> {
        let table = self.lua.create_table_with_capacity(length, 0)?;
        for index in 1..=length {
            self.element(&table, index, depth)?;
        }
        Ok(Value::Table(table))
    }

    fn element(&mut self, table: &Table, index: usize, depth: usize) -> Result<()> {
        if let [b'$', b'0'..=b'9', ..] = self.rest {
            let (_, line) = self.header()?;
            return table.raw_seti(index, string(self.take(self.length(line)?)?));
        }
        table.raw_seti(index, self.value(depth)?)
    }

    fn map(&mut self, is_set: bool, length: usize, depth: usize) -> Result<Value> {
        let table = self.lua.create_table()?;
        for _ in 0..length {
            let key = Some(self.value(depth)?).filter(|key| !key.is_nil()).ok_or_else(malformed)?;
            table.raw_set(key, if is_set { Value::Boolean(true) } else { self.value(depth)? })?;
        }
        tagged(self.lua, if is_set { "set" } else { "map" }, table)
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
