//! The manual: its commands run, its links lead somewhere, and its reference pages are current.

mod commands;
mod generated;
mod http;
mod metrics;
mod settings;
mod site;

use ringdove_testkit::permits::permit;
use ringdove_testkit::{program, tools};
use std::fmt::Write;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Programs in the commands that `manual/programs.sh` stands in for.
const PROGRAMS: [&str; 7] = ["ringdove", "redis-cli", "curl", "cargo", "docker", "kubectl", "helm"];

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn read(page: &Path) -> String {
    fs::read_to_string(page).unwrap_or_else(|error| panic!("{}: {error}", page.display()))
}

/// The paths of all pages of the manual.
pub fn pages() -> Vec<PathBuf> {
    let directories = [
        "",
        "docs",
        "benches",
        "certs",
        "examples/deploy",
        "examples/queue_failover",
        "tests",
        "tests/clients",
        "tests/model",
        ".fuzz",
    ];
    let files =
        directories.iter().flat_map(|directory| fs::read_dir(root().join(directory)).expect("a directory"));
    let mut pages: Vec<PathBuf> = files.map(|file| file.expect("a file").path()).collect();
    pages.retain(|page| page.extension().is_some_and(|extension| extension == "md"));
    pages.sort();
    assert!(pages.len() > 12, "{pages:?}");
    pages
}

/// The blocks of shell commands of a page.
fn blocks(text: &str) -> Vec<&str> {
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

/// Runs all commands of a page in one shell, in its own network namespace. If `cluster` is true, the commands run against
/// the three nodes that the README starts. Otherwise, the nodes that a block starts are killed after that block.
fn run(page: &str, cluster: bool) {
    let text = read(&root().join(page));
    let blocks = blocks(&text);
    assert!(!blocks.is_empty(), "{page} has no commands");
    let mut script = String::from("set -euo pipefail\nip link set lo up\n");
    for host in 1..=3 {
        let _infallible = writeln!(script, "ip address add 10.0.0.{host}/32 dev lo");
    }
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

    let directory = tempfile::tempdir().expect("a directory");
    let at = |name: &str| directory.path().join(name);
    for name in ["bin", "nodes", "work/target/quick", "work/target/release"] {
        fs::create_dir_all(at(name)).expect("a directory");
    }
    let programs = root().join("tests/it/manual/programs.sh");
    PROGRAMS.iter().for_each(|name| symlink(&programs, at("bin").join(name)).expect("a link"));
    for program in ["work/target/quick/ringdove", "work/target/release/ringdove"] {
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
        .env("PROJECT", root())
        .env("NODES", at("nodes"))
        .output()
        .expect("timeout runs");
    let printed =
        [output.stdout, output.stderr].map(|bytes| String::from_utf8_lossy(&bytes).into_owned()).concat();
    assert!(output.status.success(), "{page}: {}\n{printed}", output.status);
}

#[test]
fn commands_run() {
    let needed = ["unshare", "ip", "redis-cli", "redis-server", "curl", "openssl", "awk", "pkill"];
    if needed.iter().any(|program| tools::find(&[program]).is_none()) {
        return;
    }
    let namespace =
        Command::new("unshare").args(["--map-root-user", "--net", "--pid", "--fork", "true"]).status();
    if !namespace.is_ok_and(|status| status.success()) {
        return tools::missing("networks of one's own are not allowed here");
    }
    let _permit = permit();
    let on_a_cluster = [
        "README.md",
        "docs/start.md",
        "docs/redis.md",
        "docs/scripts.md",
        "docs/transactions.md",
        "docs/operate.md",
        "docs/performance.md",
    ];
    for page in pages() {
        let page = page.strip_prefix(root()).expect("below it").to_str().expect("a text");
        // The commands of these pages need other people's programs.
        let is_skipped = page.starts_with("examples/queue_failover/") || page.starts_with("tests/");
        if !is_skipped && !blocks(&read(&root().join(page))).is_empty() {
            run(page, on_a_cluster.contains(&page));
        }
    }
}

/// The name by which a heading is linked.
fn anchor(heading: &str) -> String {
    let kept = heading.trim().to_lowercase();
    let kept = kept.chars().filter(|c| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_'));
    kept.map(|c| if c == ' ' { '-' } else { c }).collect()
}

/// The targets of the links of a page, except for those to other sites.
fn links(text: &str) -> impl Iterator<Item = &str> {
    text.split("](").skip(1).filter_map(|rest| rest.split(')').next()).filter(|link| !link.contains("://"))
}

#[test]
fn links_lead_somewhere() {
    let mut broken = Vec::new();
    for page in pages() {
        let text = read(&page);
        for link in links(&text) {
            let (file, heading) =
                link.split_once('#').map_or((link, None), |(file, heading)| (file, Some(heading)));
            let target = if file.is_empty() { page.clone() } else { page.with_file_name(file) };
            let is_there = match heading {
                None => target.exists(),
                Some(heading) => {
                    let text = fs::read_to_string(&target).unwrap_or_default();
                    let headings = text.lines().filter(|line| line.starts_with('#'));
                    headings.map(|line| anchor(line.trim_start_matches('#'))).any(|anchor| anchor == heading)
                }
            };
            if !is_there {
                broken.push(format!("{}: {link}", page.display()));
            }
        }
    }
    assert!(broken.is_empty(), "{broken:#?}");
}
