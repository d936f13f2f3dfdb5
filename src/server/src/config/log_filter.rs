//! Prepares the value of `--log` for `EnvFilter`.
//!
//! `EnvFilter` treats any word that isn't one of its level names as a target, and then logs nothing else. [`translated`]
//! prevents a word such as `warning` from silencing the log.
//!
//! A log target is a module path, so it changes when a module moves. [`with_current_targets`] keeps filters working that
//! were written for version 0.1, which was a single crate.

use ringdove_core::sort;
use tracing::level_filters::LevelFilter;

/// The crate names that are known log targets.
const TARGETS: [&str; 9] =
    ["ringdove", "openraft", "foca", "quinn", "rustls", "tokio", "axum", "hyper", "tracing"];

/// The log targets of version 0.1, without their prefix `ringdove::`, and the current targets of the same code. Extend
/// this table when you move or rename a module that logs.
const MOVED_TARGETS: &[(&str, &str)] = &[
    // Targets match by prefix, so `ringdove_cli` without the colons would also select `ringdove_client`.
    ("cli::", "ringdove_cli::"),
    ("client", "ringdove_client::client"),
    ("client::subscribing", "ringdove_client::client::pubsub"),
    ("drivers::journal", "ringdove_server::journal"),
    ("drivers::journal::folder", "ringdove_server::journal::directory"),
    ("drivers::journal::folder", "ringdove_server::journal::fingerprint"),
    ("drivers::journal::syncing", "ringdove_server::journal::syncer"),
    ("drivers::journal::writing", "ringdove_server::journal::writer"),
    ("drivers::journal::writing", "ringdove_server::journal::compactor"),
    ("drivers::node", "ringdove_server::node"),
    ("drivers::node::agreed", "ringdove_server::node::raft_tasks"),
    ("drivers::node::journaling", "ringdove_server::node::persistence"),
    ("drivers::quic", "ringdove_server::quic"),
    ("drivers::quic", "ringdove_client::quic"),
    ("drivers::raft", "ringdove_server::raft"),
    ("embed", "ringdove_server::embed"),
    ("engine", "ringdove_engine"),
    ("engine", "ringdove_commands"),
    ("engine", "ringdove_core"),
    ("engine::controller::salvage", "ringdove_engine::controller::recovery"),
    ("engine::interface::installing", "ringdove_engine::interface::tables"),
    ("engine::node::completing", "ringdove_engine::node::recovery"),
    ("engine::node::installing", "ringdove_engine::node::tables"),
    ("engine::node::joining", "ringdove_engine::node::join"),
    ("engine::node::leaving", "ringdove_engine::node::departure"),
    ("engine::node::returning", "ringdove_engine::node::recovery"),
    ("engine::node::surviving", "ringdove_engine::node::takeover"),
    ("engine::partition::primary::reign", "ringdove_engine::partition::primary::promotion"),
    ("engine::partition::snapshot::sending", "ringdove_engine::partition::snapshot::sender"),
    ("engine::store", "ringdove_store"),
];

/// Adds directives with the current targets for each directive that names a target of version 0.1. The plain target
/// `ringdove` needs no translation, because it is a prefix of the names of all our crates.
pub fn with_current_targets(filter: &str) -> String {
    let mut old_directives: Vec<(&str, &str)> = filter
        .split(',')
        .filter_map(|directive| directive.strip_prefix("ringdove::"))
        .map(|directive| directive.split_at(directive.find(['=', '[']).unwrap_or(directive.len())))
        .collect();
    // If two directives have the same target, `EnvFilter` uses the last one. The more specific old target must win, and
    // a directive that already names the current target must win over both.
    sort::by_key(&mut old_directives, |(target, _)| target.len());
    let added = old_directives
        .into_iter()
        .flat_map(|(target, rest)| current_targets(target).into_iter().map(move |current| current + rest));
    added.chain([filter.to_owned()]).collect::<Vec<_>>().join(",")
}

/// The current targets of the modules whose old path began with `ringdove::` and `prefix`.
fn current_targets(prefix: &str) -> Vec<String> {
    let mut targets: Vec<String> = MOVED_TARGETS
        .iter()
        .filter_map(|(old, current)| match prefix.strip_prefix(old) {
            Some(submodule) => Some(format!("{current}{submodule}")),
            None => old.starts_with(prefix).then(|| (*current).to_owned()),
        })
        .collect();
    // Drop a target if a shorter one covers it. The longer target would take precedence over other directives.
    sort::by(&mut targets, Ord::cmp);
    targets.dedup_by(|longer, shorter| longer.starts_with(shorter.as_str()));
    targets
}

