//! Runs scripts in slices, each of which ends with a reply, a pause or an abort.

use crate::cache::Cache;
use crate::calls::{Calls, Host, Refused, Request};
use crate::functions::{self, Registry};
use crate::prelude::SavedRunState;
use crate::reply::{Encoder, OpenTable};
use crate::sandbox::Sandbox;
use crate::watchdog::{Cause, KillSwitch, Overrun, with_deferred_memory_check};
use crate::{errors, source, values};
use mlua::{Error, Function, LuaString, Result, Table, Thread, Value};
use ringdove_core::resp::{Proto, ReplyWriter};
use ringdove_core::script::{Library, ScriptHash, Stopwatch};
use std::fmt;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::sync::Arc;

const DEFAULT_MEMORY_BYTES_MAX: usize = 256 << 20;
/// Each of the two caches holds code up to this fraction of the memory limit.
const CACHE_SHARE: usize = 32;
/// The garbage of a script is collected at once if the script grew the heap by this fraction of the memory limit.
const GARBAGE_SHARE: usize = 32;

/// The code to run.
#[derive(Clone, Copy, Debug)]
pub enum Program<'a> {
    /// A script of EVAL or EVALSHA.
    Script {
        /// The hash of the body.
        hash: ScriptHash,
        /// The source code, which is only read if the script is not in the interpreter's cache.
        body: &'a [u8],
    },
    /// A function of FCALL.
    Function {
        /// The library that registers the function.
        library: &'a Library,
        /// The function's name.
        name: &'a str,
    },
}

/// A request to run a script or a function.
#[derive(Clone, Copy, Debug)]
pub struct Invocation<'a> {
    /// The code to run.
    pub program: Program<'a>,
    /// The declared keys.
    pub keys: &'a [&'a [u8]],
    /// The other arguments.
    pub args: &'a [&'a [u8]],
    /// The protocol of the reply.
    pub proto: Proto,
    /// The seed of `math.random`.
    pub entropy: u64,
}

/// How a slice of a script ended.
#[derive(Debug)]
pub enum Step {
    /// Exactly one reply was appended, perhaps an error. The script's writes stay.
    Done,
    /// Nothing was appended. [`Interpreter::resume`] continues the script.
    Paused(Coroutine),
    /// Nothing was appended. The caller must undo the script's writes.
    Aborted(Abort),
}

/// Why a script was aborted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Abort {
    /// The host refused a command.
    Refused {
        /// The hash of the script, or the name of the function.
        script: String,
    },
    /// Code that cannot pause has exceeded its [`Overrun`], or the [`KillSwitch`] is on.
    Overrun,
    /// The script exceeded a limit. The text is a whole error reply, without the leading `-`.
    Limit(String),
}

/// A paused script. Dropping this value kills the script.
pub struct Coroutine(Box<Run>);

impl fmt::Debug for Coroutine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Coroutine({})", self.0.name)
    }
}

/// How error replies name a script.
enum Name {
    Script(ScriptHash),
    Function(String),
}

impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Name::Script(hash) => hash.fmt(f),
            Name::Function(name) => name.fmt(f),
        }
    }
}

/// Everything that belongs to one run of a script.
struct Run {
    name: Name,
    /// The source code, once the script is loaded.
    source: Option<Arc<[u8]>>,
    proto: Proto,
    /// The coroutine, until the script returns.
    worker: Option<Thread>,
    /// KEYS and ARGV.
    inputs: Option<(Table, Table)>,
    state: SavedRunState,
    /// The progress of a reply whose conversion has paused.
    open_tables: Vec<OpenTable>,
    partial_reply: Vec<u8>,
    /// By how many bytes this run has grown the heap.
    heap_growth: usize,
    sandbox: Arc<Sandbox>,
}

impl Run {
    fn leaves_much_garbage(&self) -> bool {
        self.heap_growth > self.sandbox.watchdog.memory_limit() / GARBAGE_SHARE
    }
}

