//! Encodes a Lua value as JSON.

use std::ops::RangeInclusive;

use mlua::table::TablePairs;
use mlua::{Error, Lua, Result, Table, Value};

use super::ARRAY_MARKER;
use super::settings::{OFF, ON, Setting, Settings};
use crate::libraries::arguments::{as_number, type_name};
use crate::libraries::limits::{CHECK_INTERVAL_BYTES, Meter, check_output};
use crate::libraries::shape::ArrayShape;
use crate::number;
use crate::watchdog::{Cause, abort};

/// The encoder is recursive, so `encode_max_depth` cannot raise the depth above this limit.
const DEPTH_MAX: u32 = 1000;

pub(super) fn encode(lua: &Lua, value: &Value, settings: Settings) -> Result<Vec<u8>> {
    let mut encoder = Encoder { out: Vec::with_capacity(128), settings, meter: Meter::new(lua) };
    match value {
        Value::Table(table) => encoder.table(table, 1).map_err(|error| *error)?,
        scalar => encoder.scalar(scalar)?,
    }
    check_output(lua, &encoder.out, 0)?;
    Ok(encoder.out)
}

/// A result with a boxed error, which keeps the stack frames of the recursion small.
type SmallResult<T> = std::result::Result<T, Box<Error>>;

/// The entries of a table that have not been written yet.
enum Entries<'a> {
    Array(&'a Table, RangeInclusive<usize>),
    Object(TablePairs<'a, Value, Value>),
}

struct Encoder<'a> {
    out: Vec<u8>,
    settings: Settings,
    meter: Meter<'a>,
}

