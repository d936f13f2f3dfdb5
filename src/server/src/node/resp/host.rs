//! Implements the `Host` and `NodeInfo` traits, through which a Redis connection accesses the engine, the node's
//! configuration and statistics, and other connections.

use super::{RespServer, RespSink};
use crate::config::{Password, ServerMode};
use crate::node::{ReplySink, data_directory, maps, parameters, raft_tasks};
use crate::process;
use ringdove_client::error::Error;
use ringdove_commands::session::sentinel::Condition;
use ringdove_commands::session::{
    Backend, ClientInfo, ConfigSetError, Connection, ConnectionId, EVENTS, Host, LinkInfo, LocalReplica,
    NodeInfo, NodeTask, OpId, STREAM_BLOCK_LEN, Stats, StoredParameters,
};
use ringdove_core::acl::User;
use ringdove_core::database::DATABASES;
use ringdove_core::ids::{Level, MapId, NodeId, PartitionId};
use ringdove_core::notifications::Classes;
use ringdove_core::pubsub::{Kind, Registry};
use ringdove_core::table::{ClusterSettings, Table};
use ringdove_core::time::Now;
use ringdove_engine::partition::primary::ReplyBytes;
use ringdove_engine::sink::EngineSink;
use std::cell::Ref;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::rc::Rc;
use std::sync::Arc;
use std::time::Duration;

/// Gives one connection's commands access to the engine and the RESP server.
pub(super) struct RespHost<'a> {
    pub(super) front: &'a RespServer,
    pub(super) sink: EngineSink<'a>,
    pub(super) password: Option<Rc<Password>>,
}

impl RespHost<'_> {
    /// All connections except the current one, which is mutably borrowed while its commands run.
    fn others<'a>(
        &self,
        sinks: &'a BTreeMap<u64, Rc<RespSink>>,
    ) -> impl Iterator<Item = Ref<'a, Connection>> {
        let own = self.sink.sink;
        sinks.values().filter(move |other| other.number != own).map(|other| other.connection.borrow())
    }

    /// The cluster's settings. If the node is not in a cluster yet, returns the settings with which it would form one.
    fn cluster_settings(&self) -> ClusterSettings {
        match self.sink.engine.table().incarnation.0 {
            0 => self.front.config.borrow().cluster,
            _ => self.sink.engine.settings(),
        }
    }
}

impl RespHost<'_> {
    /// Handles a `CONFIG SET` whose parameter at index `at` configures keyspace notifications.
    fn config_set_events(
        &mut self,
        parameters: &[(&str, &str)],
        at: usize,
    ) -> Result<(), (usize, ConfigSetError)> {
        let Some(classes) = Classes::parse(parameters[at].1) else {
            let reason = "Invalid event class character. Use 'Ag$lshzxeKEtmdn'.".to_owned();
            return Err((at, ConfigSetError::Invalid(reason)));
        };
        let others = [&parameters[..at], &parameters[at + 1..]].concat();
        self.config_set(&others).map_err(|(index, refusal)| (index + usize::from(index >= at), refusal))?;
        match self.sink.engine.set_notifications(classes) {
            true => Ok(()),
            false => Err((at, self.cannot_decide())),
        }
    }

    /// The error for a cluster-wide setting that can't be changed at the moment.
    fn cannot_decide(&self) -> ConfigSetError {
        let reason = match self.sink.engine.table().incarnation.0 {
            0 => "this node is not in a cluster yet: nothing was changed",
            _ if self.sink.engine.table().level < Level(3) => {
                "not all members support this setting yet: nothing was changed (see `ringdove status`)"
            }
            _ => "no majority of the members answers: nothing was changed",
        };
        ConfigSetError::Invalid(reason.to_owned())
    }
}

