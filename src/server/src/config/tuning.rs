//! The parameters of Redis that have no counterpart in ringdove. Applications and operators' scripts set them, so
//! `CONFIG SET` validates and remembers those that only tune Redis's internals. A parameter that promises protection
//! accepts only the value that describes what ringdove does.

use super::ByteSize;
use ringdove_core::catalog::shared::Values as Remembered;
use ringdove_session::ConfigSetError;

/// The values that a parameter accepts.
#[derive(Clone, Copy, Debug)]
enum Values {
    /// An integer in this inclusive range.
    Integer(i64, i64),
    /// A number of bytes, with an optional unit.
    Size,
    /// `yes` or `no`.
    Switch,
    /// Only the default. The text tells the user why, or what to use instead.
    Fixed(&'static str),
}

const COUNT: Values = Values::Integer(0, i64::MAX);
const POSITIVE: Values = Values::Integer(1, i32::MAX as i64);

/// The name, the default and the accepted values of each parameter.
const PARAMETERS: &[(&str, &str, Values)] = &[
    // Encodings.
    ("hash-max-listpack-entries", "512", COUNT),
    ("hash-max-listpack-value", "64", Values::Size),
    ("hll-sparse-max-bytes", "3000", Values::Size),
    ("list-compress-depth", "0", COUNT),
    ("list-max-listpack-size", "-2", Values::Integer(i32::MIN as i64, i32::MAX as i64)),
    ("set-max-intset-entries", "512", COUNT),
    ("set-max-listpack-entries", "128", COUNT),
    ("set-max-listpack-value", "64", Values::Size),
    ("stream-node-max-bytes", "4096", Values::Size),
    ("zset-max-listpack-entries", "128", COUNT),
    ("zset-max-listpack-value", "64", Values::Size),
    // Background work.
    ("active-defrag-cycle-max", "25", Values::Integer(1, 99)),
    ("active-defrag-cycle-min", "1", Values::Integer(1, 99)),
    ("active-defrag-ignore-bytes", "104857600", Values::Size),
    ("active-defrag-max-scan-fields", "1000", POSITIVE),
    ("active-defrag-threshold-lower", "10", Values::Integer(0, 1_000)),
    ("active-defrag-threshold-upper", "100", Values::Integer(0, 1_000)),
    ("active-expire-effort", "1", Values::Integer(1, 10)),
    ("activedefrag", "no", Values::Switch),
    ("activerehashing", "yes", Values::Switch),
    ("busy-reply-threshold", "5000", COUNT),
    ("dynamic-hz", "yes", Values::Switch),
    ("hz", "10", Values::Integer(1, 500)),
    ("jemalloc-bg-thread", "yes", Values::Switch),
    ("latency-monitor-threshold", "0", COUNT),
    ("latency-tracking", "yes", Values::Switch),
    ("lazyfree-lazy-eviction", "no", Values::Switch),
    ("lazyfree-lazy-expire", "no", Values::Switch),
    ("lazyfree-lazy-server-del", "no", Values::Switch),
    ("lazyfree-lazy-user-del", "no", Values::Switch),
    ("lazyfree-lazy-user-flush", "no", Values::Switch),
    ("maxmemory-eviction-tenacity", "10", Values::Integer(0, 100)),
    ("maxmemory-samples", "5", Values::Integer(1, 64)),
    // Eviction would behave differently with other values.
    ("lfu-decay-time", "1", Values::Fixed("access frequencies always fall by one per minute")),
    ("lfu-log-factor", "10", Values::Fixed("access frequencies always grow at Redis's default rate")),
    // Redis's files.
    ("aof-rewrite-incremental-fsync", "yes", Values::Switch),
    ("aof-use-rdb-preamble", "yes", Values::Switch),
    ("auto-aof-rewrite-min-size", "67108864", Values::Size),
    ("auto-aof-rewrite-percentage", "100", COUNT),
    ("no-appendfsync-on-rewrite", "no", Values::Switch),
    ("rdb-save-incremental-fsync", "yes", Values::Switch),
    ("rdbcompression", "yes", Values::Switch),
    // Writes always stop if the journal fails, and there are no snapshots that could fail.
    ("stop-writes-on-bgsave-error", "yes", Values::Switch),
    // Redis's replication.
    ("repl-backlog-size", "1048576", Values::Size),
    ("repl-backlog-ttl", "3600", COUNT),
    ("repl-disable-tcp-nodelay", "no", Values::Switch),
    ("repl-diskless-sync", "yes", Values::Switch),
    ("repl-diskless-sync-delay", "5", COUNT),
    ("repl-ping-replica-period", "10", POSITIVE),
    ("repl-timeout", "60", POSITIVE),
    ("replica-lazy-flush", "no", Values::Switch),
    // Protections.
    (
        "maxmemory-clients",
        "0",
        Values::Fixed("use --max-work-memory, --max-pipeline-size and --max-subscriber-buffer"),
    ),
    ("min-replicas-to-write", "0", Values::Fixed("use min-copies, which counts the primary too")),
];

/// Calls `visit` with the name and the value of every parameter.
pub(crate) fn visit(remembered: &Remembered, visit: &mut dyn FnMut(&str, &str)) {
    PARAMETERS.iter().for_each(|(name, default, _)| visit(name, remembered.text(name).unwrap_or(default)));
}

/// Validates a value, and returns it in the form that `CONFIG GET` shows.
///
/// # Errors
/// Fails if there is no such parameter, or if it doesn't accept the value.
pub(crate) fn check(name: &str, value: &str) -> Result<String, ConfigSetError> {
    let found = PARAMETERS.iter().find(|(known, ..)| *known == name);
    let &(_, default, values) = found.ok_or(ConfigSetError::Unknown)?;
    let value = match values {
        Values::Integer(min, max) => integer(value, min, max).map(|number| number.to_string()),
        Values::Size => match value.parse() {
            Ok(ByteSize(bytes)) => Ok(bytes.to_string()),
            Err(_) => Err("argument must be a memory value".to_owned()),
        },
        Values::Switch => match value.to_ascii_lowercase() {
            word if word == "yes" || word == "no" => Ok(word),
            _ => Err("argument must be 'yes' or 'no'".to_owned()),
        },
        Values::Fixed(_) if value.eq_ignore_ascii_case(default) => Ok(default.to_owned()),
        Values::Fixed(advice) => Err(format!("ringdove supports only '{default}': {advice}")),
    };
    value.map_err(ConfigSetError::Invalid)
}

/// Parses the value of an integer parameter.
///
/// # Errors
/// The reason that Redis gives for a value that is no integer from `min` to `max`.
pub(crate) fn integer(value: &str, min: i64, max: i64) -> Result<i64, String> {
    match value.parse() {
        Ok(number) if (min..=max).contains(&number) => Ok(number),
        Ok(_) => Err(format!("argument must be between {min} and {max} inclusive")),
        Err(_) => Err("argument couldn't be parsed into an integer".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_are_validated() {
        for (name, default, _) in PARAMETERS {
            assert_eq!(check(name, default).as_deref(), Ok(*default), "{name}");
            assert!(matches!(check(name, "plenty"), Err(ConfigSetError::Invalid(_))), "{name}");
        }
    }

    #[test]
    fn no_protection_is_promised_in_vain() {
        for (name, value) in [("min-replicas-to-write", "2"), ("maxmemory-clients", "1gb")] {
            assert!(check(name, value).is_err(), "{name}");
        }
    }
}
