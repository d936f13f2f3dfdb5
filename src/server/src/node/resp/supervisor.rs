//! The background task of the RESP server. It applies the parameters that the cluster has stored, keeps clients of
//! Sentinel on a working node, and closes idle connections.

use super::host::RespHost;
use super::{RespServer, RespSink};
use crate::config::ServerMode;
use crate::node::{ReplySink, parameters};
use ringdove_commands::session::StoredParameters;
use ringdove_commands::session::sentinel::{self, Condition};
use ringdove_core::pubsub::{Kind, Publication};
use ringdove_core::table::Member;
use ringdove_engine::node::Engine;
use ringdove_engine::sink::EngineSink;
use std::rc::Rc;
use std::time::Duration;
use tokio::time::Instant;

/// How often the node's condition is checked. A new partition table is handled at once.
const PERIOD: Duration = Duration::from_millis(100);
/// How often idle connections are looked for.
const IDLE_PERIOD: Duration = Duration::from_secs(1);
/// A node that has been unable to serve for this long ends its connections, and again after each further such period.
/// The period outlasts a lease that lapses briefly, and lets an operator's command finish.
const DISMISS_AFTER: Duration = Duration::from_secs(1);

/// What the task remembers between its checks.
#[derive(Default)]
struct Watch {
    /// The master that the node has named last.
    master: Option<Member>,
    /// When the connections are ended next, if the node is still unable to serve then.
    dismisses_at: Option<Instant>,
    has_logged: bool,
}

impl RespServer {
    /// Records the node's initial parameters, and returns the task. Call this before any client connects.
    pub fn supervise(self: Rc<Self>) -> impl Future<Output = ()> {
        let pinned = parameters::pinned(&self.config.borrow());
        self.stored.replace(self.with_host(|host| StoredParameters::begin(pinned, &self.telemetry, host)));
        async move {
            let (mut tables, mut watch) = (self.core.tables(), Watch::default());
            let mut idle_check_at = Instant::now();
            self.follow_stored_parameters();
            loop {
                if let Ok(Ok(())) = tokio::time::timeout(PERIOD, tables.changed()).await {
                    self.follow_stored_parameters();
                }
                self.announce_master(&mut watch);
                self.dismiss_if_unable(&mut watch);
                if Instant::now() >= idle_check_at {
                    idle_check_at = Instant::now() + IDLE_PERIOD;
                    self.close_idle();
                }
            }
        }
    }

    /// Makes the node stop naming itself as the master.
    pub fn begin_stopping(&self) {
        self.is_stopping.set(true);
    }

    /// Whether the node can serve clients.
    pub(super) fn condition(&self, engine: &Engine) -> Condition {
        let table = engine.table();
        if engine.is_loading() || table.incarnation.0 == 0 || engine.waits_for().is_some() {
            Condition::Starting
        } else if !table.is_live(engine.me()) || !engine.sees_majority() {
            Condition::CutOff
        } else if self.is_stopping.get() || engine.is_leaving() {
            Condition::Stopping
        } else {
            Condition::Serving
        }
    }

    /// Runs `act` with a host that belongs to no connection.
    pub(super) fn with_host<R>(&self, act: impl FnOnce(&mut RespHost<'_>) -> R) -> R {
        let password = self.password.borrow().clone();
        self.core.with(|engine, now| {
            act(&mut RespHost { front: self, sink: EngineSink { engine, now, sink: 0 }, password })
        })
    }

    fn follow_stored_parameters(&self) {
        let mut stored = self.stored.borrow_mut();
        for (name, value, outcome) in self.with_host(|host| stored.follow(&self.telemetry, host)) {
            match outcome {
                Ok(()) => {
                    tracing::info!(name, value, "a parameter follows the value that the cluster stores")
                }
                Err(error) => tracing::warn!(
                    name, value, %error,
                    "this node cannot use a parameter that the cluster stores, and keeps its own value: change the \
                     stored value with CONFIG REWRITE, or remove it with CONFIG UNSET"
                ),
            }
        }
    }

    /// Tells this node's subscribers when the node names another master than before.
    fn announce_master(&self, watch: &mut Watch) {
        self.core.inspect(|engine, _| {
            let (table, mode) = (engine.table(), engine.config().mode);
            let Some(new) = sentinel::master(table, engine.me(), mode, self.condition(engine)) else {
                return;
            };
            if watch.master.as_ref().is_some_and(|old| old.node == new.node) {
                return;
            }
            let Some(old) = watch.master.replace(new.clone()) else { return };
            let (config, sinks) = (self.config.borrow(), self.sinks.borrow());
            let events =
                config.sentinel.names.iter().flat_map(|name| sentinel::switch_events(name, &old, new, table));
            for (channel, payload) in events {
                let (channel, payload) = (channel.as_bytes(), payload.as_bytes());
                engine.registry().publish(
                    &Publication { sharded: false, channel, payload },
                    |sink, message| {
                        // An application that subscribes to `*` and doesn't use Sentinel expects only its own messages.
                        let is_expected = message.kind == Kind::Channel || self.has_sentinel_clients.get();
                        if let Some(sink) = sinks.get(&sink).filter(|_| is_expected) {
                            sink.deliver(message);
                        }
                    },
                );
            }
        });
    }

    /// Ends the connections of a node that cannot serve while another node might. Clients of Sentinel and of load
    /// balancers look for another node only when they lose their connection. Cluster clients move by themselves.
    fn dismiss_if_unable(&self, watch: &mut Watch) {
        let config = self.config.borrow();
        let condition = self.core.inspect(|engine, _| {
            let has_alternative = !config.seeds.is_empty() || engine.table().members.len() > 1;
            let clients_stay =
                engine.config().mode == ServerMode::Standalone || self.has_sentinel_clients.get();
            (has_alternative && clients_stay).then(|| self.condition(engine))
        });
        let Some(condition @ (Condition::Starting | Condition::CutOff)) = condition else {
            (watch.dismisses_at, watch.has_logged) = (None, false);
            return;
        };
        let now = Instant::now();
        if now < *watch.dismisses_at.get_or_insert(now + DISMISS_AFTER) {
            return;
        }
        watch.dismisses_at = Some(now + DISMISS_AFTER);
        // Commands that have begun still get their replies.
        let ends_at = now + Duration::from_millis(config.limits.op_timeout_ms.into());
        let is_settled = |sink: &&Rc<RespSink>| sink.opened_at.elapsed() >= DISMISS_AFTER / 2;
        for sink in self.sinks.borrow().values().filter(is_settled) {
            sink.end_by(ends_at);
            if !std::mem::replace(&mut watch.has_logged, true) {
                tracing::warn!(
                    "this node is {condition}: it closes Redis connections, so that clients use another node"
                );
            }
        }
    }

    /// Closes the connections that have been idle for longer than the `timeout` parameter. As in Redis, subscribers and
    /// blocked clients are not idle.
    fn close_idle(&self) {
        let (timeout, now_us) = (self.config.borrow().idle_timeout, self.core.mono_us());
        if timeout.is_zero() {
            return;
        }
        for sink in self.sinks.borrow().values() {
            let connection = sink.connection.borrow();
            match connection.idle_since_us() {
                None => sink.busy_at_us.set(now_us + IDLE_PERIOD.as_micros() as u64),
                Some(since_us) => {
                    let idle_us = now_us.saturating_sub(since_us.max(sink.busy_at_us.get()));
                    if Duration::from_micros(idle_us) > timeout {
                        sink.end_by(Instant::now());
                    }
                }
            }
        }
    }
}