/// Rewrites a filter for `EnvFilter` by translating level aliases such as `warning`. Unknown words are kept, because
/// they may be targets of an embedding program. If the filter has an unknown word but no level, `info` is added as the
/// default level.
pub fn translated(filter: &str) -> String {
    let mut directives: Vec<&str> = filter.split(',').map(|word| level(word).unwrap_or(word)).collect();
    if unknown_words(filter).next().is_some() && !filter.split(',').any(|word| level(word).is_some()) {
        directives.insert(0, "info");
    }
    directives.join(",")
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
    use std::path::Path;
    use tracing::Level;
    use tracing_subscriber::EnvFilter;

    /// Returns the labels of the sample modules for which `filter` enables debug messages.
    fn debug_modules(filter: &str) -> String {
        let filter = EnvFilter::try_new(with_current_targets(&translated(filter))).unwrap();
        let _guard =
            tracing::subscriber::set_default(tracing_subscriber::fmt().with_env_filter(filter).finish());
        macro_rules! enabled {
            ($($label:literal => $target:literal,)*) => {
                [$(tracing::enabled!(target: $target, Level::DEBUG).then_some($label)),*]
            };
        }
        let labels = enabled! {
            "cli" => "ringdove_cli::node",
            "client" => "ringdove_client::client::pubsub",
            "transport" => "ringdove_client::quic::transport",
            "mesh" => "ringdove_server::quic::mesh",
            "raft" => "ringdove_server::node::raft_tasks",
            "embed" => "ringdove_server::embed",
            "departure" => "ringdove_engine::node::departure",
            "partition" => "ringdove_engine::partition",
            "store" => "ringdove_store::arena",
            "quinn" => "quinn::endpoint",
        };
        labels.into_iter().flatten().collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn filters_of_version_0_1_select_the_same_code() {
        for (filter, expected) in [
            ("info", ""),
            ("ringdove=debug", "cli client transport mesh raft embed departure partition store"),
            ("ringdove::engine", "departure partition store"),
            ("ringdove::engine::store=debug", "store"),
            ("ringdove::engine::node::leaving=debug", "departure"),
            ("info,ringdove::drivers=debug", "transport mesh raft"),
            ("ringdove::drivers::quic=debug", "transport mesh"),
            ("ringdove::drivers::quic::transport=debug", "transport"),
            ("ringdove::drivers::node::agreed=debug", "raft"),
            ("ringdove::embed=debug,quinn=debug", "embed quinn"),
            ("ringdove::client=debug", "client"),
            ("ringdove::client::subscribing=debug", "client"),
            ("ringdove::cli::node=debug", "cli"),
            // `ringdove::cli` is also a prefix of `ringdove::client`.
            ("ringdove::cli=debug", "cli client"),
            ("ringdove::unknown=debug", ""),
            // The more specific directive wins, wherever it is in the filter.
            ("ringdove::drivers::quic=warn,ringdove::drivers=debug", "raft"),
            ("ringdove::engine::node=off,ringdove::engine=debug", "partition store"),
            ("ringdove_engine::node=debug,ringdove_store=debug,ringdove::engine=warn", "departure store"),
        ] {
            assert_eq!(debug_modules(filter), expected, "{filter}");
        }
    }

    #[test]
    fn span_conditions_are_kept() {
        assert_eq!(
            with_current_targets("ringdove::embed[call{id=1}]=trace"),
            "ringdove_server::embed[call{id=1}]=trace,ringdove::embed[call{id=1}]=trace"
        );
    }

    #[test]
    fn every_current_target_is_a_module_of_the_workspace() {
        for (_, target) in MOVED_TARGETS {
            let path = target.trim_start_matches("ringdove_").replacen("::", "/src/", 1).replace("::", "/");
            let path = Path::new(env!("CARGO_MANIFEST_DIR")).with_file_name(path);
            assert!(path.is_dir() || path.with_extension("rs").is_file(), "{target} has moved");
        }
    }

    #[test]
    fn no_word_silences_the_log_by_mistake() {
        for (filter, expected, unknown) in [
            ("warning", "warn", 0),
            ("VERBOSE", "debug", 0),
            ("Notice,ringdove::drivers=debug", "info,ringdove::drivers=debug", 0),
            ("nothing", "off", 0),
            ("3", "3", 0),
            ("ringdove", "ringdove", 0),
            ("my_program=debug", "my_program=debug", 0),
            ("loud", "info,loud", 1),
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
