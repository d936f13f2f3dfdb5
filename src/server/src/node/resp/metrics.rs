//! The metrics of Redis clients, and the division of the node's memory.

use super::RespServer;
use crate::admin_http::Metrics;
use crate::node::threads::ThreadId;
use crate::process::Usage;
use ringdove_engine::interface::EngineView;
use ringdove_session::{MemoryPurposes, MemoryStats};
use std::sync::atomic::Ordering::Relaxed;

/// The measured memory of an idle connection.
const CONNECTION_BYTES: usize = 6 << 10;
/// The same with TLS.
const TLS_CONNECTION_BYTES: usize = 14 << 10;

impl RespServer {
    /// Divides the resident memory of the process by purpose.
    pub fn memory(&self, engine: EngineView<'_>, process: Usage) -> MemoryStats {
        let each: usize = if self.tls.lock().is_some() { TLS_CONNECTION_BYTES } else { CONNECTION_BYTES };
        let mut purposes: MemoryPurposes = engine.memory_purposes();
        purposes += MemoryPurposes {
            read_ahead: self.core.budget().read_ahead.bytes() as u64,
            journal_buffers: self.core.0.unwritten.bytes() as u64,
            connections: (self.counters.connections.load(Relaxed) * each) as u64,
            program: process.mapped_bytes,
            ..MemoryPurposes::default()
        };
        MemoryStats::new(process.resident_bytes, purposes, self.core.budget().usage())
    }

    /// Writes the counters of this listener. `CONFIG RESETSTAT` resets the command and error counters to zero, which
    /// Prometheus interprets as a restart of the node.
    pub fn describe(&self, metrics: &mut Metrics) {
        metrics
            .counter(
                "ringdove_resp_tls_handshakes_failed_total",
                "TLS handshakes of Redis clients that failed.",
            )
            .sample(&[], self.handshakes.failed() as f64);
        let telemetry = self.telemetry(ThreadId::LINKS);
        let by_name = telemetry.commands();
        let mut family = metrics.counter(
            "ringdove_resp_commands_total",
            "Commands that this node received from Redis clients, by command.",
        );
        for (name, figures) in by_name.iter().filter(|(_, figures)| figures.calls() > 0) {
            family = family.sample(&[("command", name)], figures.calls() as f64);
        }
        let mut family = metrics.counter(
            "ringdove_resp_command_seconds_total",
            "Total time until the replies to Redis clients were ready, by command.",
        );
        for (name, figures) in by_name.iter().filter(|(_, figures)| figures.calls() > 0) {
            family = family.sample(&[("command", name)], figures.us as f64 / 1e6);
        }
        let mut family =
            metrics.counter("ringdove_resp_errors_total", "Error replies to Redis clients, by code.");
        for (code, &count) in &telemetry.errors() {
            family = family.sample(&[("code", code)], count as f64);
        }
    }
}
