//! Pauses scripts, and aborts those that exceed a limit.
//!
//! Luau calls [`Watchdog::interrupt`] at every call, return, loop iteration and step of a pattern match. The fields are
//! atomic only because mlua requires callbacks to be `Send`; one thread at a time uses them.

use crate::libraries::OUTPUT_BYTES_MAX;
use mlua::{Error, Lua, Result, Thread, VmState};
use ringdove_core::limits::OPERATION_BYTES_MAX;
use ringdove_core::script::Stopwatch;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU8, AtomicU64, AtomicUsize};

/// The number of steps per reading of the stopwatch.
const STEPS_PER_READING: u64 = 16;
/// A larger heap can hold values on which a single step is slow, so the stopwatch is then read at every step.
const SMALL_HEAP_BYTES_MAX: usize = 8 << 20;
/// How many steps of the garbage collector one check may add.
const COLLECTOR_STEPS_MAX: usize = 1000;
/// How much of the thread's stack a script may have used when it calls the compiler or the host.
/// Only unoptimised builds get this far before Luau's own limit of 200 nested C functions.
const STACK_BYTES_MAX: usize = 640 << 10;
const NEVER: u64 = u64::MAX;
const ABORTED: &str = "the script was aborted";

/// Limits code that cannot pause, such as a library function, a pattern match, a metamethod or a script's own coroutine.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Overrun {
    /// How long a script may keep running after its pause is due, or in total if no pause is scheduled. The longest
    /// single step does not count.
    pub us_max: u64,
    /// Whether a pattern match may begin although one of its steps could take seconds.
    pub allows_long_steps: bool,
}

impl Default for Overrun {
    fn default() -> Overrun {
        Overrun { us_max: 200_000, allows_long_steps: false }
    }
}

/// Lets another thread end the current slice of a script, as if the script had exceeded its [`Overrun`].
#[derive(Clone, Debug, Default)]
pub struct KillSwitch(Arc<AtomicBool>);

impl KillSwitch {
    /// Turns the switch on or off. While it is on, every slice is aborted.
    pub fn set(&self, is_on: bool) {
        self.0.store(is_on, Relaxed);
    }

    /// Whether the switch is on.
    pub fn is_on(&self) -> bool {
        self.0.load(Relaxed)
    }
}

/// Why a script is aborted.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    Refused = 1,
    Time,
    Memory,
    ReplySize,
    ArgumentsSize,
    EncodedSize,
    EncodedDepth,
    Pattern,
    SourceSize,
}

impl Cause {
    /// All causes, in the order of their numbers.
    const ALL: [Cause; 9] = [
        Cause::Refused,
        Cause::Time,
        Cause::Memory,
        Cause::ReplySize,
        Cause::ArgumentsSize,
        Cause::EncodedSize,
        Cause::EncodedDepth,
        Cause::Pattern,
        Cause::SourceSize,
    ];
}

impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Cause::Refused => write!(f, "a command was refused"),
            Cause::Time => write!(f, "it has run for too long"),
            Cause::Memory => write!(f, "it has used too much memory"),
            Cause::ReplySize => write!(f, "its reply is longer than {OPERATION_BYTES_MAX} bytes"),
            Cause::ArgumentsSize => {
                write!(f, "the arguments of a command are longer than {OPERATION_BYTES_MAX} bytes")
            }
            Cause::EncodedSize => write!(f, "an encoded value is larger than {} MiB", OUTPUT_BYTES_MAX >> 20),
            Cause::EncodedDepth => write!(f, "a table has too many levels to be encoded"),
            Cause::Pattern => write!(f, "it has used a pattern too complex for its subject"),
            Cause::SourceSize => {
                write!(f, "its source code, or code that it loads, is too long or has too many tokens")
            }
        }
    }
}

