//! Frees the memory of deleted data between requests.

use super::NodeCore;
use crate::drivers::turn::Turn;
use std::time::Duration;

/// A node that has little else to do pauses after freeing for this long. If it took a whole core, the kernel would let it wait for
/// other processes' time slices, and its requests with it.
const BURST_US: u64 = 200;
const PAUSE: Duration = Duration::from_millis(1);

/// Frees memory until none is left to be freed, or until this time.
pub(super) async fn free_until(core: &NodeCore, until_us: u64) {
    let mut turn = Turn::default();
    let (mut burst_from_us, mut own_us) = (core.mono_us(), 0);
    loop {
        let step = || {
            let began_us = core.mono_us();
            core.0.engine.borrow_mut().free_some().then(|| core.mono_us() - began_us)
        };
        let Some(took_us) = turn.step(step).await else { return };
        own_us += took_us;
        let now_us = core.mono_us();
        if now_us >= until_us {
            return;
        }
        if own_us >= BURST_US {
            if now_us - burst_from_us < 2 * own_us {
                tokio::time::sleep(PAUSE).await;
            }
            (burst_from_us, own_us) = (core.mono_us(), 0);
        }
    }
}
