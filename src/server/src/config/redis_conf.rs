//! Recognises the configuration files of Redis and Sentinel, and names the settings that replace their directives.

use std::collections::BTreeSet;

/// The directives that matter when a server is replaced, separated by spaces, each with what to do instead.
const DIRECTIVES: [(&str, &str); 35] = [
    ("bind port", "use `resp`, which takes an address with a port"),
    ("unixsocket", "use `unix-socket`"),
    ("unixsocketperm", "use `unix-socket-mode`"),
    ("maxmemory", "use `max-memory`"),
    ("maxmemory-policy", "use `eviction`"),
    ("appendonly dir", "use `data`, the directory in which the node journals every write"),
    ("appendfsync", "use `sync`"),
    ("save dbfilename", "use `data` to keep the data across restarts, and `ringdove backup` for snapshots"),
    ("requirepass", "put the password into a file, and use `require-pass-file`"),
    ("aclfile", "use `acl-file`"),
    ("user rename-command", "define users in a file, and use `acl-file`"),
    ("tls-port", "use `resp-tls`, which applies to the address in `resp`"),
    ("tls-cert-file", "use `resp-tls-cert`"),
    ("tls-key-file", "use `resp-tls-key`"),
    ("tls-ca-cert-file tls-ca-cert-dir", "use `resp-tls-ca-cert`, which takes one file with all authorities"),
    (
        "tls-auth-clients",
        "use `resp-tls-auth-clients`. Unlike Redis, the node asks for no certificate unless it has `resp-tls-ca-cert`",
    ),
    (
        "tls-protocols tls-ciphers tls-ciphersuites",
        "nothing restricts these: the node accepts TLS 1.2 and 1.3, with AEAD ciphers only",
    ),
    (
        "client-output-buffer-limit",
        "use `max-subscriber-buffer` for subscribers, and `max-work-memory` for other clients",
    ),
    ("databases", "nothing replaces it: a cluster has the databases 0 to 15"),
    (
        "loadmodule",
        "nothing replaces it: the node loads no modules, but has JSON documents and Bloom filters built in",
    ),
    ("include", "nothing replaces it: pass the included file to --config for advice on its directives"),
    ("cluster-node-timeout", "use `failure-timeout`"),
    ("lua-time-limit busy-reply-threshold", "use `op-timeout`, after which the node ends a script"),
    ("client-query-buffer-limit", "use `max-pipeline-size`, which applies to all clients together"),
    ("maxclients", "use `max-clients`"),
    ("timeout", "use `idle-timeout`"),
    ("proto-max-bulk-len", "use `max-value-size`"),
    ("io-threads", "use `threads`"),
    ("loglevel logfile", "use `log`; the node logs to standard error"),
    ("replicaof slaveof", "use `seed` to join a cluster, or `ringdove import` to copy a Redis server"),
    ("min-replicas-to-write min-slaves-to-write", "use `min-copies`, which also counts the primary"),
    ("cluster-enabled", "use `standalone` if clients expect a single server"),
    (
        "cluster-announce-ip cluster-announce-hostname cluster-announce-port replica-announce-ip replica-announce-port",
        "use `advertise-resp`",
    ),
    (
        "notify-keyspace-events stream-node-max-entries slowlog-log-slower-than slowlog-max-len tcp-keepalive protected-mode enable-debug-command",
        "use the setting of the same name, with an equals sign before its value",
    ),
    ("sentinel", "every node is a sentinel; use `sentinel-name` for the name of the master"),
];
/// Further directives by which a file is recognised.
const OTHERS: [&str; 2] = ["daemonize", "pidfile"];

/// What to do instead of using a directive of Redis. Treats `-` and `_` alike.
pub(super) fn advice(directive: &str) -> Option<&'static str> {
    let directive = directive.to_ascii_lowercase().replace('_', "-");
    DIRECTIVES
        .iter()
        .find(|(names, _)| names.split(' ').any(|name| name == directive))
        .map(|(_, advice)| *advice)
}

/// If `text` has lines in the syntax of Redis, returns a message that names all their directives, with advice where there is any. The
/// message quotes no values, because they may be passwords.
pub(super) fn explain(text: &str) -> Option<String> {
    let mut directives: BTreeSet<String> = BTreeSet::new();
    for line in text.lines() {
        let mut words = line.split_whitespace();
        let (Some(name), Some(value)) = (words.next(), words.next()) else { continue };
        if !value.starts_with('=')
            && name.bytes().all(|it| it.is_ascii_alphanumeric() || b"-_.".contains(&it))
        {
            directives.insert(name.to_ascii_lowercase());
        }
    }
    if !directives.iter().any(|name| advice(name).is_some() || OTHERS.contains(&name.as_str())) {
        return None;
    }
    let mut message: String =
        "the file has directives of Redis or Sentinel, but it must be TOML, with lines such as \
         `max-memory = \"4gb\"`. `ringdove node --help` lists all settings"
            .to_owned();
    message.extend(directives.iter().filter_map(|name| Some(format!("\n  {name}: {}", advice(name)?))));
    let others: Vec<String> = directives.into_iter().filter(|name| advice(name).is_none()).collect();
    if !others.is_empty() {
        message += &format!("\n  these have no direct counterpart: {}", others.join(", "));
    }
    Some(message)
}
