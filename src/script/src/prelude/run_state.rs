//! The state that `redis.setresp`, `math.random` and the settings of `cjson` change. Each run of a script has its own, so that its
//! result does not depend on the scripts that its node happened to run earlier.

use super::Native;
use crate::libraries::{Settings, SharedSettings};
use mlua::Result;
use ringdove_core::random::next_random;
use ringdove_core::resp::Proto;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

/// The state of the script that is running now.
#[derive(Default)]
pub(crate) struct RunState {
    uses_resp3: AtomicBool,
    random: AtomicU64,
    pub cjson: SharedSettings,
}

/// The state of a script between its slices.
#[derive(Clone, Copy)]
pub(crate) struct SavedRunState {
    uses_resp3: bool,
    random: u64,
    cjson: Settings,
}

impl SavedRunState {
    pub fn new(mut entropy: u64) -> SavedRunState {
        SavedRunState { uses_resp3: false, random: next_random(&mut entropy), cjson: Settings::default() }
    }
}

impl RunState {
    /// The protocol in which the script receives the replies to its commands.
    pub fn proto(&self) -> Proto {
        if self.uses_resp3.load(Relaxed) { Proto::Resp3 } else { Proto::Resp2 }
    }

    pub fn save(&self) -> SavedRunState {
        SavedRunState {
            uses_resp3: self.uses_resp3.load(Relaxed),
            random: self.random.load(Relaxed),
            cjson: self.cjson.get(),
        }
    }

    pub fn restore(&self, saved: SavedRunState) {
        self.uses_resp3.store(saved.uses_resp3, Relaxed);
        self.random.store(saved.random, Relaxed);
        self.cjson.set(saved.cjson);
    }
}

/// The generator is POSIX's `lrand48`, so that a seed gives the same numbers as in Redis.
pub(super) fn register(native: &Native<'_>, state: &Arc<RunState>) -> Result<()> {
    native.add_with("use_resp3", state, |_, state, uses_resp3: bool| {
        state.uses_resp3.store(uses_resp3, Relaxed);
        Ok(())
    })?;
    native.add_with("seed", state, |_, state, seed: f64| {
        state.random.store(u64::from(seed as i64 as u32) << 16 | 0x330e, Relaxed);
        Ok(())
    })?;
    native.add_with("random", state, |_, state, ()| {
        let next = state.random.load(Relaxed).wrapping_mul(0x5_deec_e66d).wrapping_add(11) % (1 << 48);
        state.random.store(next, Relaxed);
        Ok(f64::from((next >> 17) as i32 % i32::MAX) / f64::from(i32::MAX))
    })
}
