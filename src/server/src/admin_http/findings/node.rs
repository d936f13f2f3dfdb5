//! The findings of a node about itself.

use super::{Findings, Kind, counted};
use crate::admin_http::{ClusterStatus, DataDirectoryView};
use crate::config::ByteSize;
use ringdove_core::failure_timeout::FailureTimeout;

const SATURATED_PERCENT: f64 = 90.0;
const OLD_LOCK_MS: u64 = 10_000;
const CERTIFICATE_LEFT_S: i64 = 14 * 86_400;
/// Slow commands are reported once those of a minute have run for this long together.
const SLOW_TOTAL_MS: u64 = 100;
const UNSYNCED_MS: u64 = 2_000;
/// A sync of this duration is slow if each write waits for it. Otherwise, a sync may take ten times as long.
const SYNC_US: u64 = 100_000;
const REPLAY_MS: u64 = 300_000;

pub(super) fn find(status: &ClusterStatus, findings: &mut Findings<'_>) {
    let own = status.member(&status.node);
    let name: &str = own.map_or("this node", |own| &own.name);
    const MEND: &str = "Correct the configuration, and restart the node that is wrong. To change the secret, give the old one in \
        --previous-secret-file. If the address now belongs to another cluster, correct the seeds, and see docs/recovery.md.";
    for (kind, is_starting, action) in
        [(Kind::PeersRefuse, false, MEND), (Kind::PeersStarting, true, "Wait.")]
    {
        let mut refusals = status.refusals.iter().filter(|it| it.is_starting == is_starting);
        if let Some(first) = refusals.next() {
            let more: String = match refusals.count() {
                0 => String::new(),
                more => format!(". The same holds for {}", counted(more, "more node", "more nodes")),
            };
            findings.add(kind, first.describe(name) + &more, action);
        }
    }
    load(status, name, findings);
    timeout(status, name, findings);
    status.data_folder.iter().for_each(|it| directory(it, name, own.map_or(0, |own| own.bytes), findings));
    if let Some(left_s) = status.certificate_left_s.filter(|&left_s| left_s < CERTIFICATE_LEFT_S) {
        let (kind, when): (Kind, String) = match left_s {
            ..=0 => (
                Kind::CertificateExpired,
                "has expired, so no link to that node can be opened again".to_owned(),
            ),
            _ => (
                Kind::CertificateExpires,
                format!("expires within {}", counted(left_s as usize / 86_400 + 1, "day", "days")),
            ),
        };
        let action = "Replace its files. The node reads them within a minute, and needs no restart.";
        findings.add(kind, format!("a certificate of {name} {when}"), action);
    }
    if status.counters.get("invariant_alarms").is_some_and(|&count| count > 0) {
        let summary = format!("{name} has detected a bug in ringdove, and contained its effects");
        findings.add(
            Kind::InvariantBroken,
            summary,
            "Please report the bug, with the error in the node's log.",
        );
    }
    for exceeded in &status.exceeded_limits {
        let last: String =
            exceeded.command.as_ref().map_or_else(String::new, |name| format!(", last with {name}"));
        findings.add(
            Kind::LimitExceeded,
            format!(
                "clients of {name} have exceeded the limit on {} {}{last}, and their libraries may hide the error",
                exceeded.limit,
                counted(exceeded.count as usize, "time", "times")
            ),
            &exceeded.remedy,
        );
    }
}

/// A timeout below the default is too short if a round trip, or a sync that every message waits for, takes a quarter of it.
fn timeout(status: &ClusterStatus, name: &str, findings: &mut Findings<'_>) {
    let own_ms: Option<u64> = status.member(&status.node).and_then(|own| own.failure_timeout_ms);
    let Some(timeout_ms) = own_ms.filter(|&ms| ms * 1_000 < FailureTimeout::DEFAULT.us()) else { return };
    let trips =
        status.members.iter().filter_map(|it| Some((it.rtt_us?, format!("a round trip to {}", it.name))));
    let directory = status.data_folder.iter().filter(|it| it.sync.as_deref() == Some("always"));
    let syncs = directory.map(|it| (it.recent_sync_us, "a sync".to_owned()));
    if let Some((us, cause)) = trips.chain(syncs).max().filter(|(us, _)| 4 * us > timeout_ms * 1_000) {
        findings.add(
            Kind::TimeoutTooShort,
            format!(
                "the failure timeout of {name} is only {timeout_ms} ms, but {cause} takes {} ms",
                us / 1_000
            ),
            "Leases lapse, and needless failovers become likely. Raise --failure-timeout on all nodes.",
        );
    }
}

