//! The libraries that Redis adds to Lua: `cjson`, `cmsgpack`, `struct` and `bit`.
//!
//! Each library has a module. The libraries share `arguments`, which checks arguments as Lua 5.1 does, and `limits`,
//! which bounds the time and the output of one call. The interpreter's memory limit bounds the values that a call creates.

mod arguments;
mod bit;
mod cjson;
mod cmsgpack;
mod limits;
mod shape;
mod structs;
#[cfg(test)]
mod tests;

use mlua::{Lua, Result, Table};

pub(crate) use cjson::{Settings, SharedSettings};
pub(crate) use limits::OUTPUT_BYTES_MAX;

/// Creates the libraries, and returns each with the name of its global variable.
pub(crate) fn create(lua: &Lua, cjson: &SharedSettings) -> Result<Vec<(&'static str, Table)>> {
    Ok(vec![
        ("cjson", cjson::instance(lua, cjson)?),
        ("cmsgpack", cmsgpack::create(lua)?),
        ("struct", structs::create(lua)?),
        ("bit", bit::create(lua)?),
    ])
}