pub(crate) struct Watchdog {
    stopwatch: Arc<dyn Stopwatch>,
    kill_switch: KillSwitch,
    overrun_us_max: AtomicU64,
    allows_long_steps: AtomicBool,
    memory_bytes_max: AtomicUsize,
    /// The size of the heap after the last collection by the watchdog, or the smallest size since then.
    collected_bytes: AtomicUsize,
    /// The address of the coroutine that may pause. A yield in any other coroutine would return to the script.
    outermost: AtomicUsize,
    stack_start: AtomicUsize,
    pause_at_us: AtomicU64,
    is_pause_due: AtomicBool,
    has_slow_steps: AtomicBool,
    steps: AtomicU64,
    last_reading_us: AtomicU64,
    /// The longest time between two readings in this slice. The process may have been descheduled for that time, so
    /// `spent_us` does not include it.
    longest_gap_us: AtomicU64,
    spent_us: AtomicU64,
    /// A [`Cause`], or 0.
    cause: AtomicU8,
}

/// Fails if the running script must be aborted. Long loops in Rust call this function now and then.
pub(crate) fn check(lua: &Lua) -> Result<()> {
    lua.app_data_ref::<Arc<Watchdog>>().map_or(Ok(()), |watchdog| watchdog.check(lua))
}

/// [Aborts](Watchdog::abort) the running script, for code that has only the interpreter.
pub(crate) fn abort(lua: &Lua, cause: Cause) -> Error {
    lua.app_data_ref::<Arc<Watchdog>>()
        .map_or_else(|| Error::runtime(ABORTED), |watchdog| watchdog.abort(cause))
}

impl Watchdog {
    pub fn install(lua: &Lua, stopwatch: Arc<dyn Stopwatch>, kill_switch: KillSwitch) -> Arc<Watchdog> {
        let watchdog = Arc::new(Watchdog {
            stopwatch,
            kill_switch,
            overrun_us_max: Overrun::default().us_max.into(),
            allows_long_steps: false.into(),
            memory_bytes_max: usize::MAX.into(),
            collected_bytes: 0.into(),
            outermost: 0.into(),
            stack_start: stack_position().into(),
            pause_at_us: NEVER.into(),
            is_pause_due: false.into(),
            has_slow_steps: false.into(),
            steps: 0.into(),
            last_reading_us: NEVER.into(),
            longest_gap_us: 0.into(),
            spent_us: 0.into(),
            cause: 0.into(),
        });
        lua.set_app_data(watchdog.clone());
        watchdog
    }

    pub fn set_memory_limit(&self, lua: &Lua, bytes: usize) {
        self.memory_bytes_max.store(bytes.max(1), Relaxed);
        // This call only fails for a Lua state that mlua has not created.
        let _ = lua.set_memory_limit(bytes.max(1));
    }

    pub fn memory_limit(&self) -> usize {
        self.memory_bytes_max.load(Relaxed)
    }

    pub fn begin_slice(&self, pause_at_us: u64, overrun: Overrun) {
        self.overrun_us_max.store(overrun.us_max, Relaxed);
        self.allows_long_steps.store(overrun.allows_long_steps, Relaxed);
        self.outermost.store(0, Relaxed);
        self.stack_start.store(stack_position(), Relaxed);
        self.pause_at_us.store(pause_at_us, Relaxed);
        self.is_pause_due.store(false, Relaxed);
        self.has_slow_steps.store(false, Relaxed);
        self.steps.store(0, Relaxed);
        self.last_reading_us.store(NEVER, Relaxed);
        self.longest_gap_us.store(0, Relaxed);
        self.spent_us.store(0, Relaxed);
        self.cause.store(0, Relaxed);
    }

    pub fn allow_pause_in(&self, thread: &Thread) {
        self.outermost.store(thread.state().addr(), Relaxed);
    }

    /// Reads the stopwatch at every remaining step of this slice.
    pub fn expect_slow_steps(&self) {
        self.has_slow_steps.store(true, Relaxed);
    }

    /// Aborts the script unless this slice may take a step that could last for seconds.
    pub fn admit_long_step(&self) -> Result<()> {
        if self.allows_long_steps.load(Relaxed) { Ok(()) } else { Err(self.abort(Cause::Time)) }
    }

    /// How much of [`Overrun::us_max`] this slice has used.
    pub fn overrun_us(&self) -> u64 {
        self.spent_us.load(Relaxed)
    }

    /// Luau ignores a request to yield inside a metamethod or a function written in C, so the request is repeated.
    #[inline]
    pub fn interrupt(&self, lua: &Lua) -> Result<VmState> {
        let pauses = self.step(lua)? && lua.state().addr() == self.outermost.load(Relaxed);
        Ok(if pauses { VmState::Yield } else { VmState::Continue })
    }

