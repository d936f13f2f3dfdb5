//! Applies `CONFIG SET` to a `NodeConfig`. Values are parsed and validated as they are at startup, except that a tiny
//! memory limit causes only a warning.

use crate::config::tuning::{Tuning, integer};
use crate::config::{
    Bounded, ByteSize, Change, Conflict, MasterNames, NodeConfig, Password, Switch, change_of, removed,
};
use ringdove_core::sort;
use ringdove_core::table::REPLICAS_MAX;
use ringdove_session::{ConfigSetError, STREAM_BLOCK_LEN};
use std::collections::BTreeSet;
use std::time::Duration;

/// The value of [`STREAM_BLOCK_LEN`] among `parameters`, if it is there and valid.
pub fn stream_block_len(parameters: &[(&str, &str)]) -> Option<u32> {
    parameters.iter().find(|(name, _)| name.eq_ignore_ascii_case(STREAM_BLOCK_LEN))?.1.parse().ok()
}

/// The parameters that a node's own settings determine, so that the values which the cluster stores don't apply.
pub fn pinned(config: &NodeConfig) -> BTreeSet<String> {
    let default = NodeConfig::default();
    // A program that embeds a node sets fields instead of giving settings.
    let fields = [
        ("max_memory", config.memory_bytes_max != default.memory_bytes_max),
        ("eviction", config.eviction != default.eviction),
        ("announce_mode", config.announce_mode != default.announce_mode),
        ("resp_redirect", config.resp_redirect),
        ("local_keyspace", config.local_keyspace),
        ("split_transactions", config.split_transactions),
        ("idle_timeout", config.idle_timeout != default.idle_timeout),
        ("tcp_keepalive", config.tcp_keepalive != default.tcp_keepalive),
        ("sentinel_name", config.sentinel.names != default.sentinel.names),
        ("slowlog_log_slower_than", config.redis_parameters.slowlog_log_slower_than.is_some()),
        ("slowlog_max_len", config.redis_parameters.slowlog_max_len.is_some()),
    ];
    let changed = fields.into_iter().filter_map(|(key, differs)| differs.then_some(key));
    let parameter =
        |key| if let Change::AtNode(name) = change_of(key) { Some(name.to_owned()) } else { None };
    config.given_keys.iter().copied().chain(changed).filter_map(parameter).collect()
}

/// Changes parameters, named as in Redis, and checks the resulting configuration.
///
/// # Errors
/// Returns the index of the offending parameter and the error. `config` and `tuning` may have been partly changed.
pub fn change(
    config: &mut NodeConfig,
    tuning: &mut Tuning,
    parameters: &[(&str, &str)],
) -> Result<(), (usize, ConfigSetError)> {
    let mut indices: Vec<usize> = (0..parameters.len()).collect();
    // Apply `min-copies` last, because setting `replicas` may adjust it, and an explicit value must win.
    sort::by_key(&mut indices, |&index| parameters[index].0.eq_ignore_ascii_case("min-copies"));
    let mut conflict = None;
    for index in indices {
        let (name, value) = parameters[index];
        change_one(config, tuning, name, value).map_err(|refusal| (index, refusal))?;
        // Remember a conflict instead of failing at once, because a later parameter may resolve it.
        let since = conflict.map_or(index, |(since, _)| since);
        conflict = config.check_at_runtime().err().map(|Conflict { reason, .. }| (since, reason));
    }
    conflict.map_or(Ok(()), |(index, reason)| Err((index, ConfigSetError::Invalid(reason))))
}

fn change_one(
    config: &mut NodeConfig,
    tuning: &mut Tuning,
    name: &str,
    value: &str,
) -> Result<(), ConfigSetError> {
    let invalid = |reason: &str| ConfigSetError::Invalid(reason.to_owned());
    let is_on = || match value.parse() {
        Ok(Switch(is_on)) => Ok(is_on),
        Err(_) => Err(invalid("argument must be 'yes' or 'no'")),
    };
    let copies = || match value.parse() {
        Ok(Bounded::<1, { REPLICAS_MAX as u32 }>(count)) => Ok(count as u8),
        Err(_) => Err(invalid("argument must be a number from 1 to 8")),
    };
    let seconds = || match integer(value, 0, i32::MAX.into()) {
        Ok(seconds) => Ok(Duration::from_secs(seconds as u64)),
        Err(reason) => Err(ConfigSetError::Invalid(reason)),
    };
    match name.to_ascii_lowercase().as_str() {
        "maxmemory" if value.eq_ignore_ascii_case("default") => config.set_memory_limit(None),
        "maxmemory" => {
            let ByteSize(bytes) = value.parse().map_err(|_| invalid("argument must be a memory value"))?;
            config.set_memory_limit(Some(bytes));
        }
        "maxmemory-policy" => {
            let unknown =
                |_| invalid(&format!("argument must be one of: {}", ringdove_store::EvictionPolicy::names()));
            config.eviction = value.parse().map_err(unknown)?;
        }
        "requirepass" => config.require_pass = password(value).map_err(invalid)?,
        "announce-mode" => {
            config.announce_mode =
                value.parse().map_err(|_| invalid("argument must be one of: cluster, standalone"))?;
        }
        "ringdove-redirect" => config.resp_redirect = is_on()?,
        "local-keyspace" => config.local_keyspace = is_on()?,
        "split-transactions" => config.split_transactions = is_on()?,
        "replicas" => {
            let replicas = copies()?;
            let cluster = &mut config.cluster;
            // If `min-copies` has its default value, derive it from the new `replicas`, as at startup.
            let follows = cluster.min_copies == cluster.replicas.min(2);
            cluster.min_copies = if follows { replicas.min(2) } else { cluster.min_copies };
            cluster.replicas = replicas;
        }
        "min-copies" => config.cluster.min_copies = copies()?,
        "timeout" => config.idle_timeout = seconds()?,
        "tcp-keepalive" => config.tcp_keepalive = seconds()?,
        "sentinel-name" => {
            MasterNames(config.sentinel.names) = value.parse().map_err(ConfigSetError::Invalid)?
        }
        "hold-level" => config.hold_level = is_on()?,
        STREAM_BLOCK_LEN => {
            stream_block_len(&[(name, value)])
                .ok_or_else(|| invalid("argument must be a number from 0 to 4294967295"))?;
        }
        "maxclients" | "proto-max-bulk-len" | "port" | "bind" | "databases" | "unixsocket"
        | "unixsocketperm" | "save" | "appendonly" | "appendfsync" | "dir" | "cluster-enabled"
        | "threads" => {
            return Err(ConfigSetError::Immutable);
        }
        name if let Some(reason) = removed(name) => return Err(ConfigSetError::Invalid(reason)),
        name => tuning.set(name, value)?,
    }
    Ok(())
}