fn load(status: &ClusterStatus, name: &str, findings: &mut Findings<'_>) {
    if let Some(memory) = status.memory.as_ref().filter(|it| it.slowed_clients > 0 || it.slowed_percent > 0.0)
    {
        findings.add(
            Kind::ClientsSlowed,
            format!(
                "{name} is slowing clients down, because its budget for work in progress is spent ({} % of the last second, {} \
                 waiting now)",
                memory.slowed_percent, memory.slowed_clients
            ),
            "Clients send more than the cluster completes. `ringdove top` shows the busiest clients.",
        );
    }
    if let Some(locks) = status.locks.filter(|locks| locks.oldest_ms >= OLD_LOCK_MS) {
        findings.add(
            Kind::LockStuck,
            format!("commands on the locked keys of p{} have been waiting at {name} for {} s", locks.oldest_partition, locks.oldest_ms / 1_000),
            "Bring the offline partitions back. The lock ends once all partitions of its transaction are available.",
        );
    }
    if let Some(percent) = status.lock_wait_percent {
        findings.add(
            Kind::LocksContended,
            format!("transactions on several slots spend {percent} % of their time at {name} waiting for each other's locks"),
            "`ringdove top` shows the keys. Put the keys of a transaction into one slot, with a common hash tag, a key group or a \
             database from 1 to 15. If the commands need not be atomic, send a plain pipeline (`transaction=False` in redis-py), or \
             start the nodes with --split-transactions.",
        );
    }
    if let Some(slow) = status.slow_commands.as_ref().filter(|slow| slow.total_ms >= SLOW_TOTAL_MS) {
        findings.add(
            Kind::SlowCommands,
            format!(
                "clients of {name} have sent {} in the last minute, of which {} has run longest, for {} ms",
                counted(slow.count as usize, "slow command", "slow commands"),
                slow.slowest,
                slow.slowest_ms
            ),
            "Other commands may wait for these. `ringdove top` shows their arguments and their clients.",
        );
    }
    if let Some(thread) =
        status.threads.iter().find(|it| it.clients.is_some() && it.cpu_percent > SATURATED_PERCENT)
    {
        findings.add(
            Kind::ThreadSaturated,
            format!("thread {} of {name} uses a whole core", thread.name),
            "`ringdove top` shows the keys, clients and commands behind the load. If the load is intended, raise --threads or add nodes.",
        );
    }
}

fn directory(directory: &DataDirectoryView, name: &str, data_bytes: u64, findings: &mut Findings<'_>) {
    if let Some(fault) = &directory.fault {
        let action = "Free space on the disk, or check the disk and start the node again.";
        findings.add(
            Kind::DataFolderFaulty,
            format!("the data directory of {name} is faulty: {fault}"),
            action,
        );
    }
    if let (Some(bytes), Some(free)) = (directory.disk_bytes, directory.disk_free_bytes)
        && free < bytes / 10
    {
        findings.add(
            Kind::DiskFillsUp,
            format!("the disk of {name} has only {} of {} free", ByteSize(free), ByteSize(bytes)),
            "Free some space, or give the node a larger disk. A full disk refuses the writes that need space.",
        );
    }
    let sync_us_max: Option<u64> = match directory.sync.as_deref() {
        Some("always") => Some(SYNC_US),
        Some("auto" | "everysec") => Some(10 * SYNC_US),
        _ => None,
    };
    if sync_us_max
        .is_some_and(|us_max| directory.recent_sync_us > us_max || directory.unsynced_ms > UNSYNCED_MS)
    {
        let ms: u64 = (directory.recent_sync_us / 1_000).max(directory.unsynced_ms);
        findings.add(
            Kind::DiskSlow,
            format!("the disk of {name} is slow: it takes {:.1} s to sync writes, with --sync {}", ms as f64 / 1e3, directory.sync.as_deref().unwrap_or_default()),
            "Writes wait for that disk with --sync always, if they have no other copy, or if no other node's disk keeps up. Look for other programs that use \
             the disk, or give the node a faster one.",
        );
    }
    if !directory.replay.is_done && directory.replay.ms > REPLAY_MS {
        findings.add(
            Kind::ReplaySlow,
            format!(
                "{name} has been reading its data directory for {} min, and serves nothing yet",
                directory.replay.ms / 60_000
            ),
            "Wait, because a restart begins again. Later, give the node a faster disk, or add nodes.",
        );
    }
    if directory.replay.is_done && directory.bytes > 3 * data_bytes + (1 << 30) {
        findings.add(
            Kind::CompactionBehind,
            format!(
                "the journal of {name} has {}, more than three times its live data",
                ByteSize(directory.bytes)
            ),
            "Compaction needs free space, and a disk that keeps up with the writes.",
        );
    }
    if let Some(set) = directory.set_aside.last() {
        findings.add(
            Kind::DataSetAside,
            format!(
                "{name} has set aside {}, because {}",
                counted(set.keys as usize, "key", "keys"),
                set.reason
            ),
            &format!("To inspect the keys, run `ringdove backup --from {} FILE` on that machine.", set.path),
        );
    }
}
