//! Runs the shell commands of a page of the manual.

use crate::project::{read, root};
use crate::{program, tools};
use std::fmt::Write;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::Path;
use std::process::Command;

/// Programs in the commands that `programs.sh` stands in for.
const PROGRAMS: [&str; 7] = ["ringdove", "redis-cli", "curl", "cargo", "docker", "kubectl", "helm"];

/// Whether this machine has the `programs` that the commands use, and allows network namespaces. If not, reports that the
/// test is skipped.
pub fn can_run(programs: &[&str]) -> bool {
    let mut needed = ["unshare", "ip", "curl", "awk"].iter().chain(programs);
    if needed.any(|program| tools::find(&[program]).is_none()) {
        return false;
    }
    let namespace =
        Command::new("unshare").args(["--map-root-user", "--net", "--pid", "--fork", "true"]).status();
    let is_allowed: bool = namespace.is_ok_and(|status| status.success());
    if !is_allowed {
        tools::missing("network namespaces are not allowed here");
    }
    is_allowed
}

/// The blocks of shell commands of a page.
pub fn blocks(text: &str) -> Vec<&str> {
    text.split("\n```").skip(1).step_by(2).filter_map(|block| block.strip_prefix("sh\n")).collect()
}

/// If a command ends with a comment in quotes, adds a check that the command prints that text. If the comment ends with
/// the name of a node of `ringdove dev`, replaces `PID` by the id of that node's process.
fn checked(line: &str) -> String {
    if let Some((_, number)) = line.rsplit_once(" dev-").filter(|_| line.contains(" PID ")) {
        return line.replace("PID", &format!("$(awk '$1 == \"dev-{number}\" {{ print $NF }}' \"$NODES\"/*)"));
    }
    let expected =
        line.rsplit_once("# \"").and_then(|(command, rest)| Some((command, rest.strip_suffix('"')?)));
    match expected {
        None => line.to_owned(),
        Some((command, expected)) => {
            let command = command.trim_end();
            format!(
                "seen=$({command}); if [ \"$seen\" != '{expected}' ]; then echo \"{expected} is $seen\"; exit 1; fi"
            )
        }
    }
}

/// The commands of a page, as a script for [`run`]. If `cluster` is true, the commands run against the three nodes that
/// the README starts. Otherwise, the nodes that a block starts are killed after that block.
pub fn script(page: &str, cluster: bool) -> String {
    let text: String = read(Path::new(page));
    let blocks = blocks(&text);
    assert!(!blocks.is_empty(), "{page} has no commands");
    let mut script = String::new();
    if cluster && page != "README.md" {
        let readme = read(&root().join("README.md"));
        let start = readme.lines().find(|line| line.contains(" dev --nodes "));
        script += start.expect("the README starts a cluster");
        script += "\n";
    }
    for block in blocks {
        // This test runs in CI, so it must not start CI again. Another test builds the site.
        for line in block.lines().filter(|line| !line.contains(".ci/") && !line.contains("docs/site/")) {
            script += &checked(line);
            script += "\n";
        }
        if !cluster {
            script += "for node in $(ls \"$NODES\"); do kill -9 $node 2>/dev/null || true; done; rm -f \"$NODES\"/*\n";
        }
    }
    script
}

/// Runs the `commands` of a page in one shell, in its own network namespace. Returns what they have printed.
pub fn run(page: &str, commands: &str) -> String {
    let mut script = String::from("set -euo pipefail\nip link set lo up\n");
    for host in 1..=3 {
        let _infallible = writeln!(script, "ip address add 10.0.0.{host}/32 dev lo");
    }
    script += commands;

    let directory = tempfile::tempdir().expect("a directory");
    let at = |name: &str| directory.path().join(name);
    for name in ["bin", "nodes", "work/target/debug", "work/target/release"] {
        fs::create_dir_all(at(name)).expect("a directory");
    }
    let programs = root().join("tests/support/programs.sh");
    PROGRAMS.iter().for_each(|name| symlink(&programs, at("bin").join(name)).expect("a link"));
    for program in ["work/target/debug/ringdove", "work/target/release/ringdove"] {
        symlink(&programs, at(program)).expect("a link");
    }
    symlink(root().join("examples"), at("work/examples")).expect("a link");
    fs::write(at("script"), script).expect("a file");
    let path = std::env::var("PATH").unwrap_or_default();
    let output = Command::new("timeout")
        .args([
            "--signal=KILL",
            "300",
            "unshare",
            "--map-root-user",
            "--net",
            "--pid",
            "--fork",
            "--kill-child",
        ])
        .args(["--mount-proc", "bash"])
        .arg(at("script"))
        .current_dir(at("work"))
        .env("PATH", format!("{}:{path}", at("bin").display()))
        .env("PROGRAM", program::current())
        .env("EXAMPLES", program::build_directory().join("examples"))
        .env("PROJECT", root())
        .env("NODES", at("nodes"))
        .output()
        .expect("timeout runs");
    let printed =
        [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).concat();
    assert!(output.status.success(), "{page}: {}\n{printed}", output.status);
    printed
}