/// The password that clients must give from now on; none if the value is empty.
fn password(value: &str) -> Result<Option<Password>, &'static str> {
    if value.contains(char::REPLACEMENT_CHARACTER) {
        return Err("argument must be UTF-8");
    }
    Ok((!value.is_empty()).then(|| Password::new(value)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use ringdove_session::{EVENTS, SLOW_LEN_MAX, SLOWER_THAN, SURVIVAL};

    fn change(config: &mut NodeConfig, parameters: &[(&str, &str)]) -> Result<(), (usize, ConfigSetError)> {
        super::change(config, &mut Tuning::default(), parameters)
    }

    #[test]
    fn values_are_checked_as_at_the_start() {
        let refusal = |name: &str, value: &str| match change(&mut NodeConfig::default(), &[(name, value)]) {
            Err((0, ConfigSetError::Invalid(reason))) => reason,
            other => panic!("{name} {value}: {other:?}"),
        };
        assert!(refusal("maxmemory", "128gb").contains("127 GiB at most"));
        assert!(refusal("maxmemory", "lots").contains("memory value"));
        assert!(refusal("maxmemory-policy", "random").contains("volatile-ttl"));
        assert!(refusal("requirepass", "p\u{fffd}").contains("UTF-8"));
        assert!(refusal("unbatched-replication", "1").contains("was removed in version 0.6.0: leave it out"));
    }

    #[test]
    fn settings_documented_as_changeable_can_be_changed() {
        let values = ["1", "yes", "512mb", "noeviction", "standalone"];
        for key in crate::config::Settings::KEYS {
            let Some(name) = change_of(key).parameter() else { continue };
            // The session and its host handle these parameters themselves.
            if [EVENTS, SURVIVAL, SLOWER_THAN, SLOW_LEN_MAX].contains(&name) {
                continue;
            }
            let takes = |value: &str| change(&mut NodeConfig::default(), &[(name, value)]).is_ok();
            assert!(values.into_iter().any(takes), "{name}");
        }
    }

    #[test]
    fn valid_values_are_applied() {
        let mut config = NodeConfig::default();
        for (name, value) in [
            ("maxmemory", "\"512mb\"\r"),
            ("MAXMEMORY-policy", "ALLKEYS-LRU"),
            ("requirepass", "hunter2"),
            ("ringdove-redirect", "yes"),
        ] {
            change(&mut config, &[(name, value)]).unwrap_or_else(|refusal| panic!("{name}: {refusal:?}"));
        }
        assert_eq!((config.memory_bytes_max, config.resp_redirect), (512 << 20, true));
        assert!(config.require_pass.as_ref().is_some_and(|password| password.matches(b"hunter2")));
        change(&mut config, &[("requirepass", "")]).unwrap();
        assert!(config.require_pass.is_none());
    }

    #[test]
    fn numbers_of_copies_are_given_in_any_order() {
        let mut config = NodeConfig::default();
        for (parameters, replicas, min_copies) in [
            (&[("min-copies", "3"), ("replicas", "3")][..], 3, 3),
            (&[("replicas", "1"), ("min-copies", "1")], 1, 1),
            (&[("min-copies", "1"), ("replicas", "3")], 3, 1),
            (&[("replicas", "2")], 2, 1),
            (&[("min-copies", "2")], 2, 2),
            (&[("replicas", "4")], 4, 2),
        ] {
            change(&mut config, parameters).unwrap_or_else(|refusal| panic!("{parameters:?}: {refusal:?}"));
            assert_eq!((config.cluster.replicas, config.cluster.min_copies), (replicas, min_copies));
        }
        let refused = change(&mut config, &[("maxmemory", "2mb"), ("min-copies", "5")]);
        assert!(matches!(refused, Err((1, ConfigSetError::Invalid(_)))), "{refused:?}");
    }
}