impl NodeInfo for RespHost<'_> {
    fn now(&self) -> Now {
        self.sink.now
    }

    fn clock_us(&self) -> u64 {
        self.front.core.mono_us()
    }

    fn me(&self) -> NodeId {
        self.sink.engine.me()
    }

    fn table(&self) -> &Table {
        self.sink.engine.table()
    }

    fn stats(&self) -> Stats {
        let (counters, sinks) = (&self.front.counters, self.front.sinks.borrow());
        let stats = self.sink.engine.stats();
        let used = self.sink.engine.bytes_used();
        let process = process::usage();
        let config = self.sink.engine.config();
        let databases = self.sink.engine.keys_of_databases();
        let (cache, catalog) = (self.sink.engine.script_cache(), &self.sink.engine.table().catalog);
        Stats {
            lua_bytes: self.sink.engine.script_memory(),
            unshared_scripts: cache.unshared(catalog).count() as u64,
            unshared_script_bytes: cache.unshared(catalog).sum::<usize>() as u64,
            scripts_evicted: cache.evicted() - counters.scripts_evicted_at_reset.get(),
            is_loading: self.sink.engine.is_loading(),
            journal: data_directory::stats(&self.front.core),
            process_id: std::process::id(),
            tcp_port: self.front.local.port(),
            uptime_s: (self.sink.now.mono_us - self.front.started_us) / 1_000_000,
            clients: sinks.len() as u64,
            clients_blocked: self.others(&sinks).filter(|connection| connection.is_waiting()).count() as u64,
            clients_max: u64::from(self.front.clients_max),
            memory_used_bytes: used,
            memory_peak_bytes: self.front.core.sample_memory(used),
            memory_resident_bytes: process.resident_bytes,
            memory_max_bytes: config.bytes_max,
            memory_policy: config.eviction.as_str(),
            connections_received: counters.accepted.get(),
            connections_rejected: counters.rejected.get(),
            connections_slow: counters.slow_closed.get(),
            handshakes_failed: self.front.handshakes.failed_lately(),
            commands: counters.commands.get(),
            commands_per_s: self.front.telemetry.calls_per_s(self.sink.now.mono_us),
            input_bytes: counters.input_bytes.get(),
            output_bytes: counters.output_bytes.get(),
            keys_expired: stats.expired - counters.expired_at_reset.get(),
            fields_expired: stats.fields_expired - counters.fields_expired_at_reset.get(),
            keys_evicted: stats.evicted - counters.evicted_at_reset.get(),
            hits: stats.hits - counters.hits_at_reset.get(),
            misses: stats.misses - counters.misses_at_reset.get(),
            channels: self.sink.engine.registry().names(Kind::Channel).len() as u64,
            patterns: self.sink.engine.registry().names(Kind::Pattern).len() as u64,
            shard_channels: self.sink.engine.registry().names(Kind::Shard).len() as u64,
            published: stats.published,
            tracking: self.sink.engine.tracking_counts(),
            cpu_user_us: process.cpu_user_us,
            cpu_system_us: process.cpu_system_us,
            keys: databases.iter().sum(),
            databases,
            expiring: self.sink.engine.expiring_of_databases(),
            subexpiring: self.sink.engine.subexpiring_of_databases(),
            saves: self.front.tasks.saves.get(),
            system: process::system(),
            system_memory_bytes: process::memory_max().unwrap_or(0),
        }
    }

    fn password(&self) -> Option<&[u8]> {
        self.password.as_ref().map(|password| password.expose())
    }

    fn config(&self, visit: &mut dyn FnMut(&str, &str)) {
        let config = self.sink.engine.config();
        let limits = self.front.config.borrow().limits;
        let yes_or_no = |is_on: bool| if is_on { "yes" } else { "no" };
        visit("maxmemory", &config.bytes_max.to_string());
        visit("maxmemory-policy", config.eviction.as_str());
        visit("maxclients", &self.front.clients_max.to_string());
        visit("proto-max-bulk-len", &limits.value_bytes_max.to_string());
        visit("port", &self.front.local.port().to_string());
        visit("bind", &self.front.local.ip().to_string());
        visit("databases", &DATABASES.to_string());
        let node = self.front.config.borrow();
        visit("timeout", &node.idle_timeout.as_secs().to_string());
        visit("tcp-keepalive", &node.tcp_keepalive.as_secs().to_string());
        visit("sentinel-name", &node.sentinel.names.join(","));
        let socket = node.unix_socket.as_ref();
        visit("unixsocket", &socket.map(|socket| socket.path.to_string_lossy()).unwrap_or_default());
        visit("unixsocketperm", &format!("{:o}", socket.map_or(0, |socket| socket.mode.0)));
        self.front.tuning.borrow().visit(visit);
        visit("save", "");
        visit("appendonly", yes_or_no(config.keeps_journal));
        if let Some(data) = &self.front.config.borrow().data {
            visit("appendfsync", self.front.config.borrow().sync.as_str());
            visit("dir", &data.to_string_lossy());
        }
        visit("cluster-enabled", yes_or_no(config.mode == ServerMode::Cluster));
        visit("announce-mode", config.mode.as_str());
        visit("ringdove-redirect", yes_or_no(self.front.redirect.get()));
        visit("split-transactions", yes_or_no(self.splits_transactions()));
        let settings = self.cluster_settings();
        visit("replicas", &settings.replicas.to_string());
        visit("min-copies", &settings.min_copies.to_string());
        visit("hold-level", yes_or_no(config.holds_level));
        visit(STREAM_BLOCK_LEN, &config.stream_block_len_max.to_string());
        visit(EVENTS, &self.sink.engine.notifications().to_string());
    }

    fn clients(&self, visit: &mut dyn FnMut(&ClientInfo)) {
        let sinks = self.front.sinks.borrow();
        for connection in self.others(&sinks) {
            visit(&connection.info());
        }
    }

    fn links(&self, visit: &mut dyn FnMut(&LinkInfo)) {
        for (node, peer) in self.sink.engine.peers().iter().filter(|(_, peer)| peer.linked) {
            visit(&LinkInfo { node, since_us: peer.linked_us, queued_bytes: peer.queued_bytes() });
        }
    }

    fn began_ms(&self, node: NodeId) -> Option<u64> {
        let began_us = match node == self.me() {
            true => Some(self.front.started_us),
            false => self.sink.engine.peers().get(node)?.began_by_us,
        };
        let Now { mono_us, wall_ms } = self.sink.now;
        Some(wall_ms.saturating_sub(mono_us.saturating_sub(began_us?) / 1_000))
    }

    fn answers_olric(&self, node: NodeId) -> bool {
        node == self.me() || self.sink.engine.peers().builds.level(node) >= Level::OLRIC
    }

    fn leader(&self) -> Option<NodeId> {
        self.sink.engine.peers().leader
    }

    fn local_replicas(&self, visit: &mut dyn FnMut(&LocalReplica<'_>)) {
        for partition in self.sink.engine.partitions().iter() {
            let Some(replica) = &partition.replica else { continue };
            let maps: Vec<_> =
                replica.shard.named_maps().map(|map| (map, replica.shard.len_of(map))).collect();
            let (keys, is_primary) = (replica.shard.len(), partition.is_primary());
            visit(&LocalReplica { partition: partition.id, is_primary, keys, maps: &maps });
        }
    }

    fn mode(&self) -> ServerMode {
        self.sink.engine.config().mode
    }

    fn redirects(&self) -> bool {
        self.front.redirect.get()
    }

    fn condition(&self) -> Condition {
        self.front.condition(self.sink.engine)
    }

    fn master_names(&self) -> Vec<String> {
        self.front.config.borrow().sentinel.names.clone()
    }

    fn is_sentinel_open(&self) -> bool {
        self.front.config.borrow().sentinel.is_open
    }

    fn is_sentinel_password(&self, given: &[u8]) -> bool {
        self.front.config.borrow().sentinel.password.as_ref().is_some_and(|password| password.matches(given))
    }

    fn keeps_data(&self) -> bool {
        self.front.core.keeps_data()
    }

    fn has_temporary_password(&self) -> bool {
        self.front.has_temporary_password.get()
    }

    fn stored_parameters(&self) -> StoredParameters {
        self.front.stored.borrow().clone()
    }

    fn debug_allowed(&self) -> bool {
        self.front.config.borrow().enable_debug_command
    }

    fn splits_transactions(&self) -> bool {
        self.front.splits_transactions.get()
    }
}

