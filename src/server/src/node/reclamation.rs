//! Frees the memory of deleted data between requests.

use super::NodeCore;
use super::lock::Purpose;
use crate::turn::Turn;
use std::time::Duration;

/// A mostly idle node pauses after freeing memory for this long. If the node kept a core busy, the kernel would suspend
/// it for whole time slices to run other processes, which would delay requests.
const BURST_US: u64 = 200;
const PAUSE: Duration = Duration::from_millis(1);

/// Frees memory until there is nothing left to free, or until the monotonic clock reaches `until_us`.
pub(super) async fn free_until(core: &NodeCore, until_us: u64) {
    let mut turn = Turn::default();
    let (mut burst_from_us, mut own_us) = (core.mono_us(), 0);
    loop {
        let step = || {
            let began_us = core.mono_us();
            core.lock(Purpose::Upkeep).locked.engine.free_some().then(|| core.mono_us() - began_us)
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
