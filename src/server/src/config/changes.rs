//! How each setting can be changed in a running cluster. The table in the documentation is checked against this module.

use ringdove_core::catalog::shared::{EVENTS, EVICTION, MEMORY_LIMIT, PROTECTED_MODE, SURVIVAL};
use ringdove_session::{HOLD_LEVEL, SLOW_LEN_MAX, SLOWER_THAN, STREAM_BLOCK_LEN};

/// How a setting is changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[doc(hidden)]
pub enum Change {
    /// By a restart of the node.
    Restart,
    /// By `CONFIG SET` with this parameter name, on each node separately. The change lasts until the node restarts.
    AtNode(&'static str),
    /// By `CONFIG SET` with this parameter name on any node. The change applies to the whole cluster.
    AtCluster(&'static str),
    /// By editing the file that the setting names. The node reloads the file once a minute and on SIGHUP.
    File,
    /// The setting is fixed when the cluster forms.
    Never,
}

impl Change {
    /// The name of the parameter of `CONFIG SET`, if there is one.
    pub fn parameter(self) -> Option<&'static str> {
        match self {
            Change::AtNode(name) | Change::AtCluster(name) => Some(name),
            Change::Restart | Change::File | Change::Never => None,
        }
    }
}

/// How the setting `key` is changed.
#[doc(hidden)]
pub fn change_of(key: &str) -> Change {
    match key {
        "partitions" | "key_groups" | "together" | "standalone" => Change::Never,
        "survival" => Change::AtCluster(SURVIVAL),
        "replicas" => Change::AtCluster("replicas"),
        "min_copies" => Change::AtCluster("min-copies"),
        "notify_keyspace_events" => Change::AtCluster(EVENTS),
        "stream_node_max_entries" => Change::AtCluster(STREAM_BLOCK_LEN),
        "slowlog_log_slower_than" => Change::AtCluster(SLOWER_THAN),
        "slowlog_max_len" => Change::AtCluster(SLOW_LEN_MAX),
        "certs" | "resp_tls_cert" | "resp_tls_key" | "resp_tls_ca_cert" => Change::File,
        // No setting has the name `requirepass`, because a password belongs in a file.
        "require_pass_file" => Change::File,
        "max_memory" => Change::AtNode(MEMORY_LIMIT),
        "eviction" => Change::AtCluster(EVICTION),
        "protected_mode" => Change::AtCluster(PROTECTED_MODE),
        "announce_mode" => Change::AtCluster("announce-mode"),
        "idle_timeout" => Change::AtCluster("timeout"),
        "tcp_keepalive" => Change::AtCluster("tcp-keepalive"),
        "sentinel_name" => Change::AtCluster("sentinel-name"),
        "resp_redirect" => Change::AtCluster("ringdove-redirect"),
        "local_keyspace" => Change::AtCluster("local-keyspace"),
        "split_writes" => Change::AtCluster("split-writes"),
        "split_transactions" => Change::AtCluster("split-transactions"),
        "hold_level" => Change::AtNode(HOLD_LEVEL),
        _ => Change::Restart,
    }
}
