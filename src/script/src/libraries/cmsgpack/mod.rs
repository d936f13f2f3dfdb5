//! `cmsgpack`: converts between Lua values and MessagePack.
//!
//! As in Redis, the library knows neither the binary types nor the extension types of MessagePack.

mod decode;
mod encode;

use mlua::{Error, Lua, MultiValue, Result, Table, Value};

use super::arguments::register;

pub(super) fn create(lua: &Lua) -> Result<Table> {
    let library = lua.create_table_from([("_NAME", "cmsgpack"), ("_VERSION", "lua-cmsgpack 0.4.0")])?;
    register(lua, &library, "pack", |lua, args| {
        if args.values.is_empty() {
            return Err(args.error(0, "MessagePack pack needs input."));
        }
        lua.create_string(encode::encode(lua, &args.values)?)
    })?;
    register(lua, &library, "unpack", |lua, args| unpack(lua, &args.string(1)?.as_bytes(), 0, 0))?;
    register(lua, &library, "unpack_one", |lua, args| {
        let offset = args.integer_or(2, 0)?;
        unpack(lua, &args.string(1)?.as_bytes(), 1, offset)
    })?;
    register(lua, &library, "unpack_limit", |lua, args| {
        let (limit, offset) = (args.integer(2)?, args.integer_or(3, 0)?);
        unpack(lua, &args.string(1)?.as_bytes(), limit, offset)
    })?;
    Ok(library)
}

/// Decodes up to `limit` values from `offset`. The first result is the next offset, or -1 at the end of the input.
///
/// If `limit` and `offset` are both 0, the function returns all values and no offset.
fn unpack(lua: &Lua, mut input: &[u8], limit: i64, offset: i64) -> Result<MultiValue> {
    if limit == 0 && offset == 0 {
        return decode::decode(lua, &mut input, usize::MAX);
    }
    let length = input.len();
    let (Ok(limit), Ok(start)) = (usize::try_from(limit), usize::try_from(offset)) else {
        // Redis shows the length of the input in place of the limit.
        let text = format!("Invalid request to unpack with offset of {offset} and limit of {length}.");
        return Err(Error::runtime(text));
    };
    let Some(mut rest) = input.get(start..) else {
        return Err(Error::runtime(format_args!(
            "Start offset {offset} greater than input length {length}."
        )));
    };
    let mut values = decode::decode(lua, &mut rest, limit)?;
    values.push_front(Value::Number(if rest.is_empty() { -1.0 } else { (length - rest.len()) as f64 }));
    Ok(values)
}
