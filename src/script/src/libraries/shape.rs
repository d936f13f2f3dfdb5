//! Decides whether a Lua table can be encoded as an array.

use mlua::{Result, Table, Value};

use super::limits::Meter;

/// Describes a table whose keys are all positive 32-bit integers.
#[derive(Default)]
pub(super) struct ArrayShape {
    pub entries: usize,
    pub highest_index: usize,
}

impl ArrayShape {
    /// Returns `None` if the table has any other key.
    pub fn of(table: &Table, meter: &mut Meter<'_>) -> Result<Option<ArrayShape>> {
        // A table that was once large takes long to traverse even if it is empty now.
        meter.check()?;
        let mut shape = ArrayShape::default();
        // Reading the values as booleans avoids creating a reference to each.
        for entry in table.pairs::<Value, bool>() {
            meter.charge(0)?;
            let (Value::Integer(index @ 1..=0x7fff_ffff), _) = entry? else { return Ok(None) };
            shape.entries += 1;
            shape.highest_index = shape.highest_index.max(index as usize);
        }
        Ok(Some(shape))
    }
}
