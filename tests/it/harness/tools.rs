//! External programs that some tests need.

use std::path::PathBuf;

/// The path of the first of `programs` that is installed. If there is none, prints that the test is
/// skipped.
///
/// # Panics
/// If none is installed and `RINGDOVE_REQUIRE_CLIENTS=1`.
#[track_caller]
pub fn find(programs: &[&str]) -> Option<PathBuf> {
    let found = find_optional(programs);
    if found.is_none() {
        missing(&format!("{} is not installed", programs.join(" or ")));
    }
    found
}

/// Like `find`, but silent, for programs that even CI may lack.
pub fn find_optional(programs: &[&str]) -> Option<PathBuf> {
    let path = std::env::var_os("PATH").unwrap_or_default();
    programs
        .iter()
        .flat_map(|program| std::env::split_paths(&path).map(move |directory| directory.join(program)))
        .find(|candidate| candidate.is_file())
}

/// Prints that the test is skipped, and why.
///
/// # Panics
/// If `RINGDOVE_REQUIRE_CLIENTS=1`.
#[track_caller]
pub fn missing(reason: &str) {
    let required = std::env::var("RINGDOVE_REQUIRE_CLIENTS").is_ok_and(|value| value == "1");
    assert!(!required, "{reason}");
    eprintln!("SKIPPED: {reason}");
}