    /// Counts a unit of work, and returns whether the script should pause. A resumed script repeats the step at which
    /// it paused, so the first step of a slice never pauses.
    #[inline]
    pub fn step(&self, lua: &Lua) -> Result<bool> {
        let steps = self.steps.load(Relaxed) + 1;
        self.steps.store(steps, Relaxed);
        if steps.is_multiple_of(STEPS_PER_READING)
            || self.has_slow_steps.load(Relaxed)
            || lua.used_memory() > SMALL_HEAP_BYTES_MAX.min(self.memory_limit() / 2)
        {
            self.check(lua)?;
        }
        Ok(self.is_pause_due.load(Relaxed) && steps > 1)
    }

    /// Reads the stopwatch, and fails if the script must be aborted.
    pub fn check(&self, lua: &Lua) -> Result<()> {
        if let Some(cause) = self.cause() {
            return Err(self.abort(cause));
        }
        self.check_memory(lua)?;
        let now_us = self.stopwatch.now_us();
        let pause_at_us: u64 = self.pause_at_us.load(Relaxed);
        let counted_from_us: u64 = if pause_at_us == NEVER { 0 } else { pause_at_us };
        let gap_us = now_us.saturating_sub(self.last_reading_us.load(Relaxed).max(counted_from_us));
        let longest_gap_us = self.longest_gap_us.load(Relaxed);
        let spent_us = self.spent_us.load(Relaxed) + gap_us.min(longest_gap_us);
        self.last_reading_us.store(now_us, Relaxed);
        self.longest_gap_us.store(gap_us.max(longest_gap_us), Relaxed);
        self.spent_us.store(spent_us, Relaxed);
        self.is_pause_due.store(now_us >= pause_at_us, Relaxed);
        let must_end = spent_us > self.overrun_us_max.load(Relaxed) || self.kill_switch.is_on();
        if must_end { Err(self.abort(Cause::Time)) } else { Ok(()) }
    }

    /// Luau's collector does not know the limit, and falls behind large allocations. So the watchdog drives the collector
    /// whenever half of the remaining room has been used.
    fn check_memory(&self, lua: &Lua) -> Result<()> {
        let (used, limit) = (lua.used_memory(), self.memory_limit());
        let mut collected = self.collected_bytes.load(Relaxed).min(used);
        if used > limit {
            return Err(self.abort(Cause::Memory));
        } else if used > collected.midpoint(limit) {
            for _ in 0..COLLECTOR_STEPS_MAX {
                if lua.gc_step()? {
                    collected = lua.used_memory();
                    break;
                }
            }
        }
        self.collected_bytes.store(collected, Relaxed);
        Ok(())
    }

    /// Fails if too little of the thread's 2 MiB of stack may be left for the compiler or the host.
    pub fn check_stack(&self) -> Result<()> {
        let used = stack_position().abs_diff(self.stack_start.load(Relaxed));
        if used > STACK_BYTES_MAX { Err(Error::runtime("C stack overflow")) } else { Ok(()) }
    }

    /// Aborts the script, and returns the error to raise. Every later step fails too, so `pcall` cannot save the script.
    #[cold]
    pub fn abort(&self, cause: Cause) -> Error {
        self.cause.store(self.cause().unwrap_or(cause) as u8, Relaxed);
        self.expect_slow_steps();
        Error::runtime(ABORTED)
    }

    pub fn cause(&self) -> Option<Cause> {
        let stored = self.cause.load(Relaxed);
        Cause::ALL.get(usize::from(stored).checked_sub(1)?).copied()
    }
}

fn stack_position() -> usize {
    let marker = 0u8;
    std::ptr::from_ref(&marker).addr()
}

/// Runs `create` without the allocator's limit. Under a limit, mlua wraps every allocation in a protected call, which
/// costs several times as much as creating a short string.
///
/// `create` must not run Lua code, and must allocate a bounded amount between calls of [`check`], which notices an excess.
pub(crate) fn with_deferred_memory_check<T>(lua: &Lua, create: impl FnOnce() -> Result<T>) -> Result<T> {
    let limit = lua.set_memory_limit(0)?;
    let created = create();
    lua.set_memory_limit(limit)?;
    created
}
