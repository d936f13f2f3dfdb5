//! Runs Redis clients that are programs of their own.

use crate::project::root;
use std::path::PathBuf;
use std::process::{Command, Output, Stdio};

/// The directory of the scripts that use client libraries.
pub fn scripts() -> PathBuf {
    root().join("tests/clients")
}

/// Runs a program without input.
pub fn run(command: &mut Command) -> Output {
    command.stdin(Stdio::null()).output().expect("the program runs")
}

/// Runs a program that must succeed, and returns its output.
#[track_caller]
pub fn content(command: &mut Command) -> String {
    let output = run(command);
    let (out, err) = (String::from_utf8_lossy(&output.stdout), String::from_utf8_lossy(&output.stderr));
    assert!(output.status.success(), "{command:?}: {}\n{out}\n{err}", output.status);
    out.into_owned()
}
