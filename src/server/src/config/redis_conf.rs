//! Recognises the configuration files of Redis and Sentinel, and names the settings that replace their directives.

/// The directives that matter when a server is replaced, separated by spaces, each with what to do instead.
const DIRECTIVES: [(&str, &str); 25] = [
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
    ("maxclients", "use `max-clients`"),
    ("timeout", "use `idle-timeout`"),
    ("proto-max-bulk-len", "use `max-value-size`"),
    ("io-threads", "use `threads`"),
    ("loglevel logfile", "use `log`; the node logs to standard error"),
    ("replicaof slaveof", "use `seed` to join a cluster, or `ringdove import` to copy a Redis server"),
    ("min-replicas-to-write min-slaves-to-write", "use `min-copies`, which also counts the primary"),
    ("cluster-enabled", "use `standalone` if clients expect a single server"),
    ("cluster-announce-ip replica-announce-ip", "use `advertise-resp`"),
    (
        "notify-keyspace-events stream-node-max-entries slowlog-log-slower-than slowlog-max-len",
        "use the setting of the same name, with an equals sign before its value",
    ),
    ("sentinel", "every node is a sentinel; use `sentinel-name` for the name of the master"),
];
/// Further directives by which a file is recognised.
const OTHERS: [&str; 6] = ["daemonize", "databases", "include", "loadmodule", "pidfile", "protected-mode"];

/// What to do instead of using a directive of Redis. Treats `-` and `_` alike.
pub(super) fn advice(directive: &str) -> Option<&'static str> {
    let directive = directive.to_ascii_lowercase().replace('_', "-");
    DIRECTIVES
        .iter()
        .find(|(names, _)| names.split(' ').any(|name| name == directive))
        .map(|(_, advice)| *advice)
}

/// If `text` has lines in the syntax of Redis, returns a message with the advice for each of their directives. The
/// message quotes no values, because they may be passwords.
pub(super) fn explain(text: &str) -> Option<String> {
    let mut directives: Vec<String> = Vec::new();
    for line in text.lines() {
        let mut words = line.split_whitespace();
        let (Some(name), Some(value)) = (words.next(), words.next()) else { continue };
        let name = name.to_ascii_lowercase();
        let is_known = advice(&name).is_some() || OTHERS.contains(&name.as_str());
        if is_known && !value.starts_with('=') && !directives.contains(&name) {
            directives.push(name);
        }
    }
    let head = "the file has directives of Redis or Sentinel, but it must be TOML, with lines such as \
                `max-memory = \"4gb\"`. `ringdove node --help` lists all settings";
    let lines = directives.iter().filter_map(|name| Some(format!("\n  {name}: {}", advice(name)?)));
    (!directives.is_empty()).then(|| std::iter::once(head.to_owned()).chain(lines).collect())
}
