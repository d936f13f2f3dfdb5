//! Environment variables with which tests change the behaviour of a node.
//!
//! Only builds with debug assertions or with the feature `testing` read them. Debug assertions are enough, so that
//! `cargo run`, the examples and the tests can share one build of this crate. The names avoid the prefix `RINGDOVE_`,
//! which belongs to the settings.

/// Whether this build reads the variables.
pub const ENABLED: bool = cfg!(any(debug_assertions, feature = "testing"));

/// Sets the wait before the cluster's level rises, in milliseconds.
pub const LEVEL_AFTER_MS: &str = "DOVE_TEST_LEVEL_AFTER_MS";
/// Stops the stopwatch of scripts and of the scheduler, so that their slices do not end early under a profiler.
pub const STOPPED_STOPWATCH: &str = "DOVE_TEST_STOPPED_STOPWATCH";
/// Makes a killed process lose what a power cut would.
pub const UNSYNCED_IN_PROCESS: &str = "DOVE_TEST_UNSYNCED_IN_PROCESS";

/// The value of one of these variables, if it is set and this build reads it.
pub(crate) fn value(name: &str) -> Option<String> {
    if ENABLED { std::env::var(name).ok() } else { None }
}
