//! Gives paused scripts their turns, and kills scripts.

use super::Engine;
use ringdove_core::script::Stopwatch;
use std::sync::Arc;

impl Engine {
    /// Sets the clock that measures how long scripts run. Call this before the first script runs.
    pub fn set_stopwatch(&mut self, stopwatch: Arc<dyn Stopwatch>) {
        self.node.view.edit().stopwatch = stopwatch;
    }
}
