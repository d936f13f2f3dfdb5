//! Cluster discovery. Dials the seeds and passes their answers to the engine, which decides whether to wait for an
//! existing cluster or to form a new one.

use super::NodeCore;
use super::links::OTHER_CLUSTER;
use crate::config::{HostPort, NodeConfig};
use crate::quic::Mesh;
use futures_util::future::join_all;
use ringdove_client::quic::DialError;
use ringdove_core::ids::NodeId;
use ringdove_engine::node::bootstrap::{BootstrapStep, Reason};
use ringdove_engine::node::{DialResult, Seeds};
use std::collections::BTreeMap;
use std::fmt::Write;
use std::net::{IpAddr, SocketAddr};
use std::time::Duration;
use tokio::time::Instant;

/// How often seeds are dialled until the node is a member.
const SEED_PERIOD: Duration = Duration::from_millis(500);
/// How often a member dials the seeds to which it has no link.
const REDIAL_PERIOD: Duration = Duration::from_secs(5);
/// How often a member checks that it is still a member.
const MEMBER_PERIOD: Duration = Duration::from_secs(1);
/// How often to check whether the journal replay has finished.
const LOADING_PERIOD: Duration = Duration::from_millis(10);
/// How often a waiting node logs the reason.
const REPORT_PERIOD: Duration = Duration::from_secs(5);
/// Waiting is only logged after this time, because a short wait is normal when nodes start together.
const QUIET_PERIOD: Duration = Duration::from_secs(2);
/// Timeout of a DNS lookup. The next round tries again.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

/// One round of dialling the seeds.
struct Round {
    seeds: Seeds,
    /// Errors, by seed or address.
    faults: BTreeMap<String, String>,
    /// Why this version of the program can't be part of the cluster that a seed is in.
    outdated: Option<String>,
    /// Whether a seed is temporarily refusing links, for example because it is replaying its journal.
    has_busy: bool,
}

/// Dials the seeds until the local node appears in a cluster's partition table. A member keeps dialling the seeds to
/// which it has no link, because they may be in another cluster, or may have replaced all the peers that it knew.
pub(super) async fn follow(core: NodeCore, mesh: Mesh, config: NodeConfig) {
    let started = Instant::now();
    let mut reported = None;
    let mut joined = false;
    let mut answered = BTreeMap::new();
    // When this node last dialled as a member, and whether it had links then.
    let mut redialled: Option<(Instant, bool)> = None;
    loop {
        if core.inspect(|engine, _| engine.is_reading()) {
            tokio::time::sleep(LOADING_PERIOD).await;
            continue;
        }
        let (leaving, listed, linked) = core.inspect(|engine, _| {
            let table = engine.table();
            let listed = table.incarnation.0 != 0 && table.members.contains_key(&engine.me());
            (engine.is_leaving(), listed, engine.peers().iter().any(|(_, peer)| peer.linked))
        });
        if listed && !joined {
            log_joined(&core, &config);
        }
        joined = listed;
        let is_due =
            redialled.is_none_or(|(at, had_links)| at.elapsed() >= REDIAL_PERIOD || (had_links && !linked));
        if leaving || (listed && (!is_due || config.seeds.is_empty())) {
            tokio::time::sleep(MEMBER_PERIOD).await;
            continue;
        }
        if !listed {
            // A seed may be a load balancer, which leads to another node each time.
            answered.retain(|_, node| *node != mesh.node());
        }
        let round = dial_all(&mesh, &config, &mut answered).await;
        if listed {
            core.with(|engine, now| engine.seeds_answered(now, &round.seeds, config.cluster));
            redialled = Some((Instant::now(), linked));
            continue;
        }
        let is_linked = round.seeds.found.iter().any(|(_, dialled)| matches!(dialled, DialResult::Linked(_)));
        if let Some(reason) = round.outdated.as_ref().filter(|_| !is_linked) {
            core.end(format!("this node can't join the cluster of its seeds: {reason}"));
        }
        let outlook = core.with(|engine, now| engine.seeds_answered(now, &round.seeds, config.cluster));
        match outlook {
            BootstrapStep::Form { needed } => {
                tracing::info!(needed, "no seed is in a cluster: forming a new one");
                reported = Some(Instant::now());
            }
            BootstrapStep::Wait(reason)
                if started.elapsed() >= QUIET_PERIOD
                    && reported.is_none_or(|at: Instant| at.elapsed() >= REPORT_PERIOD) =>
            {
                reported = Some(Instant::now());
                report(reason, &round, &core.inspect(|engine, _| engine.missing_members()));
            }
            BootstrapStep::Wait(_) => {}
        }
        tokio::time::sleep(SEED_PERIOD).await;
    }
}

fn log_joined(core: &NodeCore, config: &NodeConfig) {
    let (settings, members) =
        core.inspect(|engine, _| (engine.table().settings, engine.table().members.len()));
    tracing::info!(members, "joined the cluster");
    if settings != config.cluster {
        tracing::warn!(
            cluster = ?settings,
            this_node = ?config.cluster,
            "this node's cluster settings have no effect: the cluster keeps its own"
        );
    }
}

