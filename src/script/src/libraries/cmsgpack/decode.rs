//! Decodes MessagePack into Lua values, without recursion.

use mlua::{Error, Lua, MultiValue, Result, Table, Value};
use rmp::Marker;

use crate::libraries::limits::{Meter, STACK_SLOTS_MAX};
use crate::watchdog::with_deferred_memory_check;

/// Redis needs two stack slots for each level.
const DEPTH_MAX: usize = STACK_SLOTS_MAX / 2;

/// The most entries that are allocated before they have been read. The input can claim any length.
const PREALLOCATED_ENTRIES_MAX: usize = 16;

/// Decodes up to `limit` values, and removes their bytes from `input`.
pub(super) fn decode(lua: &Lua, input: &mut &[u8], limit: usize) -> Result<MultiValue> {
    let mut decoder = Decoder { lua, rest: input, open: Vec::new(), meter: Meter::new(lua) };
    let mut values = MultiValue::new();
    while !decoder.rest.is_empty() && values.len() < limit {
        if values.len() + 1 >= STACK_SLOTS_MAX {
            let text =
                "stack overflow (too many return values at once; use unpack_one or unpack_limit instead.)";
            return Err(Error::runtime(text));
        }
        values.push_back(with_deferred_memory_check(lua, || decoder.value())?);
    }
    *input = decoder.rest;
    Ok(values)
}

/// An array or a map whose entries are still being read.
struct OpenTable {
    table: Table,
    missing_entries: usize,
    next: Slot,
}

/// The role of the next value in its table.
enum Slot {
    Index(usize),
    Key,
    ValueOf(Value),
}

impl OpenTable {
    fn add(&mut self, value: Value) -> Result<()> {
        match std::mem::replace(&mut self.next, Slot::Key) {
            Slot::Key => {
                self.next = Slot::ValueOf(value);
                return Ok(());
            }
            Slot::Index(index) => {
                self.table.raw_seti(index, value)?;
                self.next = Slot::Index(index + 1);
            }
            Slot::ValueOf(Value::Nil) => return Err(Error::runtime("table index is nil")),
            Slot::ValueOf(Value::Number(key)) if key.is_nan() => {
                return Err(Error::runtime("table index is NaN"));
            }
            Slot::ValueOf(key) => self.table.raw_set(key, value)?,
        }
        self.missing_entries -= 1;
        Ok(())
    }
}

struct Decoder<'lua, 'input> {
    lua: &'lua Lua,
    rest: &'input [u8],
    /// The tables that enclose the next value, outermost first.
    open: Vec<OpenTable>,
    meter: Meter<'lua>,
}

impl<'input> Decoder<'_, 'input> {
    fn value(&mut self) -> Result<Value> {
        loop {
            let value = match self.open.pop_if(|open| open.missing_entries == 0) {
                Some(complete) => Some(Value::Table(complete.table)),
                None => self.item()?,
            };
            match (value, self.open.last_mut()) {
                (Some(value), Some(parent)) => parent.add(value)?,
                (Some(value), None) => return Ok(value),
                (None, _) => {}
            }
        }
    }

    /// Reads a scalar and returns it, or reads the header of a table and opens that table.
    fn item(&mut self) -> Result<Option<Value>> {
        let marker = Marker::from_u8(self.take(1)?[0]);
        let bits = self.payload(marker)?;
        let length = bits as usize;
        Ok(Some(match marker {
            Marker::Null => Value::Nil,
            Marker::True => Value::Boolean(true),
            Marker::False => Value::Boolean(false),
            Marker::FixPos(_) | Marker::U8 | Marker::U16 | Marker::U32 => Value::Number(bits as f64),
            Marker::FixNeg(number) => Value::Number(number.into()),
            Marker::I8 => Value::Number((bits as i8).into()),
            Marker::I16 => Value::Number((bits as i16).into()),
            Marker::I32 => Value::Number((bits as i32).into()),
            // Redis also reads an unsigned 64-bit integer as signed.
            Marker::I64 | Marker::U64 => Value::Number(bits as i64 as f64),
            Marker::F32 => Value::Number(f32::from_bits(bits as u32).into()),
            Marker::F64 => Value::Number(f64::from_bits(bits)),
            Marker::FixStr(_) | Marker::Str8 | Marker::Str16 | Marker::Str32 => {
                Value::String(self.lua.create_string(self.take(length)?)?)
            }
            Marker::FixArray(_) | Marker::Array16 | Marker::Array32 => {
                // Preallocation would change the result of `#` for an array that contains nil.
                self.open_table(self.lua.create_table()?, length, Slot::Index(1))?;
                return Ok(None);
            }
            Marker::FixMap(_) | Marker::Map16 | Marker::Map32 => {
                let table = self.lua.create_table_with_capacity(0, length.min(PREALLOCATED_ENTRIES_MAX))?;
                self.open_table(table, length, Slot::Key)?;
                return Ok(None);
            }
            _ => return Err(Error::runtime("Bad data format in input.")),
        }))
    }

    /// Reads the number or the length that belongs to a marker.
    fn payload(&mut self, marker: Marker) -> Result<u64> {
        let size = match marker {
            Marker::FixPos(n) | Marker::FixStr(n) | Marker::FixArray(n) | Marker::FixMap(n) => {
                return Ok(n.into());
            }
            Marker::U8 | Marker::I8 | Marker::Str8 => 1,
            Marker::U16 | Marker::I16 | Marker::Str16 | Marker::Array16 | Marker::Map16 => 2,
            Marker::U32 | Marker::I32 | Marker::F32 | Marker::Str32 | Marker::Array32 | Marker::Map32 => 4,
            Marker::U64 | Marker::I64 | Marker::F64 => 8,
            _ => return Ok(0),
        };
        Ok(self.take(size)?.iter().fold(0, |bits, byte| bits << 8 | u64::from(*byte)))
    }

    fn open_table(&mut self, table: Table, missing_entries: usize, next: Slot) -> Result<()> {
        if self.open.len() >= DEPTH_MAX {
            return Err(Error::runtime("stack overflow (too many nested tables)"));
        }
        self.open.push(OpenTable { table, missing_entries, next });
        Ok(())
    }

    fn take(&mut self, length: usize) -> Result<&'input [u8]> {
        let bytes = self.rest.split_off(..length).ok_or_else(|| Error::runtime("Missing bytes in input."))?;
        self.meter.charge(length)?;
        Ok(bytes)
    }
}
