//! A Lua state in which scripts can reach only read-only tables, apart from their own values.
//!
//! Luau's own global table is the environment of the prelude alone. Scripts get the environments that
//! `prelude/environments.lua` builds. Like Redis 8, the sandbox lacks `getfenv` and `setfenv`, so a script can never
//! obtain an environment as a value.

use crate::prelude::{self, RunState};
use crate::reply;
use crate::source::Bytecode;
use crate::watchdog::{KillSwitch, Watchdog};
use mlua::chunk::ChunkMode;
use mlua::{Function, Lua, LuaOptions, LuaString, ObjectLike, Result, StdLib, Table, Thread};
use ringdove_core::script::Stopwatch;
use std::sync::Arc;

pub(crate) struct Sandbox {
    /// What the files of the prelude export.
    exports: Table,
    pub reply_tags: Vec<LuaString>,
    pub run_state: Arc<RunState>,
    pub watchdog: Arc<Watchdog>,
    pub lua: Lua,
}

impl Sandbox {
    pub fn new(
        stopwatch: &Arc<dyn Stopwatch>,
        kill_switch: KillSwitch,
        memory_bytes_max: usize,
    ) -> Result<Sandbox> {
        let libraries = StdLib::COROUTINE | StdLib::TABLE | StdLib::STRING | StdLib::MATH | StdLib::DEBUG;
        let lua = Lua::new_with(libraries, LuaOptions::default())?;
        // Luau paces its collector by the real clock, and some built-in functions take a further step while a collection is
        // due. The watchdog still collects garbage before the memory limit is reached.
        if stopwatch.is_simulated() {
            lua.gc_stop();
        }
        // The prelude does not need these functions, which reach files or environments.
        for name in ["require", "print", "loadstring", "getfenv", "setfenv"] {
            lua.globals().raw_remove(name)?;
        }
        lua.globals().set_safeenv(true);
        let watchdog = Watchdog::install(&lua, stopwatch.clone(), kill_switch);
        let run_state = Arc::new(RunState::default());
        let exports = prelude::run(&lua, stopwatch, &watchdog, &run_state)?;
        lua.set_globals(lua.create_table()?)?;
        let reply_tags = reply::create_tags(&lua)?;
        watchdog.set_memory_limit(&lua, memory_bytes_max);
        let interrupting = watchdog.clone();
        lua.set_interrupt(move |lua| interrupting.interrupt(lua));
        Ok(Sandbox { exports, reply_tags, run_state, watchdog, lua })
    }

    pub fn load_script(&self, bytecode: &Bytecode) -> Result<Function> {
        load(&self.lua, bytecode, "@user_script", &self.exports.raw_get("script_environment")?)
    }

    /// Runs the top level of a library, and returns the text of its error, if any.
    pub fn run_library(&self, bytecode: &Bytecode, register: Function) -> Result<Option<LuaString>> {
        let environment: Table = self.exports.call_function("new_function_environment", ())?;
        let top_level = load(&self.lua, bytecode, "@user_function", &environment)?;
        // The top level sees other global variables than those that `load` has resolved.
        environment.set_safeenv(false);
        let failure = self.exports.call_function("run_library", (top_level, &environment, register));
        environment.set_safeenv(true);
        failure
    }

    /// Creates a coroutine that runs one script after another; see `serve` in `prelude/runner.lua`.
    pub fn new_worker(&self) -> Result<Thread> {
        let worker = self.lua.create_thread(self.exports.raw_get("serve")?)?;
        worker.resume::<()>(())?;
        Ok(worker)
    }

    /// Sets the Lua variables that belong to the running script.
    pub fn switch_to(&self, inputs: Option<&(Table, Table)>, host: Option<Function>) -> Result<()> {
        let variables: Table = self.exports.raw_get("inputs")?;
        variables.raw_set("KEYS", inputs.map(|inputs| &inputs.0))?;
        variables.raw_set("ARGV", inputs.map(|inputs| &inputs.1))?;
        self.exports.raw_get::<Table>("host_metatable")?.raw_set("__call", host)
    }
}

/// Loads code. Luau resolves expressions such as `redis.call` now, which is correct because the tables are read-only.
pub(crate) fn load(lua: &Lua, bytecode: &Bytecode, name: &str, environment: &Table) -> Result<Function> {
    environment.set_safeenv(true);
    // Luau resolves them in the global table of the current coroutine, whatever the environment of the code is.
    let constants: Table =
        environment.metatable().expect("environments have metatables").raw_get("constants")?;
    constants.set_safeenv(true);
    lua.set_globals(constants)?;
    lua.load(bytecode.as_bytes())
        .set_mode(ChunkMode::Binary)
        .set_name(name)
        .set_environment(environment.clone())
        .into_function()
}
