//! Cargo compiles a crate once for each set of features.

use ringdove_testkit::project::root;
use std::collections::BTreeSet;
use std::process::Command;

/// Each package of the workspace's build, with its features.
fn packages(kinds_of_dependencies: &str) -> BTreeSet<String> {
    let output = Command::new(env!("CARGO"))
        .args([
            "tree",
            "--frozen",
            "--prefix",
            "none",
            "--format",
            "{p} {f}",
            "--edges",
            kinds_of_dependencies,
        ])
        .current_dir(root())
        .output()
        .expect("cargo runs");
    assert!(output.status.success(), "{output:?}");
    String::from_utf8_lossy(&output.stdout)
        .lines()
        .map(|line| line.trim_end_matches(" (*)").to_owned())
        .collect()
}

/// Otherwise `cargo run --example` and `cargo test` would compile crates again that `cargo run` has compiled.
#[test]
fn dev_dependencies_add_no_feature_to_the_crates_of_the_program() {
    let (program, tests) = (packages("normal,build"), packages("normal,build,dev"));
    assert!(program.iter().any(|line| line.starts_with("tokio ")), "{program:#?}");
    let changed: Vec<_> = program.difference(&tests).collect();
    assert!(changed.is_empty(), "enable the further features in tests/support/Cargo.toml: {changed:#?}");
}