impl Drop for Run {
    /// Luau only collects garbage while scripts allocate, and does not collect before an allocation fails.
    fn drop(&mut self) {
        if self.leaves_much_garbage() {
            (self.worker, self.inputs) = (None, None);
            self.open_tables.clear();
            let sandbox = &self.sandbox;
            // Without a memory limit, neither call can fail.
            let _ = with_deferred_memory_check(&sandbox.lua, || {
                sandbox.switch_to(None, None)?;
                sandbox.lua.gc_collect()
            });
        }
    }
}

/// The function to call, and its source code.
type Loaded = (Function, Arc<[u8]>);

/// What a worker yields: whether the script succeeded, its result or error message, and the position of the error.
/// A pause yields nothing.
type Yielded = (Option<bool>, Value, Option<LuaString>);

/// Runs scripts and functions. Any number of them may be paused, and they share one memory limit.
pub struct Interpreter {
    stopwatch: Arc<dyn Stopwatch>,
    kill_switch: KillSwitch,
    overrun: Overrun,
    overrun_us: u64,
    memory_bytes_max: usize,
    scripts: Cache<Loaded>,
    libraries: Cache<Registry>,
    idle_worker: Option<Thread>,
    calls: Calls,
    sandbox: Option<Arc<Sandbox>>,
}

impl fmt::Debug for Interpreter {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Interpreter").field("used_memory", &self.used_memory()).finish_non_exhaustive()
    }
}

impl Interpreter {
    /// Creates an interpreter, which allocates its Lua state when the first script starts.
    pub fn new(stopwatch: Arc<dyn Stopwatch>) -> Interpreter {
        Interpreter::with_kill_switch(stopwatch, KillSwitch::default())
    }

    /// Like [`Interpreter::new`], for an interpreter whose slices another thread can end.
    pub fn with_kill_switch(stopwatch: Arc<dyn Stopwatch>, kill_switch: KillSwitch) -> Interpreter {
        Interpreter {
            stopwatch,
            kill_switch,
            overrun: Overrun::default(),
            overrun_us: 0,
            memory_bytes_max: DEFAULT_MEMORY_BYTES_MAX,
            scripts: Cache::default(),
            libraries: Cache::default(),
            idle_worker: None,
            calls: Calls::default(),
            sandbox: None,
        }
    }

    /// Limits the Lua heap, including garbage and loaded code. The default is 256 MiB.
    pub fn set_memory_limit(&mut self, bytes: usize) {
        self.memory_bytes_max = bytes;
        if let Some(sandbox) = &self.sandbox {
            sandbox.watchdog.set_memory_limit(&sandbox.lua, bytes);
        }
    }

    /// Limits the following slices, and resets [`Interpreter::overrun_us`].
    pub fn set_overrun(&mut self, overrun: Overrun) {
        (self.overrun, self.overrun_us) = (overrun, 0);
    }

    /// How long code that cannot pause has delayed the ends of slices, without the longest step of each slice.
    pub fn overrun_us(&self) -> u64 {
        self.overrun_us
    }

    /// The size of the Lua heap in bytes. Luau paces its collector by the real time, so the size is not deterministic.
    pub fn used_memory(&self) -> usize {
        self.sandbox.as_ref().map_or(0, |sandbox| sandbox.lua.used_memory())
    }

    /// Runs the first slice of a script. The script pauses soon after the stopwatch reaches `pause_at_us`, but always
    /// makes some progress. The script is aborted if it cannot pause within its [`Overrun`].
    pub fn start(
        &mut self,
        invocation: Invocation<'_>,
        host: &mut dyn Host,
        pause_at_us: u64,
        out: &mut Vec<u8>,
    ) -> Step {
        let sandbox = match &self.sandbox {
            Some(sandbox) => sandbox.clone(),
            None => match Sandbox::new(&self.stopwatch, self.kill_switch.clone(), self.memory_bytes_max) {
                Ok(sandbox) => self.sandbox.insert(Arc::new(sandbox)).clone(),
                Err(error) => return Step::Aborted(Abort::Limit(error_reply(&error))),
            },
        };
        let run = Run {
            name: match invocation.program {
                Program::Script { hash, .. } => Name::Script(hash),
                Program::Function { name, .. } => Name::Function(name.to_owned()),
            },
            proto: invocation.proto,
            source: None,
            worker: None,
            inputs: None,
            state: SavedRunState::new(invocation.entropy),
            open_tables: Vec::new(),
            partial_reply: Vec::new(),
            heap_growth: 0,
            sandbox,
        };
        self.slice(run, Some(&invocation), host, pause_at_us, out)
    }

