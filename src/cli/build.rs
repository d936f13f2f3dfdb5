//! Sets `RINGDOVE_COMMIT` to the commit that the program is built from.

use std::path::Path;
use std::process::Command;

fn main() {
    println!("cargo::rerun-if-changed=build.rs");
    println!("cargo::rerun-if-env-changed=RINGDOVE_COMMIT");
    let given = std::env::var("RINGDOVE_COMMIT").ok().filter(|commit| is_commit(commit));
    let commit = given.or_else(packed).or_else(checked_out);
    println!("cargo::rustc-env=RINGDOVE_COMMIT={}", commit.as_deref().unwrap_or("unknown"));
}

/// The commit that `cargo package` recorded in the crate archive.
fn packed() -> Option<String> {
    let note = std::fs::read_to_string(".cargo_vcs_info.json").ok()?;
    let (_, rest) = note.split_once("\"sha1\"")?;
    rest.split('"').nth(1).filter(|commit| is_commit(commit)).map(short)
}

/// The commit of the working tree. Development builds omit it, because every commit would otherwise trigger a rebuild.
fn checked_out() -> Option<String> {
    if std::env::var("PROFILE").as_deref() != Ok("release") {
        return Some("unknown (a development build)".to_owned());
    }
    // An unpacked source archive may be inside an unrelated Git repository.
    if !Path::new("../../.git").exists() {
        return None;
    }
    let git = |words: &[&str]| {
        let output = Command::new("git").args(words).output().ok()?;
        output.status.success().then(|| String::from_utf8_lossy(&output.stdout).trim().to_owned())
    };
    // The reflog changes with each commit. Ask Git for its path, which is different in a linked worktree.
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
