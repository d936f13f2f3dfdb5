//! `Settings` holds the values that one source provides: the flags, the environment or the configuration file. Every
//! field is optional, so that the sources can be merged as layers.

use super::values::{
    Bounded, ByteSize, Eviction, HostPort, Label, LineFormat, ListenAddress, LogFilter, LogFormat, Millis,
    PartitionCount, SpreadDatabase, Switch,
};
use crate::journal::SyncPolicy;
use ringdove_core::table::Survival;
use ringdove_core::text::cleaned;
use std::path::PathBuf;

/// Declares [`Settings`] from a list of fields, and generates the code that merges two layers and sets a field by key.
/// This guarantees that all sources support the same settings. A field's key is its name, unless the field is preceded
/// by `"key" =>`.
macro_rules! settings {
    (
        lists { $($(#[doc = $list_doc:literal])* #[arg $list_arg:tt] $list:ident: $item:ty,)* }
        scalars { $($(#[doc = $doc:literal])* #[arg $arg:tt] $($key:literal =>)? $field:ident: $type:ty,)* }
    ) => {
        /// One layer of settings. Keys are the field names with `-` for `_`: the flag is
        /// `--max-memory`, the variable `RINGDOVE_MAX_MEMORY`, the line of the file
        /// `max-memory = "512mb"` (`max_memory` is understood as well).
        #[derive(Clone, Debug, Default)]
        #[cfg_attr(any(test, feature = "clap"), derive(clap::Args))]
        pub struct Settings {
            $(
                $(#[doc = $list_doc])*
                #[cfg_attr(any(test, feature = "clap"), arg $list_arg)]
                pub $list: Option<Vec<$item>>,
            )*
            $(
                $(#[doc = $doc])*
                #[cfg_attr(any(test, feature = "clap"), arg $arg)]
                pub $field: Option<$type>,
            )*
            /// `log_lines` as programs for version 0.1.0 know it. It counts where `log_lines` is `None`.
            #[cfg_attr(any(test, feature = "clap"), arg(skip))]
            pub log_format: Option<LogFormat>,
        }

        impl Settings {
            /// Every key, in the order of `--help`.
            pub const KEYS: &[&str] = &[$(stringify!($list),)* $(key!($field $($key)?),)*];

            /// The keys that take several values.
            pub(super) const LISTS: &[&str] = &[$(stringify!($list),)*];

            /// Merges two layers. Values from `self` take precedence, and `lower` supplies the rest.
            pub fn or(self, lower: Settings) -> Settings {
                let (upper, lower) = (self.with_log_lines(), lower.with_log_lines());
                let merged = Settings {
                    $($list: upper.$list.or(lower.$list),)*
                    $($field: upper.$field.or(lower.$field),)*
                    log_format: None,
                };
                merged.with_log_lines()
            }

            /// Parses `words`, and stores the result in the field for `key`.
            ///
            /// # Errors
            ///
            /// A message that explains why the value is invalid.
            ///
            /// # Panics
            ///
            /// If `key` is not one of [`Settings::KEYS`].
            pub(super) fn set<'a>(
                &mut self,
                key: &str,
                words: impl IntoIterator<Item = &'a str>,
            ) -> Result<(), String> {
                let words: Vec<&str> = words.into_iter().map(cleaned).collect();
                match key {
                    $(stringify!($list) => {
                        let items = words.iter().map(|word| word.parse());
                        self.$list = Some(items.collect::<Result<_, _>>()?);
                    })*
                    $(key!($field $($key)?) => {
                        let [word] = words.as_slice() else {
                            return Err("takes one value, not a list".to_owned());
                        };
                        self.$field = Some(word.parse().map_err(|e| format!("{e}"))?);
                    })*
                    _ => unreachable!("the caller looks the key up in KEYS"),
                }
                Ok(())
            }

            /// The keys that this layer sets.
            pub(super) fn keys_set(&self) -> Vec<&'static str> {
                let mut keys = Vec::new();
                $(if self.$list.is_some() { keys.push(stringify!($list)); })*
                $(if self.$field.is_some() { keys.push(key!($field $($key)?)); })*
                keys
            }
        }
    };
}

/// The key of a field.
macro_rules! key {
    ($field:ident) => {
        stringify!($field)
    };
    ($field:ident $key:literal) => {
        $key
    };
}

impl Settings {
    /// Makes `log_lines` and the older `log_format` field agree. For JSON, which `LogFormat` can't represent,
    /// `log_format` becomes `None`.
    fn with_log_lines(mut self) -> Settings {
        self.log_lines = self.log_lines.or(self.log_format.map(LineFormat::from));
        self.log_format = match self.log_lines {
            Some(LineFormat::Text) => Some(LogFormat::Text),
            Some(LineFormat::Plain) => Some(LogFormat::Plain),
            Some(LineFormat::Json) | None => None,
        };
        self
    }
}

/// A clap parser for paths. It strips the quotes and whitespace that scripts may leave around a value.
#[cfg(any(test, feature = "clap"))]
pub fn path() -> impl clap::builder::TypedValueParser<Value = PathBuf> {
    use clap::builder::{PathBufValueParser, TypedValueParser};
    PathBufValueParser::new().map(ringdove_core::text::cleaned_path)
}

settings! {
    lists {
        /// Where other nodes of the cluster are, or a name that resolves to all of them; repeat it for more. Give all
        /// nodes the same list: they find each other, and one forms the cluster once most of them answer. Without it
        /// the node runs alone
        #[arg(long, value_name = "HOST:PORT", help_heading = "Cluster")]
        seed: HostPort,
    }
    scalars {
        /// The cluster's name. Nodes with different ones refuse each other; a node without one matches all, so
        /// that the nodes of a running cluster can be given it one after the other
        #[arg(long, value_name = "NAME", help_heading = "Cluster")]
        cluster: Label,
        /// How many nodes a new cluster begins with, where the seeds don't name them all; it forms once most of them
        /// answer. With 1, a node whose seed is a name may begin alone. Other values count only if they exceed the number
        /// of nodes that the seeds name [default: as many as the seeds name]
        #[arg(long, value_name = "N", help_heading = "Cluster")]
        expect_nodes: Bounded<1, 4_096>,
        /// A name for people [default: the host's name and the QUIC port]
        #[arg(long, value_name = "NAME", help_heading = "Cluster")]
        name: Label,
        /// Failure domain (rack, site): two copies never share one
        #[arg(long, value_name = "ZONE", help_heading = "Cluster")]
        zone: Label,
        /// Copies in all, the primary included; of the cluster that this node forms. `CONFIG SET replicas` changes those of a
        /// running one [default: 2]
        #[arg(long, value_name = "N", help_heading = "Cluster")]
        replicas: Bounded<1, 8>,
        /// Copies that a write needs before it is acknowledged [default: 2, or --replicas if less]
        #[arg(long, value_name = "N", help_heading = "Cluster")]
        min_copies: Bounded<1, 8>,
        /// Partitions, a power of two up to 16384; fixed when the cluster forms. The default suits up to some
        /// thirty nodes: take eight a node or more, for fair shares [default: 256]
        #[arg(long, value_name = "N", help_heading = "Cluster")]
        partitions: PartitionCount,
        /// A database whose keys are kept together, for programs written for one Redis: every command, transaction and
        /// blocking command may name any of them, and all must fit one node. Fixed when the cluster forms, with
        /// one partition
        #[arg(long, value_name = "DATABASE", help_heading = "Cluster")]
        together: SpreadDatabase,
        /// Who goes on when members are lost: `auto` (any survivor until the cluster had three
        /// members, a majority from then on), `majority`, `takeover` (any survivors: a network split makes two
        /// clusters) [default: auto]
        #[arg(long, value_name = "RULE", help_heading = "Cluster")]
        survival: Survival,
        /// Share of the partitions relative to other members, 1 to 10000 [default: 100]
        #[arg(long, value_name = "N", help_heading = "Cluster")]
        weight: Bounded<1, 10_000>,
        /// Vote, but hold no partition: a small third member that makes a majority possible
        #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true,
              default_missing_value = "true", help_heading = "Cluster")]
        witness: Switch,

        /// Where Redis clients connect (TCP); port 0 picks a free one [default: 127.0.0.1:6379]
        #[arg(long, value_name = "ADDR", help_heading = "Addresses")]
        resp: ListenAddress,
        /// Where peers and QUIC clients connect (UDP) [default: 127.0.0.1:7379]
        #[arg(long, value_name = "ADDR", help_heading = "Addresses")]
        quic: ListenAddress,
        /// Where the admin page, metrics and health are served (HTTP) [default: 127.0.0.1:9379]
        #[arg(long, value_name = "ADDR", help_heading = "Addresses")]
        admin: ListenAddress,
        /// The QUIC address that others should use, if it isn't the one listened on; its host
        /// goes for RESP and admin too
        #[arg(long, value_name = "HOST:PORT", help_heading = "Addresses")]
        advertise: HostPort,

        /// File with the cluster's secret (or RINGDOVE_SECRET), read at the start only; needed beyond loopback
        #[arg(long, value_name = "FILE", value_parser = path(), help_heading = "Security")]
        secret_file: PathBuf,
        /// Directory with ca.pem, node.pem and node.key (see `ringdove certs`), instead of a secret;
        /// new ones are in use a minute later, or at once after SIGHUP
        #[arg(long, value_name = "DIR", value_parser = path(), help_heading = "Security")]
        certs: PathBuf,
        /// File with the password that Redis clients must AUTH with; a new one is in use a minute later, or at once after
        /// SIGHUP
        #[arg(long, value_name = "FILE", value_parser = path(), help_heading = "Security")]
        require_pass_file: PathBuf,
        /// Speak TLS on the RESP port
        #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true,
              default_missing_value = "true", help_heading = "Security")]
        resp_tls: Switch,
        /// Certificate chain for --resp-tls, read again like --certs [default: the node's own]
        #[arg(long, value_name = "FILE", value_parser = path(), help_heading = "Security")]
        resp_tls_cert: PathBuf,
        /// Private key of --resp-tls-cert
        #[arg(long, value_name = "FILE", value_parser = path(), help_heading = "Security")]
        resp_tls_key: PathBuf,

        /// Memory for entries, counted in real bytes, at most 127GiB: 512mb, 2GiB; 0 is no bound. Of n nodes, if there
        /// are more than copies, each takes new writes up to (n-1)/n of it: the rest is for the copies of a lost node.
        /// With `allkeys-lru` they may fill all of it [default: 0]
        #[arg(long, value_name = "SIZE", help_heading = "Memory")]
        max_memory: ByteSize,
        /// When it is full: `noeviction`, `allkeys-lru`, `volatile-ttl` [default: noeviction]
        #[arg(long, value_name = "POLICY", help_heading = "Memory")]
        eviction: Eviction,
        /// The longest key, at most 64kb [default: 64kb]
        #[arg(long, value_name = "SIZE", help_heading = "Memory")]
        max_key_size: ByteSize,
        /// The longest value, at most 64mb [default: 64mb]
        #[arg(long, value_name = "SIZE", help_heading = "Memory")]
        max_value_size: ByteSize,

        /// Directory in which the node keeps its data, to return with it after a restart; made if it doesn't exist
        /// [default: in memory only]
        #[arg(long, value_name = "DIR", value_parser = path(), help_heading = "Disk")]
        data: PathBuf,
        /// The data directory was moved or restored to where it is, on purpose, and the original is gone. Without this a copied
        /// directory never counts as the latest data of a cluster, as the others may have written since
        #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true,
              default_missing_value = "true", help_heading = "Disk")]
        data_moved: Switch,
        /// Start although parts of the data directory are damaged: the data in them is lost, the rest is kept. For a node whose
        /// data no other one has; make a copy of the directory before
        #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true,
              default_missing_value = "true", help_heading = "Disk")]
        data_damaged: Switch,
        /// When writes reach the disk itself, for power cuts: `always` (before the reply), `everysec`, `no` (when the
        /// system likes). The death of the process alone loses nothing with any of them [default: everysec]
        #[arg(long, value_name = "WHEN", help_heading = "Disk")]
        sync: SyncPolicy,
        /// How long the others wait for a member with a data directory that is down, before they copy its data to another
        /// one. New writes have all their copies meanwhile. Use the same value everywhere [default: 60s]
        #[arg(long, value_name = "TIME", help_heading = "Disk")]
        rebuild_after: Millis,

        /// Redis connections at once [default: 10000]
        #[arg(long, value_name = "N", help_heading = "Clients")]
        max_clients: Bounded<1, 1_000_000>,
        /// How long a command may wait for its partition before it is refused; more than a failover takes
        /// [default: 8s]
        #[arg(long, value_name = "TIME", help_heading = "Clients")]
        op_timeout: Millis,
        /// Answer MOVED instead of forwarding, for cluster-aware Redis clients
        #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true,
              default_missing_value = "true", help_heading = "Clients")]
        resp_redirect: Switch,
        /// Let transactions on keys of several slots run, one command after the other and not atomically, instead
        /// of refusing them
        #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true,
              default_missing_value = "true", help_heading = "Clients")]
        split_transactions: Switch,
        /// Allow DEBUG SLEEP, which stalls the node on purpose
        #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true,
              default_missing_value = "true", help_heading = "Clients")]
        enable_debug_command: Switch,

        /// Accepted for version 0.1.0's sake, and without effect: records always travel in batches
        #[arg(long, value_name = "N", help_heading = "Operation")]
        unbatched_replication: Bounded<1, 1_000>,

        /// Keep the cluster at the feature level that it has, so that the program may be replaced by the version before.
        /// Without it the level rises half a minute after the last member was upgraded, and never falls. A cluster that
        /// this node forms begins at the oldest level
        #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true,
              default_missing_value = "true", help_heading = "Operation")]
        hold_level: Switch,
        /// Bytes a second that this node sends to make copies on others; 0 is no bound [default: 0]
        #[arg(long, value_name = "SIZE", help_heading = "Operation")]
        copy_rate: ByteSize,
        /// How long a graceful stop may take to hand partitions over. Kubernetes kills a container after 30s and Docker
        /// after 10s: let them wait longer than this (terminationGracePeriodSeconds: 70, stop_grace_period: 70s, docker
        /// stop -t 70) [default: 60s]
        #[arg(long, value_name = "TIME", help_heading = "Operation")]
        drain_timeout: Millis,
        /// What is logged to stderr: a level, or info,ringdove::drivers=debug [default: info]
        #[arg(long, value_name = "FILTER", help_heading = "Operation")]
        log: LogFilter,
        /// `text`, `plain` without time and colours, or `json`: each line of all output is an object then [default: text]
        #[arg(long = "log-format", value_name = "FORMAT", help_heading = "Operation")]
        "log_format" => log_lines: LineFormat,
    }
}
