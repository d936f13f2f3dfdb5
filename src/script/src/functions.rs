//! Runs the top level of a function library, and collects the functions that the library registers.

use crate::sandbox::Sandbox;
use crate::source::{self, Bytecode};
use crate::watchdog::{Cause, KillSwitch};
use crate::{errors, number, shebang};
use mlua::{Error, Function, Lua, LuaString, MultiValue, Table, Value};
use ringdove_core::script::{FunctionInfo, Library, SOURCE_BYTES_MAX, ScriptFlags, Stopwatch};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The memory that a library may use while FUNCTION LOAD inspects it.
const INSPECTION_BYTES_MAX: usize = 32 << 20;
const FUNCTIONS_MAX: usize = 10_000;

/// The functions of one library.
#[derive(Default)]
pub(crate) struct Registry {
    infos: Vec<FunctionInfo>,
    /// The keys are in lower case, because FCALL ignores case.
    callbacks: BTreeMap<String, Function>,
    /// The total length of the names and descriptions.
    text_bytes: usize,
}

/// Runs a library's top level in a temporary interpreter, and returns what the library registers. The top level may use
/// 200 ms and 32 MiB.
///
/// # Errors
/// Returns Redis's error reply, without the leading `-`.
pub fn inspect_library(code: &[u8], stopwatch: &Arc<dyn Stopwatch>) -> Result<Library, String> {
    let name = shebang::library_name(code)?;
    let bytecode = source::compile_library(code)?;
    let failed =
        |reason: &str| format!("ERR Error registering functions: {}", reason.replace(['\r', '\n'], " "));
    let sandbox = Sandbox::new(stopwatch, KillSwitch::default(), INSPECTION_BYTES_MAX)
        .map_err(|error| failed(&errors::text_of(&error)))?;
    let registry =
        load(&sandbox, &bytecode).map_err(|error| match errors::cause_of(&sandbox.watchdog, &error) {
            Some(Cause::Time) => failed("ERR FUNCTION LOAD timeout"),
            Some(Cause::Memory) => failed(&format!(
                "ERR a library may use at most {INSPECTION_BYTES_MAX} bytes of memory to load"
            )),
            Some(cause) => failed(&format!("ERR the library was aborted, because {cause}")),
            None => failed(&errors::text_of(&error)),
        })?;
    if registry.infos.is_empty() {
        return Err("ERR No functions registered".into());
    }
    Ok(Library { name, code: code.into(), hash: crate::hash(code), functions: registry.infos })
}

/// Runs a library's top level, which cannot pause.
pub(crate) fn load(sandbox: &Sandbox, bytecode: &Bytecode) -> mlua::Result<Registry> {
    let mut registry = Registry::default();
    let failure = sandbox.lua.scope(|scope| {
        let register = scope.create_function_mut(|lua, args: MultiValue| {
            Ok(registry.register(lua, &args.into_vec()).err())
        })?;
        sandbox.run_library(bytecode, register)
    })?;
    failure.map_or(Ok(registry), |text| Err(Error::runtime(errors::excerpt(&text.as_bytes()))))
}

impl Registry {
    pub fn find(&self, name: &str) -> Option<Function> {
        self.callbacks.get(name).or_else(|| self.callbacks.get(&name.to_ascii_lowercase())).cloned()
    }

    /// Implements `redis.register_function`.
    fn register(&mut self, lua: &Lua, args: &[Value]) -> Result<(), &'static str> {
        let Arguments { name, callback, description, flags } = match args {
            [Value::Table(named)] => Arguments::named(lua, named)?,
            [_] => {
                return Err(
                    "ERR calling redis.register_function with a single argument is only applicable to Lua table (representing named arguments).",
                );
            }
            [name, callback] => Arguments::positional(lua, name, callback)?,
            _ => return Err("ERR wrong number of arguments to redis.register_function"),
        };
        let name = name.ok_or("ERR redis.register_function must get a function name argument")?.as_bytes();
        let callback = callback.ok_or("ERR redis.register_function must get a callback argument")?;
        let description = description.map(|text| text.as_bytes());
        self.text_bytes += name.len() + description.as_ref().map_or(0, |text| text.len());
        if self.infos.len() >= FUNCTIONS_MAX || self.text_bytes > SOURCE_BYTES_MAX {
            return Err(
                "ERR a library may have at most 10000 functions, with 1 MiB of names and descriptions",
            );
        }
        let name = shebang::valid_name(&name).ok_or(shebang::INVALID_NAME)?;
        if self.callbacks.insert(name.to_ascii_lowercase(), callback).is_some() {
            return Err("ERR Function already exists in the library");
        }
        self.infos.push(FunctionInfo { name, description: description.map(|text| text.to_vec()), flags });
        Ok(())
    }
}

/// The arguments of `redis.register_function`.
#[derive(Default)]
struct Arguments {
    name: Option<LuaString>,
    callback: Option<Function>,
    description: Option<LuaString>,
    flags: ScriptFlags,
}

impl Arguments {
    fn positional(lua: &Lua, name: &Value, callback: &Value) -> Result<Arguments, &'static str> {
        let name = text(lua, name).ok_or("ERR first argument to redis.register_function must be a string")?;
        let callback = callback
            .as_function()
            .ok_or("ERR second argument to redis.register_function must be a function")?;
        Ok(Arguments { name: Some(name), callback: Some(callback.clone()), ..Arguments::default() })
    }

    fn named(lua: &Lua, table: &Table) -> Result<Arguments, &'static str> {
        let mut arguments = Arguments::default();
        for (key, value) in table.pairs::<Value, Value>().map_while(Result::ok) {
            let key = text(lua, &key)
                .ok_or("ERR named argument key given to redis.register_function is not a string")?;
            match &key.as_bytes().to_ascii_lowercase()[..] {
                b"function_name" => {
                    let error =
                        "ERR function_name argument given to redis.register_function must be a string";
                    arguments.name = Some(text(lua, &value).ok_or(error)?);
                }
                b"description" => {
                    let error = "ERR description argument given to redis.register_function must be a string";
                    arguments.description = Some(text(lua, &value).ok_or(error)?);
                }
                b"callback" => {
                    let error = "ERR callback argument given to redis.register_function must be a function";
                    arguments.callback = Some(value.as_function().ok_or(error)?.clone());
                }
                b"flags" => {
                    let error = "ERR flags argument to redis.register_function must be a table representing function flags";
                    arguments.flags =
                        flags(lua, value.as_table().ok_or(error)?).ok_or("ERR unknown flag given")?;
                }
                _ => return Err("ERR unknown argument given to redis.register_function"),
            }
        }
        Ok(arguments)
    }
}

fn flags(lua: &Lua, names: &Table) -> Option<ScriptFlags> {
    names.sequence_values::<LuaString>().try_fold(ScriptFlags::default(), |flags, name| {
        crate::watchdog::check(lua).ok()?;
        Some(flags.and(ScriptFlags::named(&name.ok()?.as_bytes().to_ascii_lowercase())?))
    })
}

fn text(lua: &Lua, value: &Value) -> Option<LuaString> {
    let number = match *value {
        Value::Integer(integer) => integer as f64,
        Value::Number(number) => number,
        _ => return value.as_string().cloned(),
    };
    let mut text = Vec::new();
    number::write(&mut text, number, 14);
    lua.create_string(text).ok()
}
