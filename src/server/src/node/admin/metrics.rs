//! The metrics of the engine, the mesh and the process that the cluster's status does not contain.

use super::REFUSED;
use crate::admin_http::{ClusterStatus, Metrics};
use crate::process;
use ringdove_engine::message::DatabaseLoad;
use ringdove_engine::waiting::WaitReason;

pub(super) fn observer_metrics((buffer_bytes, sent_bytes): (u64, u64), metrics: &mut Metrics) {
    metrics
        .gauge(
            "ringdove_observer_buffer_bytes",
            "Memory for the recent writes that backups and imports read.",
        )
        .sample(&[], buffer_bytes as f64);
    metrics
        .counter("ringdove_observer_sent_bytes_total", "Bytes sent to backups and imports.")
        .sample(&[], sent_bytes as f64);
}

pub(super) fn own_metrics(status: &ClusterStatus, metrics: &mut Metrics) {
    let mut family =
        metrics.counter("ringdove_events_total", "Events of the engine since the node's start, by kind.");
    for (name, &count) in status.counters.iter().filter(|(name, _)| !name.starts_with(REFUSED)) {
        family = family.sample(&[("kind", name)], count as f64);
    }
    let mut family = metrics.counter(
        "ringdove_refused_total",
        "Messages of members that were refused since the node's start, by reason.",
    );
    for (name, &count) in &status.counters {
        if let Some(reason) = name.strip_prefix(REFUSED) {
            family = family.sample(&[("reason", reason)], count as f64);
        }
    }
    let usage = process::usage();
    metrics
        .gauge("ringdove_process_resident_bytes", "Resident memory of the process.")
        .sample(&[], usage.resident_bytes as f64);
    metrics
        .counter("ringdove_process_cpu_seconds_total", "Processor time of the process, by mode.")
        .sample(&[("mode", "user")], usage.cpu_user_us as f64 / 1e6)
        .sample(&[("mode", "system")], usage.cpu_system_us as f64 / 1e6);
}

/// Writes the metrics of the databases whose keys this node holds as primary.
pub(super) fn database_metrics(databases: &[DatabaseLoad], metrics: &mut Metrics) {
    type Figure = fn(&DatabaseLoad) -> Option<u64>;
    let figures: [(_, _, Figure); 3] = [
        ("ringdove_database_keys", "Keys for which this node is the primary, by database.", |load| {
            Some(load.keys)
        }),
        (
            "ringdove_database_bytes",
            "Bytes of the entries for which this node is the primary, by database.",
            |load| Some(load.bytes),
        ),
        (
            "ringdove_database_max_bytes",
            "Maximum size of a database that is stored in one partition and must therefore fit on one \
             node, in bytes.",
            |load| load.room,
        ),
    ];
    for (name, help, figure) in figures {
        let mut family = metrics.gauge(name, help);
        for load in databases {
            if let Some(value) = figure(load) {
                family = family.sample(&[("database", &load.number.to_string())], value as f64);
            }
        }
    }
}

pub(super) fn waiting_metrics(counts: &[(WaitReason, usize)], metrics: &mut Metrics) {
    let mut family = metrics
        .gauge("ringdove_waiting_operations", "Operations at this node that cannot run yet, by reason.");
    for &(reason, count) in counts {
        family = family.sample(&[("reason", reason.name())], count as f64);
    }
}

pub(super) fn mesh_metrics(counters: &crate::quic::MeshCounters, metrics: &mut Metrics) {
    let mut family =
        metrics.counter("ringdove_mesh_total", "Counts of the QUIC mesh since the node's start, by kind.");
    for (name, count) in counters.named() {
        family = family.sample(&[("kind", name)], count as f64);
    }
}
