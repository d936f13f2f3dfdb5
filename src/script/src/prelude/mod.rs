//! Lua 5.1's standard library and the `redis` table, built on Luau's library.
//!
//! Most of the prelude is written in Lua, because Lua code can pause, and is cheaper to call than Rust code. Each Lua
//! file receives two tables: `native` holds the Rust functions, and `exports` holds what the earlier files provide.
//! When the prelude raises a string, `errors::translate` replaces the position with that of the calling script.

mod log;
mod patterns;
mod run_state;

use crate::watchdog::{Cause, Watchdog};
use crate::{errors, libraries, reply, sandbox, source, values};
use mlua::chunk::Compiler;
use mlua::{BorrowedBytes, FromLuaMulti, Function, IntoLuaMulti, Lua, Result, Table};
use ringdove_core::script::{REDIS_VERSION, SOURCE_BYTES_MAX, ScriptHash, Stopwatch};
use std::sync::{Arc, LazyLock};

pub(crate) use run_state::{RunState, SavedRunState};

const FILES: [&str; 8] = [
    include_str!("arguments.lua"),
    include_str!("concatenation.lua"),
    include_str!("runner.lua"),
    include_str!("base.lua"),
    include_str!("string.lua"),
    include_str!("table.lua"),
    include_str!("redis.lua"),
    include_str!("environments.lua"),
];
const HASHED_BYTES_PER_CHECK: usize = 64 << 10;

static BYTECODE: LazyLock<[Vec<u8>; FILES.len()]> = LazyLock::new(|| {
    FILES.map(|file| {
        Compiler::new().set_optimization_level(2).compile(file).expect("the prelude is valid Luau")
    })
});

/// The table `native`.
struct Native<'a> {
    lua: &'a Lua,
    table: Table,
}

impl Native<'_> {
    fn add<A: FromLuaMulti, R: IntoLuaMulti>(
        &self,
        name: &str,
        function: impl Fn(&Lua, A) -> Result<R> + Send + 'static,
    ) -> Result<()> {
        self.table.raw_set(name, self.lua.create_function(function)?)
    }

    /// Adds a function that uses `shared`.
    fn add_with<T: Send + Sync + ?Sized + 'static, A: FromLuaMulti, R: IntoLuaMulti>(
        &self,
        name: &str,
        shared: &Arc<T>,
        function: impl Fn(&Lua, &T, A) -> Result<R> + Send + 'static,
    ) -> Result<()> {
        let shared = shared.clone();
        self.add(name, move |lua, args| function(lua, &shared, args))
    }
}

/// Runs the prelude, and returns its exports.
pub(crate) fn run(
    lua: &Lua,
    stopwatch: &Arc<dyn Stopwatch>,
    watchdog: &Arc<Watchdog>,
    state: &Arc<RunState>,
) -> Result<Table> {
    let native = Native { lua, table: lua.create_table()? };
    native.table.raw_set("libraries", lua.create_table_from(libraries::create(lua, &state.cjson)?)?)?;
    native.table.raw_set("REDIS_VERSION", REDIS_VERSION)?;
    native.table.raw_set("SELECT", source::SELECT)?;
    native.table.raw_set("JOIN", source::JOIN)?;
    native.table.raw_set("SOURCE_BYTES_MAX", SOURCE_BYTES_MAX)?;
    native.add("position", |lua, ()| {
        Ok(errors::script_frame(lua).map(|frame| format!("{}:{}", frame.source, frame.line)))
    })?;
    native.add("fill_array", values::fill_array)?;
    native.add_with("translate_error", watchdog, errors::translate)?;
    native.add_with("compile", watchdog, compile)?;
    native.add_with("sha1hex", watchdog, sha1hex)?;
    native.add_with("check_limits", watchdog, |lua, watchdog, ()| watchdog.check(lua))?;
    native.add_with("clock", stopwatch, |_, stopwatch, ()| Ok(stopwatch.now_us() as f64 / 1e6))?;
    log::register(&native, stopwatch)?;
    patterns::register(&native, watchdog)?;
    run_state::register(&native, state)?;

    let exports = lua.create_table()?;
    for bytecode in &*BYTECODE {
        lua.load(bytecode).set_name(errors::PRELUDE).call::<()>((&native.table, &exports))?;
    }
    Ok(exports)
}

/// Implements `loadstring`. Returns a function, or nil and a message.
fn compile(
    lua: &Lua,
    watchdog: &Watchdog,
    (code, name, environment): (BorrowedBytes, BorrowedBytes, Table),
) -> Result<(Option<Function>, Option<String>)> {
    watchdog.check_stack()?;
    watchdog.check(lua)?;
    let name = errors::excerpt(reply::until_nul(&name));
    Ok(match source::compile(&code) {
        Ok(bytecode) => (Some(sandbox::load(lua, &bytecode, &name, &environment)?), None),
        Err(error) if source::is_limit(&error) => return Err(watchdog.abort(Cause::SourceSize)),
        Err(error) => match name.strip_prefix(['=', '@']) {
            Some(name) => (None, Some(format!("{name}:{error}"))),
            None => (None, Some(format!("[string \"{name}\"]:{error}"))),
        },
    })
}

fn sha1hex(lua: &Lua, watchdog: &Watchdog, text: BorrowedBytes) -> Result<String> {
    let mut hasher = sha1_smol::Sha1::new();
    for chunk in text.chunks(HASHED_BYTES_PER_CHECK) {
        watchdog.check(lua)?;
        hasher.update(chunk);
    }
    Ok(ScriptHash(hasher.digest().bytes()).to_string())
}
