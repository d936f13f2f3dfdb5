//! Tells the operator about scripts that fail with `CROSSSLOT`. Some client libraries hide that error, and then work
//! incorrectly.

use ringdove_commands::command::CrossSlotScript;

/// The log names at most one script in this time.
const LOG_EVERY_US: u64 = 60_000_000;

/// The scripts that have failed with `CROSSSLOT` on this node.
#[derive(Default)]
pub(crate) struct CrossSlotScripts {
    /// The last script, and the time of its failure on the boot-time clock.
    pub latest: Option<(CrossSlotScript, u64)>,
    silent_until_us: u64,
}

impl CrossSlotScripts {
    pub fn note(&mut self, failed: CrossSlotScript, now_us: u64) {
        if now_us >= self.silent_until_us {
            self.silent_until_us = now_us + LOG_EVERY_US;
            tracing::warn!(
                script = %failed.script,
                "a script failed, and its client library may hide the error (logged once a minute): {}",
                failed.error
            );
        }
        self.latest = Some((failed, now_us));
    }
}