    /// Runs the next slice of a script that this interpreter has paused.
    pub fn resume(
        &mut self,
        coroutine: Coroutine,
        host: &mut dyn Host,
        pause_at_us: u64,
        out: &mut Vec<u8>,
    ) -> Step {
        self.slice(*coroutine.0, None, host, pause_at_us, out)
    }

    fn slice(
        &mut self,
        mut run: Run,
        invocation: Option<&Invocation<'_>>,
        host: &mut dyn Host,
        pause_at_us: u64,
        out: &mut Vec<u8>,
    ) -> Step {
        let sandbox = run.sandbox.clone();
        let Sandbox { lua, watchdog, run_state, .. } = &*sandbox;
        let start = out.len();
        watchdog.begin_slice(pause_at_us, self.overrun);
        run_state.restore(run.state);
        // This holds mlua's reentrant lock, which makes the calls inside cheaper.
        let is_done = lua.exec_raw_lua(|_| {
            let heap_before = lua.used_memory();
            let is_done = self.advance(&mut run, invocation, host, out);
            run.heap_growth = (run.heap_growth + lua.used_memory()).saturating_sub(heap_before);
            is_done
        });
        self.calls.free_large_buffers();
        self.overrun_us += watchdog.overrun_us();
        let step = match is_done {
            Ok(true) => Step::Done,
            Ok(false) => {
                run.state = run_state.save();
                return Step::Paused(Coroutine(Box::new(run)));
            }
            Err(error) => {
                out.truncate(start);
                self.fail(&mut run, &error, out)
            }
        };
        if run.leaves_much_garbage() {
            // The worker's stack still refers to the script's result.
            self.idle_worker = None;
        }
        step
    }

    fn fail(&mut self, run: &mut Run, error: &Error, out: &mut Vec<u8>) -> Step {
        let Some(cause) = errors::cause_of(&run.sandbox.watchdog, error) else {
            ReplyWriter::new(out, run.proto).error(&error_reply(error));
            return Step::Done;
        };
        let reason = match cause {
            Cause::Refused => return Step::Aborted(Abort::Refused { script: run.name.to_string() }),
            Cause::Time => return Step::Aborted(Abort::Overrun),
            Cause::Memory => {
                // The variables of a library may be what fills the heap.
                self.libraries = Cache::default();
                run.heap_growth = usize::MAX;
                format!("scripts may use at most {} bytes of memory", run.sandbox.watchdog.memory_limit())
            }
            cause => cause.to_string(),
        };
        let error = format!("ERR The script was aborted and its writes were undone, because {reason}");
        Step::Aborted(Abort::Limit(error))
    }

