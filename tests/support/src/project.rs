//! The project's own files: its source code, and the pages of its manual.

use std::fs;
use std::path::{Path, PathBuf};

/// The project's top directory.
pub fn root() -> &'static Path {
    Path::new(env!("CARGO_MANIFEST_DIR")).ancestors().nth(2).expect("this package is in tests/support")
}

/// The text of a file. A relative path begins at the [`root`].
pub fn read(file: &Path) -> String {
    fs::read_to_string(root().join(file)).unwrap_or_else(|error| panic!("{}: {error}", file.display()))
}

/// All Rust files below `directory`, relative to the project.
pub fn rust_files(directory: &str) -> Vec<PathBuf> {
    let mut found = Vec::new();
    let mut directories = vec![root().join(directory)];
    while let Some(directory) = directories.pop() {
        let Ok(entries) = fs::read_dir(&directory) else { continue };
        for entry in entries {
            let path = entry.expect("a directory").path();
            if path.file_name().is_some_and(|name| name == "target" || name == "node_modules") {
                continue;
            } else if path.is_dir() {
                directories.push(path);
            } else if path.extension().is_some_and(|extension| extension == "rs") {
                found.push(path.strip_prefix(root()).expect("below the project").to_owned());
            }
        }
    }
    assert!(!found.is_empty(), "{directory} has no code");
    found.sort();
    found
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

/// The name by which a heading is linked.
pub fn anchor(heading: &str) -> String {
    let kept = heading.trim().to_lowercase();
    let kept = kept.chars().filter(|c| c.is_alphanumeric() || matches!(c, ' ' | '-' | '_'));
    kept.map(|c| if c == ' ' { '-' } else { c }).collect()
}

/// The targets of the links of a page, except for those to other sites.
pub fn links(text: &str) -> impl Iterator<Item = &str> {
    text.split("](").skip(1).filter_map(|rest| rest.split(')').next()).filter(|link| !link.contains("://"))
}
