//! Prepares the value of `--log` for `EnvFilter`.
//!
//! `EnvFilter` treats any word that isn't one of its level names as a target, and then logs nothing else. A word such as
//! `warning` is therefore [`translated`], and [`unknown_words`] are refused.

use tracing::level_filters::LevelFilter;

/// The crate names that are known log targets.
const TARGETS: [&str; 9] =
    ["ringdove", "openraft", "foca", "quinn", "rustls", "tokio", "axum", "hyper", "tracing"];

/// Rewrites a filter for `EnvFilter` by translating level aliases such as `warning`.
pub fn translated(filter: &str) -> String {
    filter.split(',').map(|word| level(word).unwrap_or(word)).collect::<Vec<&str>>().join(",")
}

/// The bare words that are neither levels nor known targets.
pub fn unknown_words(filter: &str) -> impl Iterator<Item = &str> {
    let is_bare = |word: &str| !word.is_empty() && !word.contains(['=', ':', '[', ']', '{', '}']);
    let is_target = |word: &str| TARGETS.iter().any(|target| word.starts_with(target));
    filter.split(',').filter(move |word| is_bare(word) && !is_target(word) && level(word).is_none())
}

/// Translates a level name from Redis, syslog or similar programs to the name that `tracing` uses.
fn level(word: &str) -> Option<&str> {
    Some(match word.trim().to_ascii_lowercase().as_str() {
        "off" | "nothing" | "none" | "silent" => "off",
        "error" | "err" | "fatal" | "critical" | "crit" => "error",
        "warn" | "warning" => "warn",
        "info" | "notice" | "information" | "informational" => "info",
        "debug" | "verbose" => "debug",
        "trace" | "all" => "trace",
        // A log level given as a number.
        _ if !word.is_empty() && word.parse::<LevelFilter>().is_ok() => word,
        _ => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn no_word_silences_the_log_by_mistake() {
        for (filter, expected, unknown) in [
            ("warning", "warn", 0),
            ("VERBOSE", "debug", 0),
            ("Notice,ringdove_server=debug", "info,ringdove_server=debug", 0),
            ("nothing", "off", 0),
            ("3", "3", 0),
            ("ringdove", "ringdove", 0),
            ("my_program=debug", "my_program=debug", 0),
            ("loud", "loud", 1),
            ("warn,loud", "warn,loud", 1),
        ] {
            assert_eq!(
                (&*translated(filter), unknown_words(filter).count()),
                (expected, unknown),
                "{filter}"
            );
        }
    }
}
