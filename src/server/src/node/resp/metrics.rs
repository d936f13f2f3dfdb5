//! Metrics of Redis clients for Prometheus.

use super::RespServer;
use crate::admin_http::Metrics;
use crate::node::threads::ThreadId;

impl RespServer {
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
