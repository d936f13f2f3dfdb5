//! The manual: its commands run, its links lead somewhere, and its tables are complete.

use clap::Args;
use ringdove::config::{Change, Settings, change_of};
use ringdove_testkit::permits::permit;
use ringdove_testkit::{program, tools};
use std::collections::BTreeSet;
use std::fmt::Write;
use std::fs;
use std::os::unix::fs::symlink;
use std::path::{Path, PathBuf};
use std::process::Command;

/// Programs in the commands that `manual/programs.sh` stands in for.
const PROGRAMS: [&str; 6] = ["ringdove", "redis-cli", "curl", "cargo", "docker", "kubectl"];
/// If this environment variable is set, the test regenerates the table of settings.
const RECORD: &str = "RINGDOVE_RECORD";

fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR"))
}

fn read(page: &Path) -> String {
    fs::read_to_string(page).unwrap_or_else(|error| panic!("{}: {error}", page.display()))
}

/// The paths of all pages of the manual.
pub fn pages() -> Vec<PathBuf> {
    let directories =
        ["", "docs", "certs", "examples/deploy", ".fuzz"].map(|directory| root().join(directory));
    let files = directories.iter().flat_map(|directory| fs::read_dir(directory).expect("a directory"));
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

/// If a command ends with a comment in quotes, adds a check that the command prints that text.
fn checked(line: &str) -> String {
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
        let start = self::blocks(&readme).into_iter().find(|block| block.contains("RINGDOVE_SEED"));
        script += start.expect("the README starts a cluster");
        script += "\n";
    }
    for block in blocks {
        // This test runs in CI, so it must not start CI again.
        for line in block.lines().filter(|line| !line.contains(".ci/")) {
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
    let needed = ["unshare", "ip", "redis-cli", "redis-server", "curl", "openssl", "pkill"];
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
        "docs/redis.md",
        "docs/scripts.md",
        "docs/transactions.md",
        "docs/operate.md",
        "docs/performance.md",
    ];
    for page in pages() {
        let page = page.strip_prefix(root()).expect("below it").to_str().expect("a text");
        if !blocks(&read(&root().join(page))).is_empty() {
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

#[test]
fn links_lead_somewhere() {
    let mut broken = Vec::new();
    for page in pages() {
        let text = read(&page);
        let links = text.split("](").skip(1).filter_map(|rest| rest.split(')').next());
        for link in links.filter(|link| !link.contains("://")) {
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

/// The table of all settings, by the headings of `ringdove node --help`.
fn settings() -> String {
    let command = Settings::augment_args(clap::Command::new("node"));
    let mut text = String::new();
    let mut last = String::new();
    for argument in command.get_arguments() {
        let heading = argument.get_help_heading().unwrap_or_default();
        if last != heading {
            last = heading.to_owned();
            let _infallible = write!(
                text,
                "\n**{heading}**\n\n| setting | default | meaning | changed by |\n|---|---|---|---|\n"
            );
        }
        let flag = argument.get_long().expect("a flag");
        let help = argument.get_help().expect("a text").to_string().replace('|', "\\|");
        let (help, default) = match help.rsplit_once(" [default: ") {
            Some((help, default)) => (help.to_owned(), default.trim_end_matches(']').to_owned()),
            None => (help, String::new()),
        };
        let change = match change_of(&flag.replace('-', "_")) {
            Change::Restart => "a restart".to_owned(),
            Change::AtNode(name) => format!("`{name}`, at each node"),
            Change::AtCluster(name) => format!("`{name}`, at any node"),
            Change::File => "file".to_owned(),
            Change::Never => "nothing".to_owned(),
        };
        let _infallible = writeln!(text, "| `{flag}` | {default} | {help} | {change} |");
    }
    text
}

#[test]
fn settings_are_listed() {
    let (begin, end) = ("<!-- settings:begin -->\n", "\n<!-- settings:end -->");
    let page = root().join("docs/configuration.md");
    let text = read(&page);
    let (before, rest) = text.split_once(begin).expect("a mark");
    let (listed, after) =
        rest.split_once(end).or_else(|| Some(("", rest.strip_prefix(end.trim_start())?))).expect("a mark");
    let settings = settings();
    if std::env::var_os(RECORD).is_some() {
        return fs::write(&page, format!("{before}{begin}{settings}{end}{after}"))
            .expect("the page can be written");
    }
    assert!(
        listed == settings,
        "docs/configuration.md is old: {RECORD}=1 cargo test --test it settings_are_listed writes it"
    );
}

#[test]
fn messages_are_listed() {
    let source = read(&root().join("src/engine/src/message.rs"));
    let (_, body) = source.split_once("pub enum Message<'a> {").expect("the messages");
    let (body, _) = body.split_once("\n}").expect("their end");
    let variants = body.lines().filter_map(|line| line.strip_prefix("    "));
    let variants = variants.filter(|line| line.starts_with(|c: char| c.is_ascii_uppercase()));
    let variants: BTreeSet<&str> = variants.filter_map(|line| line.split([' ', '(', ',']).next()).collect();
    assert!(variants.len() > 20, "{variants:?}");
    let page = read(&root().join("docs/replication.md"));
    let missing: Vec<_> = variants.iter().filter(|name| !page.contains(&format!("`{name}`"))).collect();
    assert!(missing.is_empty(), "docs/replication.md lacks {missing:?}");
}
