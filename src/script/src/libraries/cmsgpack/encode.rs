//! Encodes Lua values as MessagePack.

use mlua::{Lua, MultiValue, Result, Table, Value};
use rmp::encode::{self, ByteBuf};

use crate::libraries::limits::{Meter, check_output};
use crate::libraries::shape::ArrayShape;

/// As in Redis, a table that is nested more deeply becomes nil. This limit also ends cycles.
const DEPTH_MAX: usize = 16;

/// Returns the concatenated encodings of the values.
pub(super) fn encode(lua: &Lua, values: &MultiValue) -> Result<Vec<u8>> {
    let mut encoder = Encoder { out: ByteBuf::with_capacity(128), meter: Meter::new(lua) };
    values.iter().try_for_each(|value| encoder.value(value, 0))?;
    Ok(encoder.out.into_vec())
}

struct Encoder<'a> {
    /// Writes to this buffer cannot fail.
    out: ByteBuf,
    meter: Meter<'a>,
}

impl Encoder<'_> {
    fn value(&mut self, value: &Value, depth: usize) -> Result<()> {
        self.meter.charge(0)?;
        match value {
            Value::Boolean(boolean) => _ = encode::write_bool(&mut self.out, *boolean),
            Value::Integer(integer) => self.number(*integer as f64),
            Value::Number(number) => self.number(*number),
            Value::String(string) => {
                let bytes = string.as_bytes();
                check_output(self.meter.lua, self.out.as_slice(), bytes.len())?;
                _ = encode::write_str_len(&mut self.out, bytes.len() as u32);
                self.out.as_mut_vec().extend_from_slice(&bytes);
            }
            Value::Table(table) if depth < DEPTH_MAX => self.table(table, depth + 1)?,
            _ => _ = encode::write_nil(&mut self.out),
        }
        check_output(self.meter.lua, self.out.as_slice(), 0)
    }

    /// Uses the first of integer, float and double that represents the number exactly.
    fn number(&mut self, number: f64) {
        if number as i64 as f64 == number && number < i64::MAX as f64 {
            _ = encode::write_sint(&mut self.out, number as i64);
        } else if f64::from(number as f32) == number {
            _ = encode::write_f32(&mut self.out, number as f32);
        } else {
            _ = encode::write_f64(&mut self.out, number);
        }
    }

    fn table(&mut self, table: &Table, depth: usize) -> Result<()> {
        if let Some(shape) = ArrayShape::of(table, &mut self.meter)?
            && shape.entries == shape.highest_index
        {
            _ = encode::write_array_len(&mut self.out, shape.entries as u32);
            return (1..=shape.entries).try_for_each(|index| self.value(&table.raw_get(index)?, depth));
        }
        let mut entries = 0;
        table.for_each(|_: bool, _: bool| {
            entries += 1;
            self.meter.charge(0)
        })?;
        _ = encode::write_map_len(&mut self.out, entries);
        table.for_each(|key: Value, value: Value| {
            self.value(&key, depth)?;
            self.value(&value, depth)
        })
    }
}