impl RespHost<'_> {
    /// Completes a request with the result of `work`, as one of Olric's replies. `failure` describes a timeout.
    fn await_maps(
        &self,
        request_id: OpId,
        failure: &'static str,
        work: impl Future<Output = Result<(), Error>> + 'static,
    ) {
        let Some(sink) = self.front.sinks.borrow().get(&self.sink.sink).cloned() else { return };
        tokio::task::spawn_local(async move {
            let reply = match work.await {
                Ok(()) => "+OK\r\n".to_owned(),
                Err(Error::MapRefused(reason)) => format!("-INVALIDARGUMENT invalid argument: {reason}\r\n"),
                Err(error) => format!("-CLUSTERQUORUM {failure}: {error}\r\n"),
            };
            sink.complete(request_id.0, ReplyBytes::from_slice(reply.as_bytes()));
        });
    }
}

impl Host for RespHost<'_> {
    #[inline(always)]
    fn backend(&mut self) -> &mut impl Backend {
        &mut self.sink
    }

    fn registry(&mut self) -> &mut Registry {
        self.sink.engine.registry_mut()
    }

    fn redirect(&self, partition: PartitionId) -> Option<SocketAddr> {
        if !self.front.redirect.get() {
            return None;
        }
        let table = self.sink.engine.table();
        let primary = table.assignment(partition).filter(|assignment| assignment.epoch.0 > 0)?.primary;
        (primary != self.sink.engine.me()).then(|| table.members.get(&primary).map(|member| member.resp))?
    }

    fn config_set(&mut self, parameters: &[(&str, &str)]) -> Result<(), (usize, ConfigSetError)> {
        let is_of_events = |(name, _): &(&str, &str)| *name == EVENTS;
        if let Some(at) = parameters.iter().position(is_of_events) {
            return self.config_set_events(parameters, at);
        }
        let mut config = self.front.config.borrow().clone();
        let warnings = config.warnings();
        config.cluster = self.cluster_settings();
        let before = config.cluster;
        let mut tuning = self.front.tuning.borrow().clone();
        parameters::change(&mut config, &mut tuning, parameters)?;
        for warning in config.warnings().iter().filter(|warning| !warnings.contains(warning)) {
            tracing::warn!("{warning}");
        }
        if config.cluster != before && !self.sink.engine.set_replicas(config.cluster.copies()) {
            let of_copies = |(name, _): &(&str, &str)| matches!(*name, "replicas" | "min-copies");
            let index = parameters.iter().position(of_copies).unwrap_or_default();
            return Err((index, self.cannot_decide()));
        }
        self.sink.engine.configure(|engine| {
            engine.bytes_max = config.memory_bytes_max;
            engine.eviction = config.eviction_policy();
            engine.mode = config.announce_mode;
            if let Some(len) = parameters::stream_block_len(parameters) {
                engine.stream_block_len_max = len;
            }
        });
        if config.hold_level != self.sink.engine.config().holds_level {
            self.sink.engine.hold_level(config.hold_level);
        }
        self.front.redirect.set(config.resp_redirect);
        self.front.splits_transactions.set(config.split_transactions);
        if parameters.iter().any(|(name, _)| name.eq_ignore_ascii_case("requirepass")) {
            self.front.password.replace(config.require_pass.clone().map(Rc::new));
            self.password = self.front.password.borrow().clone();
            self.front.has_temporary_password.set(self.password.is_some());
        }
        self.front.config.replace(config);
        self.front.tuning.replace(tuning);
        Ok(())
    }

    fn reset_stats(&mut self) {
        let counters = &self.front.counters;
        for counter in [
            &counters.accepted,
            &counters.rejected,
            &counters.slow_closed,
            &counters.commands,
            &counters.input_bytes,
            &counters.output_bytes,
        ] {
            counter.set(0);
        }
        self.front.handshakes.reset();
        counters.hits_at_reset.set(self.sink.engine.stats().hits);
        counters.misses_at_reset.set(self.sink.engine.stats().misses);
        counters.expired_at_reset.set(self.sink.engine.stats().expired);
        counters.fields_expired_at_reset.set(self.sink.engine.stats().fields_expired);
        counters.evicted_at_reset.set(self.sink.engine.stats().evicted);
        counters.scripts_evicted_at_reset.set(self.sink.engine.script_cache().evicted());
    }

    fn load_acl_file(&mut self) -> Result<Vec<Arc<User>>, String> {
        self.read_users()
    }

    fn save_acl_file(&mut self, users: &[Arc<User>]) -> Result<(), String> {
        self.write_users(users)
    }

    fn secure_random(&mut self, count: usize) -> Option<Vec<u8>> {
        // The thread's generator is cryptographically secure, and is seeded by the operating system.
        Some(rand::random_iter().take(count).collect())
    }

    fn kill(&mut self, connection: ConnectionId) {
        if let Some(sink) = self.front.sinks.borrow().get(&connection.0) {
            sink.killed.set(true);
            sink.wake.notify();
        }
    }

    fn sleep(&mut self, request_id: OpId, us: u64) {
        let Some(sink) = self.front.sinks.borrow().get(&self.sink.sink).cloned() else { return };
        tokio::task::spawn_local(async move {
            match us {
                // Yield instead of sleeping, because a timer takes at least a millisecond.
                0 => tokio::task::yield_now().await,
                us => tokio::time::sleep(Duration::from_micros(us)).await,
            }
            sink.complete(request_id.0, ReplyBytes::from_slice(b"+OK\r\n"));
        });
    }

    fn perform(&mut self, request_id: OpId, task: NodeTask) {
        let Some(sink) = self.front.sinks.borrow().get(&self.sink.sink).cloned() else { return };
        tokio::task::spawn_local(self.front.tasks.clone().perform(
            self.front.core.clone(),
            sink,
            request_id,
            task,
        ));
    }

    fn note_sentinel_client(&mut self) {
        self.front.has_sentinel_clients.set(true);
    }

    fn await_agreement(&mut self, request_id: OpId) {
        let Some(sink) = self.front.sinks.borrow().get(&self.sink.sink).cloned() else { return };
        let core = self.front.core.clone();
        tokio::task::spawn_local(async move {
            raft_tasks::wait_for_all_members(&core).await;
            sink.complete(request_id.0, ReplyBytes::from_slice(b"+OK\r\n"));
        });
    }

    fn swap(&mut self, request_id: OpId, databases: [u8; 2]) {
        let Some(sink) = self.front.sinks.borrow().get(&self.sink.sink).cloned() else { return };
        let core = self.front.core.clone();
        tokio::task::spawn_local(async move {
            let reply = raft_tasks::swap(&core, databases).await;
            sink.complete(request_id.0, ReplyBytes::from_slice(reply.as_bytes()));
        });
    }

    fn open_map(&mut self, request_id: OpId, name: &str) {
        let (core, name) = (self.front.core.clone(), name.to_owned());
        self.await_maps(request_id, "the map is not defined yet", async move {
            maps::create(core, &name).await.map(drop)
        });
    }

    fn refresh_maps(&mut self, request_id: OpId) {
        self.await_maps(
            request_id,
            "it is unknown whether the map exists",
            maps::refresh(self.front.core.clone()),
        );
    }

    fn destroy_map(&mut self, request_id: OpId, map: MapId) {
        let destroying = maps::destroy(self.front.core.clone(), map);
        self.await_maps(request_id, "the map is empty, but may still have its name", destroying);
    }
}
