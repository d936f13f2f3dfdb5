//! The pages for users describe the present version. Levels of the protocol and other versions of ringdove belong in
//! `docs/upgrades.md`, and in the pages on how ringdove works and how it is developed.

use ringdove_testkit::project::{links, read};
use std::path::Path;

/// The part of `docs/SUMMARY.md` whose pages may name levels and versions.
const EXEMPT_PART: &str = "How it works";
/// The beginnings of the links in `docs/SUMMARY.md` to further such pages.
const EXEMPT_PAGES: [&str; 5] =
    ["upgrades.md", "../CHANGELOG.md", "../CONTRIBUTING.md", "../tests/", "../.fuzz/"];

/// The references, each with the beginning of the name of a setting, a field or a metric whose subject is the level. A line with that
/// name may speak of the level, but not of a particular one.
const SUBJECTS: [(&str, &str); 3] =
    [("configuration.md", "`hold-level`"), ("http.md", "| `level"), ("metrics.md", "| `ringdove_level`")];

/// The pages for users, relative to `docs`.
fn pages_for_users(summary: &str) -> Vec<&str> {
    let parts = summary.split("\n# ").filter(|part| !part.starts_with(EXEMPT_PART));
    parts.flat_map(links).filter(|page| !EXEMPT_PAGES.iter().any(|exempt| page.starts_with(exempt))).collect()
}

/// The versions that have a heading in the changelog.
fn releases(changelog: &str) -> Vec<&str> {
    changelog.lines().filter_map(|line| line.strip_prefix("## ")?.split(' ').next()).collect()
}

/// The words of `text` in lower case, each with its line. A version, an address and the target of a link are one word each.
fn words(text: &str) -> Vec<(String, &str)> {
    let is_separator = |c: char| !c.is_alphanumeric() && !".-#'".contains(c);
    let mut found: Vec<(String, &str)> = Vec::new();
    for line in text.lines() {
        let words = line.split(is_separator).map(|word| word.trim_start_matches('-').to_lowercase());
        found.extend(words.filter(|word| !word.is_empty()).map(|word| (word, line)));
    }
    found
}

/// The lines of the page `name` that name a level or one of the `releases`. The word "level" alone is no such mention, because logs and
/// nested values have levels too.
fn mentions<'a>(name: &str, text: &'a str, releases: &[&str]) -> Vec<&'a str> {
    let words: Vec<(String, &str)> = words(text);
    let is_series = |word: &str| {
        releases.iter().any(|release| release.rsplit_once('.').is_some_and(|(series, _)| series == word))
    };
    let mut found: Vec<&str> = Vec::new();
    let mut previous: &str = "";
    for (whole, line) in &words {
        let word: &str = whole.trim_end_matches('.');
        let is_subject: bool = SUBJECTS.iter().any(|&(page, subject)| page == name && line.contains(subject));
        let is_mention: bool = match (previous, word) {
            ("level" | "levels", _) if word.len() == 1 && word.parse::<u8>().is_ok() => true,
            ("ringdove" | "version" | "versions" | "release" | "releases", _) if is_series(word) => true,
            ("earlier" | "older" | "previous", "release" | "releases") => true,
            ("feature" | "protocol" | "cluster's", "level" | "levels") | (_, "hold-level") => !is_subject,
            _ => releases.contains(&word) || (word.starts_with("upgrades.md#") && word.contains("level")),
        };
        if is_mention && found.last() != Some(line) {
            found.push(line);
        }
        // A full stop stays, so that no phrase spans two sentences.
        previous = whole;
    }
    found
}

#[test]
fn pages_for_users_name_no_level_and_no_version() {
    let summary: String = read(Path::new("docs/SUMMARY.md"));
    let changelog: String = read(Path::new("CHANGELOG.md"));
    let (pages, releases) = (pages_for_users(&summary), releases(&changelog));
    assert!(pages.contains(&"../README.md") && pages.contains(&"http.md"), "{pages:?}");
    assert!(releases.contains(&"0.1.0") && releases.contains(&env!("CARGO_PKG_VERSION")), "{releases:?}");
    let mut found: Vec<String> = Vec::new();
    for page in pages {
        let text: String = read(&Path::new("docs").join(page));
        found.extend(mentions(page, &text, &releases).iter().map(|line| format!("docs/{page}: {line}")));
    }
    assert!(found.is_empty(), "move these statements to docs/upgrades.md:\n{}", found.join("\n"));
}

#[test]
fn mentions_are_found() {
    let count = |name: &str, text: &str| -> usize { mentions(name, text, &["0.4.0", "0.5.0"]).len() };
    for text in [
        "Routine work evicts nothing from level\n6 on.",
        "Below [level](upgrades.md#levels) 7, keys last longer.",
        "A node of 0.4.0.",
        "This needs version 0.5 or later.",
        "A cluster that an earlier release has formed",
        "A cluster that formed with `--hold-level`",
        "| `level` | The feature level |",
    ] {
        assert_eq!(count("redis.md", text), 1, "{text}");
    }
    for text in
        ["200 levels of nesting", "It takes 0.4 s at 10.0.4.0.", "mlua 0.12.2", "Set the log level. 2 nodes"]
    {
        assert_eq!(count("redis.md", text), 0, "{text}");
    }
    assert_eq!(count("http.md", "| `level` | The feature level |"), 0);
    assert_eq!(count("http.md", "| `level` | Absent below level 3 |\n| `node` | Has a feature level |"), 2);
}
