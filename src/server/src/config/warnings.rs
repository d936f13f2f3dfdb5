//! Finds the settings that are valid, but risky or without effect.

use super::{ByteSize, EventClasses, EvictionPolicy, NodeConfig, RespTls, is_exposed};
use crate::process;
use std::net::{Ipv4Addr, SocketAddr};

impl NodeConfig {
    /// Warnings to log at start, about settings that are valid but risky or without effect.
    pub fn warnings(&self) -> Vec<String> {
        let mut warnings = Vec::new();
        let [resp, admin] = self.tcp_listeners();
        let open = |address: Option<SocketAddr>| address.as_ref().is_some_and(is_exposed);
        let has_passwords = self.require_pass.is_some() || self.acl_file.is_some();
        if open(resp) && !has_passwords && self.protected_mode {
            warnings.push(format!(
                "unless the cluster has a password, protected mode refuses the clients of other machines at {}: set \
                 --require-pass-file, or --protected-mode no",
                self.resp
            ));
        } else if open(resp) && !has_passwords && !self.tls_clients.need_certificates() {
            warnings.push(format!(
                "anyone who reaches {} can read and write: set --require-pass-file",
                self.resp
            ));
        }
        if open(resp) && has_passwords && (self.resp_tls == RespTls::Off || self.tls_clients.admits_plain) {
            warnings.push(format!(
                "passwords and values can be sent to {} in the clear: require TLS with --resp-tls",
                self.resp
            ));
        }
        if open(admin) {
            warnings.push(format!("the admin page at {} requires no password", self.admin));
        }
        for (flag, address) in [("resp", resp), ("admin", admin)] {
            let Some(address) = address else { continue };
            let advertised = self.quic.ip();
            if address.ip() == Ipv4Addr::UNSPECIFIED && advertised.is_ipv6() && !advertised.is_unspecified() {
                let port = address.port();
                warnings.push(format!(
                    "--{flag} {address} serves IPv4 only, but the node advertises the IPv6 host of \
                     --quic, {advertised}: use [::]:{port}"
                ));
            }
        }
        if self.memory_bytes_max > 0
            && let Some(memory) = process::memory_max().filter(|memory| self.memory_bytes_max > *memory)
        {
            let (wanted, available) = (ByteSize(self.memory_bytes_max), ByteSize(memory));
            warnings.push(format!(
                "--max-memory {wanted} is more than this machine or container has, {available}: the \
                 operating system may kill the node before it reaches the limit"
            ));
        }
        if let Some(reason) = self.tiny_memory_limit() {
            warnings.push(format!(
                "maxmemory: {reason} The node will refuse writes or evict keys until the limit is raised"
            ));
        }
        if self.eviction != EvictionPolicy::NoEviction
            && self.memory_bytes_max == 0
            && !self.has_default_memory_limit()
        {
            warnings.push(format!("--eviction {} has no effect without a memory limit", self.eviction));
        }
        let EventClasses(classes) = self.redis_parameters.notify_keyspace_events;
        if classes != EventClasses::default().0 && !classes.is_on() {
            warnings.push(format!(
                "--notify-keyspace-events {classes} publishes nothing: it needs both K or E and a class of events"
            ));
        }
        warnings
    }
}