fn report(reason: Reason, round: &Round, missing: &[String]) {
    let mut details = String::new();
    for (seed, fault) in &round.faults {
        let _infallible = write!(details, "{}{seed}: {fault}", if details.is_empty() { "" } else { "; " });
    }
    let hint = match round.seeds.unresolved {
        0 => "",
        _ => {
            " (a headless service of Kubernetes lists pods that aren't ready only with publishNotReadyAddresses: true)"
        }
    };
    match reason {
        Reason::Members { .. } => tracing::warn!(
            missing = missing.join(", "),
            details,
            "waiting for the other nodes of the data directory's cluster: {reason}. If they never return, see `ringdove \
             accept-loss --help`"
        ),
        Reason::Refused if round.has_busy => {
            tracing::info!(details, "waiting for a seed that is not ready yet")
        }
        Reason::Refused => tracing::warn!(
            details,
            "a seed refuses this node, which therefore forms no cluster: correct the configuration of one of the two, or remove the seed"
        ),
        _ => tracing::warn!(details, "waiting for a cluster: {reason}{hint}"),
    }
}

/// Dials every address that the seeds resolve to, all at once. `answered` has the nodes that answered in the last round.
/// They are not dialled again while they are linked, because a node may advertise another address than the seed's, and
/// the mesh would then replace a working link.
async fn dial_all(mesh: &Mesh, config: &NodeConfig, answered: &mut BTreeMap<SocketAddr, NodeId>) -> Round {
    let lookups = config.seeds.iter().map(|seed| async move { (seed, resolve(seed).await) });
    let mut faults = BTreeMap::new();
    let mut addrs = Vec::new();
    let mut unresolved = 0;
    let mut literal = true;
    for (seed, found) in join_all(lookups).await {
        literal &= seed.host.parse::<IpAddr>().is_ok();
        match found {
            Ok(found) => addrs.extend(found),
            Err(fault) => {
                unresolved += 1;
                faults.insert(seed.to_string(), fault);
            }
        }
    }
    addrs.sort();
    addrs.dedup();
    // The mesh dials a few addresses at a time. In the same order, all nodes would dial the same node at once.
    let first: usize = addrs.partition_point(|addr| *addr <= mesh.advertised_addr());
    addrs.rotate_left(first);
    let (mut outdated, mut has_busy) = (None, false);
    let before = std::mem::take(answered);
    let dial = async |addr: SocketAddr| match before.get(&addr) {
        Some(&node) if node == mesh.node() => (addr, Err(DialError::Itself)),
        Some(&node) if mesh.connections(node) > 0 => (addr, Ok(node)),
        _ => (addr, mesh.dial(addr).await),
    };
    let dials = addrs.into_iter().map(dial);
    let mut found: Vec<(SocketAddr, DialResult)> = Vec::new();
    for (addr, dialled) in join_all(dials).await {
        match dialled {
            Ok(node) => {
                answered.insert(addr, node);
                found.push((addr, DialResult::Linked(node)));
            }
            Err(DialError::Itself) => drop(answered.insert(addr, mesh.node())),
            Err(error) => {
                faults.insert(addr.to_string(), error.to_string());
                has_busy |= matches!(error, DialError::Busy(_));
                if let DialError::Version(reason) = &error {
                    outdated = Some(reason.clone());
                }
                let result = match &error {
                    DialError::Refused(reason) if reason == OTHER_CLUSTER => DialResult::OtherCluster,
                    _ if error.is_refusal() => DialResult::Refused,
                    _ => DialResult::Silent,
                };
                found.push((addr, result));
            }
        }
    }
    let alone = literal && found.is_empty() && unresolved == 0;
    let expected = config.expected_nodes.map(usize::from);
    Round { seeds: Seeds { found, unresolved, alone, expected }, faults, outdated, has_busy }
}

async fn resolve(seed: &HostPort) -> Result<Vec<SocketAddr>, String> {
    let lookup = tokio::net::lookup_host(seed.to_string());
    match tokio::time::timeout(LOOKUP_TIMEOUT, lookup).await {
        Ok(Ok(found)) => {
            let found: Vec<SocketAddr> = found.collect();
            if found.is_empty() { Err("resolves to no address".to_owned()) } else { Ok(found) }
        }
        Ok(Err(error)) => Err(error.to_string()),
        Err(_) => Err("the name server doesn't answer".to_owned()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_unresolved_seeds_bring_the_hint_for_kubernetes() {
        for unresolved in [0, 1] {
            let seeds = Seeds { unresolved, ..Seeds::default() };
            let round = Round { seeds, faults: BTreeMap::new(), outdated: None, has_busy: false };
            let log = tempfile::NamedTempFile::new().expect("a file");
            let writer = std::sync::Mutex::new(log.reopen().expect("a file"));
            let subscriber = tracing_subscriber::fmt().with_writer(writer).finish();
            tracing::subscriber::with_default(subscriber, || report(Reason::Silence, &round, &[]));
            let said = std::fs::read_to_string(log.path()).expect("a text");
            assert!(said.contains("waiting for a cluster"), "{said}");
            assert_eq!(said.contains("publishNotReadyAddresses: true"), unresolved > 0, "{said}");
        }
    }
}
