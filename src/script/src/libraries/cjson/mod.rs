//! `cjson`: converts between Lua values and JSON.
//!
//! Lua strings need not be UTF-8, and Redis accepts numbers that JSON does not have, so the library has its own parser:
//! `lexer` splits the text into tokens, and `decode` builds tables from the tokens.

mod decode;
mod encode;
mod lexer;
mod settings;

use mlua::{Lua, Result, Table, Value};

use super::arguments::{Arguments, register};
use crate::watchdog::with_deferred_memory_check;
pub(crate) use settings::{Settings, SharedSettings};

/// A table is always encoded as an array if its metatable has this field.
const ARRAY_MARKER: &str = "__is_cjson_array";

/// Creates an instance of the library.
pub(super) fn instance(lua: &Lua, settings: &SharedSettings) -> Result<Table> {
    let library = lua.create_table_from([("_NAME", "cjson"), ("_VERSION", "2.1.0")])?;
    library.raw_set("null", Value::NULL)?;
    let shared = settings.clone();
    register(lua, &library, "encode", move |lua, args| {
        expect_one(&args)?;
        let text: Vec<u8> = encode::encode(lua, &args.values[0], shared.get())?;
        with_deferred_memory_check(lua, || lua.create_string(text))
    })?;
    let shared = settings.clone();
    register(lua, &library, "decode", move |lua, args| {
        expect_one(&args)?;
        let text = args.string(1)?.as_bytes();
        with_deferred_memory_check(lua, || decode::decode(lua, &text, shared.get()))
    })?;
    register(lua, &library, "new", |lua, _| instance(lua, &SharedSettings::default()))?;
    for (name, parameters) in settings::FUNCTIONS {
        let shared = settings.clone();
        register(lua, &library, name, move |lua, args| shared.configure(lua, parameters, &args))?;
    }
    Ok(library)
}

fn expect_one(args: &Arguments<'_>) -> Result<()> {
    if args.values.len() == 1 { Ok(()) } else { Err(args.error(1, "expected 1 argument")) }
}