impl Encoder<'_> {
    /// This is the only recursive function. It leaves all work to other functions, to keep its stack frame small.
    fn table(&mut self, table: &Table, depth: u32) -> SmallResult<()> {
        let mut entries = self.open(table, depth)?;
        while let Some(subtable) = self.write_until_subtable(&mut entries)? {
            self.table(&subtable, depth + 1)?;
        }
        Ok(())
    }

    #[inline(never)]
    fn open<'t>(&mut self, table: &'t Table, depth: u32) -> SmallResult<Entries<'t>> {
        if depth > self.settings.get(Setting::EncodeDepth) {
            return Err(Error::runtime(format_args!("Cannot serialise, excessive nesting ({depth})")).into());
        } else if depth > DEPTH_MAX {
            return Err(abort(self.meter.lua, Cause::EncodedDepth).into());
        }
        let (bracket, entries) = match self.array_length(table)? {
            Some(length) => (b'[', Entries::Array(table, 1..=length)),
            None => (b'{', Entries::Object(table.pairs())),
        };
        self.out.push(bracket);
        Ok(entries)
    }

    /// Returns `None` if the table must be encoded as an object.
    fn array_length(&mut self, table: &Table) -> Result<Option<usize>> {
        if let Some(metatable) = table.metatable()
            && metatable.raw_get::<bool>(ARRAY_MARKER)?
        {
            return Ok(Some(table.raw_len()));
        }
        let Some(ArrayShape { entries: entries @ 1.., highest_index }) =
            ArrayShape::of(table, &mut self.meter)?
        else {
            return Ok(None);
        };
        let ratio = self.settings.get(Setting::SparseRatio) as usize;
        let safe = self.settings.get(Setting::SparseSafe) as usize;
        if ratio == 0 || highest_index <= entries.saturating_mul(ratio).max(safe) {
            Ok(Some(highest_index))
        } else if self.settings.get(Setting::SparseConvert) == ON {
            Ok(None)
        } else {
            Err(unencodable("table", "excessively sparse array"))
        }
    }

    /// Writes entries until a value is a table, and returns that table. Writes the closing bracket after the last entry.
    #[inline(never)]
    fn write_until_subtable(&mut self, entries: &mut Entries<'_>) -> SmallResult<Option<Table>> {
        loop {
            let value = match entries {
                Entries::Array(table, indexes) => {
                    let Some(index) = indexes.next() else { break };
                    self.begin_entry()?;
                    table.raw_get(index)?
                }
                Entries::Object(pairs) => {
                    let Some((key, value)) = pairs.next().transpose()? else { break };
                    self.begin_entry()?;
                    self.key(&key)?;
                    value
                }
            };
            match value {
                Value::Table(subtable) => return Ok(Some(subtable)),
                scalar => self.scalar(&scalar)?,
            }
        }
        self.out.push(if matches!(entries, Entries::Array(..)) { b']' } else { b'}' });
        Ok(None)
    }

    fn begin_entry(&mut self) -> Result<()> {
        if !matches!(self.out.last(), Some(b'[' | b'{')) {
            self.out.push(b',');
        }
        check_output(self.meter.lua, &self.out, 0)?;
        self.meter.charge(0)
    }

    fn key(&mut self, key: &Value) -> Result<()> {
        if let Value::String(string) = key {
            self.string(&string.as_bytes())?;
        } else if let Some(number) = as_number(key) {
            self.out.push(b'"');
            self.number(number)?;
            self.out.push(b'"');
        } else {
            return Err(unencodable(type_name(key), "table key must be a number or string"));
        }
        self.out.push(b':');
        Ok(())
    }

    fn scalar(&mut self, value: &Value) -> Result<()> {
        match value {
            Value::String(string) => self.string(&string.as_bytes())?,
            Value::Integer(integer) => self.number(*integer as f64)?,
            Value::Number(number) => self.number(*number)?,
            Value::Boolean(true) => self.out.extend_from_slice(b"true"),
            Value::Boolean(false) => self.out.extend_from_slice(b"false"),
            _ if value.is_nil() || value.is_null() => self.out.extend_from_slice(b"null"),
            _ => return Err(unencodable(type_name(value), "type not supported")),
        }
        Ok(())
    }

    fn number(&mut self, value: f64) -> Result<()> {
        let precision = self.settings.get(Setting::Precision) as usize;
        match (value.is_finite(), self.settings.get(Setting::EncodeInvalidNumbers)) {
            (false, OFF) => return Err(unencodable("number", "must not be NaN or Inf")),
            // NaN is written without its sign.
            (false, ON) if value.is_nan() => self.out.extend_from_slice(b"nan"),
            (true, _) | (false, ON) => number::write(&mut self.out, value, precision),
            (false, _) => self.out.extend_from_slice(b"null"),
        }
        Ok(())
    }

    fn string(&mut self, bytes: &[u8]) -> Result<()> {
        check_output(self.meter.lua, &self.out, bytes.len())?;
        self.out.push(b'"');
        for mut chunk in bytes.chunks(CHECK_INTERVAL_BYTES) {
            check_output(self.meter.lua, &self.out, chunk.len())?;
            self.meter.charge(chunk.len())?;
            while let Some(at) =
                chunk.iter().position(|byte| matches!(byte, ..0x20 | b'"' | b'\\' | b'/' | 0x7f))
            {
                self.out.extend_from_slice(&chunk[..at]);
                self.escape(chunk[at]);
                chunk = &chunk[at + 1..];
            }
            self.out.extend_from_slice(chunk);
        }
        self.out.push(b'"');
        Ok(())
    }

    fn escape(&mut self, byte: u8) {
        let hex = |digit: u8| b"0123456789abcdef"[usize::from(digit)];
        self.out.push(b'\\');
        match byte {
            b'"' | b'\\' | b'/' => self.out.push(byte),
            0x08 => self.out.push(b'b'),
            b'\t' => self.out.push(b't'),
            b'\n' => self.out.push(b'n'),
            0x0c => self.out.push(b'f'),
            b'\r' => self.out.push(b'r'),
            _ => self.out.extend_from_slice(&[b'u', b'0', b'0', hex(byte >> 4), hex(byte & 0xf)]),
        }
    }
}

fn unencodable(type_name: &str, reason: &str) -> Error {
    Error::runtime(format_args!("Cannot serialise {type_name}: {reason}"))
}
