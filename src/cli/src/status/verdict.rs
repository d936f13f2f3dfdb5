//! The first line of `ringdove status`. It follows the worst finding, whereas [`Health`] and the exit status only describe the
//! partitions. The admin page applies the same rules.

use ringdove_server::admin_http::{ClusterStatus, FindingView, Health, Severity};

pub(super) fn of(status: &ClusterStatus, findings: &[FindingView]) -> &'static str {
    let has = |severity: Severity| findings.iter().any(|finding| finding.severity == severity);
    match status.health {
        Health::NoMajority => {
            "no majority: this node refuses commands that need a majority, and the information below may be outdated"
        }
        Health::Degraded => "degraded: some partitions are not served",
        _ if status.standby.as_ref().is_some_and(|standby| standby.is_out_of_service) => {
            "out of service: all partitions are online, but the cluster sends its clients away"
        }
        _ if status.members.iter().any(|member| member.refuses_writes) => {
            "out of memory: all partitions serve reads and deletes, but other writes may fail"
        }
        _ if has(Severity::Critical) => "at risk: all partitions are online, but there is a critical finding",
        Health::Healing => "healing: all partitions are served, but some lack replicas",
        _ if has(Severity::Warning) => "needs attention: all partitions are served, but there is a warning",
        Health::FewerCopies => "serving with fewer replicas than configured: too few members",
        Health::Balancing => "healthy: all replicas are in sync, and some are moving to other members",
        Health::Healthy => "healthy",
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_verdict_is_never_better_than_the_worst_finding() {
        // The verdicts with a notice, with a further warning, and with a further critical finding.
        for (health, expected) in [
            (Health::Healthy, ["healthy", "needs attention", "at risk"]),
            (Health::Balancing, ["healthy", "needs attention", "at risk"]),
            (Health::FewerCopies, ["serving with fewer", "needs attention", "at risk"]),
            (Health::Healing, ["healing", "healing", "at risk"]),
            (Health::Degraded, ["degraded"; 3]),
            (Health::NoMajority, ["no majority"; 3]),
        ] {
            let (status, mut findings) = (ClusterStatus { health, ..ClusterStatus::default() }, Vec::new());
            for (severity, expected) in
                [Severity::Notice, Severity::Warning, Severity::Critical].into_iter().zip(expected)
            {
                findings.push(FindingView { severity, ..FindingView::default() });
                assert!(of(&status, &findings).starts_with(expected), "{health:?} with {severity:?}");
            }
        }
    }
}
