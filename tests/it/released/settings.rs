//! Every setting in all of its spellings: flag, environment variable and line of the file.

use clap::{Args, Command, FromArgMatches};
use ringdove::config::{
    Credentials, EvictionPolicy, FileMode, KeyGroups, LineFormat, NodeConfig, RespTls, ServerMode, Settings,
    SlowLogThreshold, SyncPolicy, ThreadCount,
};
use ringdove::types::Survival;
use std::io::Write;
use std::path::{Path, PathBuf};
use std::time::Duration;

/// Settings with their values, and a check of the resulting configuration.
struct Case {
    given: Vec<(&'static str, String)>,
    holds: fn(&NodeConfig) -> bool,
}

fn case(given: &[(&'static str, &str)], holds: fn(&NodeConfig) -> bool) -> Case {
    Case { given: given.iter().map(|(key, value)| (*key, (*value).to_owned())).collect(), holds }
}

fn is_witness(config: &NodeConfig) -> bool {
    config.is_witness() && config.weight == 0
}

/// The meaning of each setting of versions 0.1.0 to 0.5.0. `word` and `users` are the paths of a password file and of
/// an ACL file.
fn cases(word: &str, users: &str) -> Vec<Case> {
    let seed = ("seed", "db1.lan:7379");
    let data = ("data", "/var/lib/ringdove");
    let longest = "n".repeat(253);
    vec![
        case(&[seed], |c| c.seeds.len() == 1 && c.seeds[0].to_string() == "db1.lan:7379"),
        case(&[("seed", "a:1,[::1]:2")], |c| {
            c.seeds.iter().map(|seed| (&*seed.host, seed.port)).eq([("a", 1), ("::1", 2)])
        }),
        case(&[("name", "dove_1.a-b")], |c| c.name.as_deref() == Some("dove_1.a-b")),
        case(&[("zone", "rack-7")], |c| c.zone.as_deref() == Some("rack-7")),
        case(&[("replicas", "3")], |c| (c.cluster.replicas, c.cluster.min_copies) == (3, 2)),
        case(&[("replicas", "1")], |c| (c.cluster.replicas, c.cluster.min_copies) == (1, 1)),
        case(&[("min-copies", "1")], |c| (c.cluster.replicas, c.cluster.min_copies) == (2, 1)),
        case(&[("partitions", "1024")], |c| c.cluster.partitions == 1_024),
        case(&[("survival", "auto")], |c| c.cluster.survival == Survival::Auto),
        case(&[("survival", "majority")], |c| c.cluster.survival == Survival::Majority),
        case(&[("survival", "takeover")], |c| c.cluster.survival == Survival::Takeover),
        case(&[("weight", "10000")], |c| c.weight == 10_000),
        case(&[("witness", "true"), seed], is_witness),
        case(&[("witness", "yes"), seed], is_witness),
        case(&[("witness", "on"), seed], is_witness),
        case(&[("witness", "1"), seed], is_witness),
        case(&[("witness", "false")], |c| c.weight == 100),
        case(&[("witness", "off")], |c| c.weight == 100),
        case(&[("resp", "127.0.0.2:7000")], |c| c.resp.to_string() == "127.0.0.2:7000"),
        case(&[("resp", "localhost:7000")], |c| c.resp.to_string() == "127.0.0.1:7000"),
        case(&[("quic", "[::1]:0")], |c| c.quic.to_string() == "[::1]:0"),
        case(&[("admin", "127.0.0.1:9")], |c| c.admin.to_string() == "127.0.0.1:9"),
        case(&[("advertise", "localhost:9")], |c| {
            c.advertise.as_ref().is_some_and(|at| at.to_string() == "localhost:9")
        }),
        case(&[("secret-file", word)], |c| matches!(c.credentials, Credentials::Secret(_))),
        case(
            &[("certs", "/etc/ringdove")],
            |c| matches!(&c.credentials, Credentials::Certificates(path) if path == Path::new("/etc/ringdove")),
        ),
        case(&[("require-pass-file", word)], |c| {
            c.require_pass
                .as_ref()
                .is_some_and(|password| password.expose() == b"correct horse battery staple")
        }),
        case(&[("resp-tls", "true")], |c| c.resp_tls == RespTls::NodeCertificate),
        case(&[("resp-tls", "true"), ("resp-tls-cert", "c.pem"), ("resp-tls-key", "k.pem")], |c| {
            c.resp_tls == RespTls::Files { cert: "c.pem".into(), key: "k.pem".into() }
        }),
        case(&[("max-memory", "512mb")], |c| c.memory_bytes_max == 512 << 20),
        case(&[("max-memory", "1.5GiB")], |c| c.memory_bytes_max == 3 << 29),
        case(&[("max-memory", "2g")], |c| c.memory_bytes_max == 2_000_000_000),
        case(&[("max-memory", "4194304")], |c| c.memory_bytes_max == 4 << 20),
        case(&[("max-memory", "0")], |c| c.memory_bytes_max == 0),
        case(&[("eviction", "noeviction")], |c| c.eviction == EvictionPolicy::NoEviction),
        case(&[("eviction", "allkeys-lru")], |c| c.eviction == EvictionPolicy::AllKeysLru),
        case(&[("eviction", "volatile-ttl")], |c| c.eviction == EvictionPolicy::VolatileTtl),
        case(&[("max-key-size", "1kb")], |c| c.limits.key_bytes_max == 1_024),
        case(&[("max-value-size", "1k")], |c| c.limits.value_bytes_max == 1_000),
        case(&[("max-clients", "1000000")], |c| c.limits.clients_max == 1_000_000),
        case(&[("op-timeout", "250ms")], |c| c.limits.op_timeout_ms == 250),
        case(&[("op-timeout", "1.5s")], |c| c.limits.op_timeout_ms == 1_500),
        case(&[("resp-redirect", "true")], |c| c.resp_redirect),
        case(&[("split-transactions", "true")], |c| c.split_transactions),
        case(&[("enable-debug-command", "true")], |c| c.enable_debug_command),
        case(&[("copy-rate", "100mb")], |c| c.copy_bytes_per_s == 100 << 20),
        case(&[("drain-timeout", "2m")], |c| c.drain_timeout == Duration::from_secs(120)),
        case(&[("drain-timeout", "1h")], |c| c.drain_timeout == Duration::from_secs(3_600)),
        case(&[("log", "info,ringdove_server=debug")], |c| c.log_filter == "info,ringdove_server=debug"),
        case(&[("log-format", "text")], |c| c.log_format == LineFormat::Text),
        case(&[("log-format", "plain")], |c| c.log_format == LineFormat::Plain),
        case(&[("log-format", "json")], |c| c.log_format == LineFormat::Json),
        case(&[("cluster", "doves")], |c| c.cluster_name.as_deref() == Some("doves")),
        case(&[("expect-nodes", "3"), seed], |c| c.expected_nodes == Some(3)),
        case(&[("together", "0")], |c| c.cluster.partitions == 1),
        case(&[("hold-level", "true")], |c| c.hold_level),
        case(&[data], |c| c.data.as_deref() == Some(Path::new("/var/lib/ringdove"))),
        case(&[("data-moved", "true"), data], |c| c.data_moved),
        case(&[("data-damaged", "true"), data], |c| c.data_damaged),
        case(&[("sync", "always"), data], |c| c.sync == SyncPolicy::Always),
        case(&[("sync", "everysec"), data], |c| c.sync == SyncPolicy::EverySecond),
        case(&[("sync", "no"), data], |c| c.sync == SyncPolicy::Never),
        case(&[("rebuild-after", "5m")], |c| c.rebuild_after == Duration::from_secs(300)),
        case(&[("standalone", "true")], |c| {
            (c.cluster.partitions, c.announce_mode) == (1, ServerMode::Standalone)
        }),
        case(&[("announce-mode", "standalone")], |c| {
            (c.cluster.partitions, c.announce_mode) == (256, ServerMode::Standalone)
        }),
        case(&[("announce-mode", "cluster"), ("standalone", "true")], |c| {
            c.announce_mode == ServerMode::Cluster
        }),
        case(&[("advertise-resp", "127.0.0.2:9")], |c| c.advertise_resp == Some(([127, 0, 0, 2], 9).into())),
        case(&[("unix-socket", "/run/dove")], |c| {
            c.unix_socket
                .as_ref()
                .is_some_and(|it| it.path == Path::new("/run/dove") && it.mode == FileMode(0o700))
        }),
        case(&[("unix-socket-mode", "660"), ("unix-socket", "/run/dove")], |c| {
            c.unix_socket.as_ref().is_some_and(|it| it.mode == FileMode(0o660))
        }),
        case(&[("acl-file", users)], |c| c.acl_file.is_some()),
        case(&[("eviction", "allkeys-lfu")], |c| c.eviction == EvictionPolicy::AllKeysLfu),
        case(&[("eviction", "allkeys-random")], |c| c.eviction == EvictionPolicy::AllKeysRandom),
        case(&[("eviction", "volatile-lru")], |c| c.eviction == EvictionPolicy::VolatileLru),
        case(&[("eviction", "volatile-lfu")], |c| c.eviction == EvictionPolicy::VolatileLfu),
        case(&[("eviction", "volatile-random")], |c| c.eviction == EvictionPolicy::VolatileRandom),
        case(&[("idle-timeout", "5m")], |c| c.idle_timeout == Duration::from_secs(300)),
        case(&[("tcp-keepalive", "0s")], |c| c.tcp_keepalive.is_zero()),
        case(&[("max-pipeline-size", "128mb")], |c| c.pipeline_bytes_max == Some(128 << 20)),
        case(&[("sentinel-name", "doves,pigeons")], |c| c.sentinel.names == ["doves", "pigeons"]),
        case(&[("sentinel-pass-file", word)], |c| {
            c.sentinel.password.as_ref().is_some_and(|it| it.matches(b"correct horse battery staple"))
        }),
        case(&[("sentinel-open", "true")], |c| c.sentinel.is_open),
        case(&[("threads", "64")], |c| c.threads == ThreadCount::Fixed(64)),
        case(&[("threads", "auto")], |c| c.threads == ThreadCount::Auto),
        case(&[("lane-timeout", "2m")], |c| c.lane_timeout == Duration::from_secs(120)),
        case(&[("local-keyspace", "true")], |c| c.local_keyspace),
        case(&[("replica-reads", "true")], |c| c.replica_reads),
        case(&[("replica-reads", "false")], |c| !c.replica_reads),
        case(&[("announce-replicas", "true")], |c| c.announce_replicas),
        case(&[("observer-rate", "10mb")], |c| c.observer_bytes_per_s == 10 << 20),
        case(&[("observer-rate", "0")], |c| c.observer_bytes_per_s == 0),
        case(&[("observer-buffer", "1gb")], |c| c.observer_buffer_bytes == Some(1 << 30)),
        case(&[("key-groups", "none")], |c| c.key_groups.is_empty()),
        case(&[("key-groups", "default")], |c| c.key_groups == KeyGroups::job_queues()),
        case(&[("key-groups", "shop:,tenant:*:")], |c| c.key_groups.as_slice() == ["shop:", "tenant:*:"]),
        case(&[("key-groups", "default,shop:")], |c| {
            c.key_groups.contains(b"bull:1") && c.key_groups.contains(b"shop:1")
        }),
        case(&[("advertise-resp", "cache.lan:9")], |c| {
            c.advertise_resp_name.as_ref().is_some_and(|at| at.to_string() == "cache.lan:9")
        }),
        case(&[("previous-secret-file", word), ("secret-file", word)], |c| {
            matches!(c.credentials, Credentials::Secret(_))
        }),
        case(&[("max-work-memory", "64mb")], |c| c.work_bytes_max == 64 << 20),
        case(&[("max-subscriber-buffer", "1mb")], |c| c.subscriber_bytes_max == 1 << 20),
        case(&[("name", &longest), ("zone", &longest)], |c| {
            [&c.name, &c.zone].iter().all(|label| label.as_ref().is_some_and(|label| label.len() == 253))
        }),
        case(&[("advertise", "::1:9")], |c| {
            c.advertise.as_ref().is_some_and(|at| at.to_string() == "[::1]:9")
                && c.quic.to_string() == "[::1]:7379"
        }),
        case(&[("failure-timeout", "250ms")], |c| c.failure_timeout == Duration::from_millis(250)),
        case(&[("keep-refused-clients", "true")], |c| c.keep_refused_clients),
        case(&[("notify-keyspace-events", "Ex")], |c| {
            Ok(c.redis_parameters.notify_keyspace_events) == "xE".parse()
        }),
        case(&[("stream-node-max-entries", "0")], |c| c.redis_parameters.stream_node_max_entries == Some(0)),
        case(&[("slowlog-log-slower-than", "-1")], |c| {
            c.redis_parameters.slowlog_log_slower_than == Some(SlowLogThreshold(-1))
        }),
        case(&[("slowlog-max-len", "100000")], |c| c.redis_parameters.slowlog_max_len == Some(100_000)),
        case(&[("maxmemory", "512mb")], |c| c.memory_bytes_max == 512 << 20),
        case(&[("maxmemory-policy", "allkeys-lru")], |c| c.eviction == EvictionPolicy::AllKeysLru),
        case(&[("timeout", "300")], |c| c.idle_timeout == Duration::from_secs(300)),
        case(&[("tcp-keepalive", "60")], |c| c.tcp_keepalive == Duration::from_secs(60)),
        case(&[("ringdove-redirect", "true")], |c| c.resp_redirect),
        case(&[("sentinel-name", "doves; pigeons")], |c| c.sentinel.names == ["doves", "pigeons"]),
        case(&[("key-groups", "exact{Default,shop:}")], |c| c.key_groups.as_slice() == ["Default", "shop:"]),
    ]
}

/// The configuration from flags, environment variables and the file together.
fn load(
    flags: &[String],
    variables: &[(String, String)],
    config: Option<PathBuf>,
) -> Result<NodeConfig, String> {
    let matches =
        Settings::augment_args(Command::new("node").no_binary_name(true)).try_get_matches_from(flags);
    let settings = matches.and_then(|matches| Settings::from_arg_matches(&matches));
    let variables = variables.iter().map(|(name, value)| (name.into(), value.into()));
    NodeConfig::load(config, settings.map_err(|error| error.to_string())?, variables)
        .map_err(|error| error.to_string())
}

fn file(lines: &str) -> tempfile::NamedTempFile {
    let mut file = tempfile::NamedTempFile::new().expect("a file");
    file.write_all(lines.as_bytes()).expect("a file");
    file
}

/// A line of the file: `quoted` or, where TOML has a type for it, plain. Several seeds are a list.
fn line(key: &str, value: &str, quoted: bool) -> String {
    let is_plain = value.parse::<u64>().is_ok() || matches!(value, "true" | "false");
    match value.split(',').collect::<Vec<_>>() {
        seeds if key == "seed" => format!("{key} = {seeds:?}\n"),
        _ if is_plain && !quoted => format!("{key} = {value}\n"),
        _ => format!("{key} = {value:?}\n"),
    }
}

#[test]
fn every_setting_means_what_it_meant_in_all_spellings() {
    let word = file("correct horse battery staple\n");
    let word = word.path().to_str().expect("UTF-8");
    let users = file("user shop on nopass\n");
    let mut wrong = String::new();
    for Case { given, holds } in cases(word, users.path().to_str().expect("UTF-8")) {
        let mut check = |spelling: &str, loaded: Result<NodeConfig, String>| match loaded {
            Ok(config) if holds(&config) => {}
            Ok(_) => wrong += &format!("{given:?} as {spelling} means something else\n"),
            Err(error) => wrong += &format!("{given:?} as {spelling} is refused: {error}\n"),
        };
        let each = |given: &(&'static str, String), words: fn(&str, &str) -> Vec<String>| match given {
            ("seed", seeds) => seeds.split(',').flat_map(|seed| words("seed", seed)).collect(),
            (key, value) => words(key, value),
        };
        let joined = |given| each(given, |key, value| vec![format!("--{key}={value}")]);
        check("flags with =", load(&given.iter().flat_map(joined).collect::<Vec<_>>(), &[], None));
        let apart = |given| {
            each(given, |key, value| match value {
                // A switch.
                "true" => vec![format!("--{key}")],
                _ => vec![format!("--{key}"), value.to_owned()],
            })
        };
        // The value of a switch needs `=`.
        if !matches!(given[0], ("witness" | "replica-reads", ref value) if value != "true") {
            check("flags", load(&given.iter().flat_map(apart).collect::<Vec<_>>(), &[], None));
        }
        let variable = |(key, value): &(&str, String)| {
            (format!("RINGDOVE_{}", key.replace('-', "_").to_uppercase()), value.clone())
        };
        check("variables", load(&[], &given.iter().map(variable).collect::<Vec<_>>(), None));
        for quoted in [true, false] {
            let lines: String = given.iter().map(|(key, value)| line(key, value, quoted)).collect();
            let file = [file(&lines), file(&lines.replace("-", "_"))];
            check("lines of a file", load(&[], &[], Some(file[0].path().into())));
            if !given.iter().any(|(_, value)| value.contains(['-', '_'])) {
                check("lines with _", load(&[], &[], Some(file[1].path().into())));
            }
        }
    }
    assert!(wrong.is_empty(), "\n{wrong}");
}

#[test]
fn the_environment_names_the_file_and_holds_the_secret() {
    let file = file("weight = 7\nzone = 'file'\n");
    let path = file.path().to_str().expect("UTF-8").to_owned();
    let variables =
        [("RINGDOVE_CONFIG".to_owned(), path), ("RINGDOVE_ZONE".to_owned(), "variable".to_owned())];
    let config = load(&["--name=flag".to_owned()], &variables, None).expect("fine settings");
    assert_eq!(
        (config.weight, config.zone.as_deref(), config.name.as_deref()),
        (7, Some("variable"), Some("flag"))
    );
    let secret = [("RINGDOVE_SECRET".to_owned(), "correct horse battery staple".to_owned())];
    let config = load(&[], &secret, None).expect("a secret");
    assert!(matches!(config.credentials, Credentials::Secret(_)));
}

#[test]
fn what_is_not_set_is_as_it_was() {
    let config = load(&[], &[], None).expect("the defaults");
    let cluster = &config.cluster;
    assert_eq!((cluster.partitions, cluster.replicas, cluster.min_copies), (256, 2, 2));
    assert_eq!(
        (cluster.survival, config.weight, config.eviction),
        (Survival::Auto, 100, EvictionPolicy::NoEviction)
    );
    let listeners = [config.resp, config.quic, config.admin].map(|listener| listener.to_string());
    assert_eq!(listeners, ["127.0.0.1:6379", "127.0.0.1:7379", "127.0.0.1:9379"]);
    let limits = config.limits;
    assert_eq!((limits.key_bytes_max, limits.value_bytes_max), (64 << 10, 64 << 20));
    assert_eq!((limits.clients_max, limits.op_timeout_ms), (10_000, 8_000));
    assert_eq!((config.memory_bytes_max, config.copy_bytes_per_s), (0, 0));
    assert_eq!((config.drain_timeout, config.log_format), (Duration::from_secs(60), LineFormat::Text));
    assert_eq!((config.resp_tls, &*config.log_filter), (RespTls::Off, "info"));
    assert!(config.credentials.is_development() && config.require_pass.is_none() && config.seeds.is_empty());
    assert!(!config.resp_redirect && !config.split_transactions && !config.enable_debug_command);
    assert_eq!((config.cluster_name, config.expected_nodes, config.data), (None, None, None));
    assert_eq!((config.sync, config.rebuild_after), (SyncPolicy::EverySecond, Duration::from_secs(60)));
    assert!(!config.hold_level && !config.data_moved && !config.data_damaged);
    assert_eq!((config.announce_mode, config.threads), (ServerMode::Cluster, ThreadCount::Fixed(1)));
    let times = [config.idle_timeout, config.tcp_keepalive, config.lane_timeout];
    assert_eq!(times, [0, 300, 50].map(Duration::from_secs));
    assert_eq!((config.advertise_resp, config.unix_socket, config.pipeline_bytes_max), (None, None, None));
    assert_eq!(config.sentinel.names, ["mymaster"]);
    assert!(config.sentinel.password.is_none() && !config.sentinel.is_open && config.acl_file.is_none());
    assert!(config.replica_reads && !config.local_keyspace && !config.announce_replicas);
    assert_eq!((config.observer_bytes_per_s, config.observer_buffer_bytes), (100 << 20, None));
    assert_eq!((config.work_bytes_max, config.subscriber_bytes_max), (32 << 20, 32 << 20));
    assert_eq!(config.advertise_resp_name, None);
    assert_eq!(config.failure_timeout, Duration::from_millis(1_500));
    assert!(!config.opens_resp && !config.opens_admin && !config.keep_refused_clients);
    let groups = ["*queues:", "bq:*:", "bull:", "docket:", "dramatiq", "resque:", "rq:", "rsmq:", "saq:"];
    // Version 0.5.0 has added `unacked`, and 0.6.0 `prefect`. The default only applies to new clusters, so no stored key changes its slot.
    assert_eq!(
        config.key_groups.as_slice(),
        [&groups[..5], &["prefect"], &groups[5..], &["unacked"]].concat()
    );
}

#[test]
fn one_flag_takes_a_list_of_seeds() {
    let config = load(&["--seed=a:1,b:2".to_owned()], &[], None).expect("two seeds");
    assert!(config.seeds.iter().map(|seed| (&*seed.host, seed.port)).eq([("a", 1), ("b", 2)]));
}
