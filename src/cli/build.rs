//! Tells the program which commit it is built from.

use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-env-changed=RINGDOVE_COMMIT");
    let given = std::env::var("RINGDOVE_COMMIT").ok().filter(|commit| is_commit(commit));
    let commit = given.or_else(packed).or_else(checked_out);
    println!("cargo::rustc-env=RINGDOVE_COMMIT={}", commit.as_deref().unwrap_or("unknown"));
}

/// The commit that `cargo package` noted.
fn packed() -> Option<String> {
    let note = std::fs::read_to_string(".cargo_vcs_info.json").ok()?;
    let (_, rest) = note.split_once("\"sha1\"")?;
    rest.split('"').nth(1).filter(|commit| is_commit(commit)).map(short)
}

/// The commit of the working tree. Programs for development don't name it: they would be built again for each commit.
fn checked_out() -> Option<String> {
    if std::env::var("PROFILE").as_deref() != Ok("release") {
        return Some("unknown (a development build)".to_owned());
    }
    // Another repository may be around an unpacked archive.
    if !Path::new("../../.git").exists() {
        return None;
    }
    let git = |words: &[&str]| {
        let output = Command::new("git").args(words).output().ok()?;
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
    };
    // It grows with each commit, and in linked working trees lies elsewhere.
    if let Some(log) = git(&["rev-parse", "--git-path", "logs/HEAD"]).filter(|log| Path::new(log).exists()) {
        println!("cargo::rerun-if-changed={log}");
    }
    git(&["rev-parse", "HEAD"]).filter(|commit| is_commit(commit)).map(short)
}

fn is_commit(text: &str) -> bool {
    text.len() >= 7 && text.bytes().all(|byte| byte.is_ascii_hexdigit())
}

fn short(commit: impl AsRef<str>) -> String {
    commit.as_ref().chars().take(12).collect()
}