    /// Runs the script and then writes its reply. Returns false if either has paused.
    fn advance(
        &mut self,
        run: &mut Run,
        invocation: Option<&Invocation<'_>>,
        host: &mut dyn Host,
        out: &mut Vec<u8>,
    ) -> Result<bool> {
        let (sandbox, proto) = (&*run.sandbox, run.proto);
        let mut entry = None;
        if let Some(invocation) = invocation {
            (entry, run.source) = Some(self.load(sandbox, invocation.program)?).unzip();
            run.inputs = Some(with_deferred_memory_check(&sandbox.lua, || {
                Ok((
                    values::from_strings(&sandbox.lua, invocation.keys)?,
                    values::from_strings(&sandbox.lua, invocation.args)?,
                ))
            })?);
            run.worker = Some(self.idle_worker.take().map_or_else(|| sandbox.new_worker(), Ok)?);
        }
        let Some(worker) = &run.worker else {
            let is_done =
                Encoder { sandbox, proto, open: &mut run.open_tables, out: &mut run.partial_reply, start: 0 }
                    .finish()?;
            if is_done {
                out.append(&mut run.partial_reply);
            }
            return Ok(is_done);
        };
        let (Some(has_succeeded), result, position) = self.execute(run, worker, entry, host)? else {
            return Ok(false);
        };
        self.idle_worker = run.worker.take();

        let start = out.len();
        let mut encoder = Encoder { sandbox, proto, open: &mut run.open_tables, out, start };
        match result {
            Value::String(message) if !has_succeeded => {
                let position =
                    position.map(|position| format!(", on {}", position.display())).unwrap_or_default();
                let message = message.as_bytes();
                host.check_failure(&message).map_err(|Refused| sandbox.watchdog.abort(Cause::Refused))?;
                let named = run.source.as_ref().and_then(|code| source::name_variable(code, &message));
                encoder.failure(
                    named.as_ref().map_or(&message[..], String::as_bytes),
                    &format!(" script: {}{position}.", run.name),
                )?;
            }
            result => encoder.value(result)?,
        }
        let is_done = encoder.finish()?;
        if !is_done {
            run.partial_reply = out.split_off(start);
        }
        Ok(is_done)
    }

    /// Resumes the worker, and lends it the host. `entry` is the function to call, in the first slice.
    fn execute(
        &mut self,
        run: &Run,
        worker: &Thread,
        entry: Option<Function>,
        host: &mut dyn Host,
    ) -> Result<Yielded> {
        let sandbox @ Sandbox { lua, watchdog, .. } = &*run.sandbox;
        let mut panic = None;
        let call = |_: &_, request: Request| {
            // mlua would turn a panic of the host into an error that the script can catch.
            catch_unwind(AssertUnwindSafe(|| self.calls.call(sandbox, &run.name, host, &request)))
                .unwrap_or_else(|payload| {
                    panic = Some(payload);
                    Err(watchdog.abort(Cause::Refused))
                })
        };
        let yielded = lua.scope(|scope| {
            let call = with_deferred_memory_check(lua, || scope.create_function_mut(call))?;
            watchdog.allow_pause_in(worker);
            if let (Some(entry), Some((keys, args))) = (&entry, &run.inputs) {
                worker.resume((entry, matches!(run.name, Name::Function(_)), keys, args, &call))
            } else {
                sandbox.switch_to(run.inputs.as_ref(), Some(call))?;
                worker.resume(())
            }
        });
        if let Some(payload) = panic {
            resume_unwind(payload);
        }
        yielded
    }

    /// Finds a program in the cache, or loads it.
    fn load(&mut self, sandbox: &Sandbox, program: Program<'_>) -> Result<Loaded> {
        let bytes_max = self.memory_bytes_max / CACHE_SHARE;
        match program {
            Program::Script { hash, body } => {
                if let Some(loaded) = self.scripts.get(&hash) {
                    return Ok(loaded.clone());
                }
                let bytecode =
                    source::compile_script(body).map_err(|error| match source::is_limit(&error) {
                        true => sandbox.watchdog.abort(Cause::SourceSize),
                        false => Error::runtime(error),
                    })?;
                let loaded = (sandbox.load_script(&bytecode)?, Arc::from(body));
                self.scripts.insert(hash, loaded.clone(), bytecode.as_bytes().len() + body.len(), bytes_max);
                Ok(loaded)
            }
            Program::Function { library, name } => {
                if self.libraries.get(&library.hash).is_none() {
                    let bytecode = source::compile_library(&library.code).map_err(Error::runtime)?;
                    let registry = functions::load(sandbox, &bytecode)?;
                    self.libraries.insert(library.hash, registry, bytecode.as_bytes().len(), bytes_max);
                }
                let function = self.libraries.get(&library.hash).and_then(|registry| registry.find(name));
                Ok((function.ok_or_else(|| Error::runtime("Function not found"))?, library.code.clone()))
            }
        }
    }
}

fn error_reply(error: &Error) -> String {
    let text = errors::text_of(error);
    if text.starts_with("ERR ") { text } else { format!("ERR {text}") }
}
