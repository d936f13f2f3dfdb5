//! Helpers for tests that drive a [`Cluster`] themselves.

use crate::clock::Clock;
pub use crate::cluster::lanes::submit_in_lane;
use crate::cluster::{Cluster, NodeSpec};
use crate::network::NetworkConfig;
use ringdove_commands::command;
use ringdove_commands::op::{LargeArgs, Op, Submitted};
use ringdove_core::ids::{MapId, NodeId};
use ringdove_core::key_groups::KeyGroups;
use ringdove_core::outcome::RequestId;
use ringdove_core::resize::Resize;
use ringdove_core::resp::Proto;
use ringdove_core::table::ClusterSettings;
use ringdove_engine::config::EngineConfig;
use ringdove_engine::controller::pending_voters;
use ringdove_engine::interface::{Engine, EngineSink};
use ringdove_session::{Call, Calls};
use std::ops::Range;

/// One second of virtual time.
pub const SECOND_US: u64 = 1_000_000;

/// How many seeds a test runs at most: the number in `RINGDOVE_SIM_SEEDS`, or else `default`.
///
/// # Panics
/// Panics if the variable is not a number.
pub fn seed_count(default: u64) -> u64 {
    std::env::var("RINGDOVE_SIM_SEEDS")
        .map_or(default, |count| count.parse().expect("RINGDOVE_SIM_SEEDS is a number of seeds"))
}

/// The seeds of `all` that a directed test runs: the first, or as many as `RINGDOVE_SIM_SEEDS` says.
pub fn seeds(all: Range<u64>) -> Range<u64> {
    seeds_at_least(1, all)
}

/// As [`seeds`], for a test that needs `count` seeds, for example because each seed chooses one of its variants.
pub fn seeds_at_least(count: u64, all: Range<u64>) -> Range<u64> {
    all.start..all.end.min(all.start.saturating_add(seed_count(count).max(count)))
}

/// Whether [`seeds`] yields all of `all`. Only then can a test demand that chance has produced a certain situation.
pub fn runs_all(all: Range<u64>) -> bool {
    seeds(all.clone()) == all
}

/// The cases that a directed test runs: the first of every `step` cases, or all if `RINGDOVE_SIM_SEEDS` exceeds 1.
pub fn sample<T>(step: usize, cases: impl IntoIterator<Item = T>) -> impl Iterator<Item = T> {
    cases.into_iter().step_by(if seed_count(1) > 1 { 1 } else { step })
}

/// Starts a cluster of `nodes` nodes, and waits until it is formed and [`whole`].
///
/// # Panics
/// Panics if that takes more than 30 s of virtual time.
pub fn formed(seed: u64, settings: ClusterSettings, nodes: usize) -> (Cluster, Vec<NodeId>) {
    formed_with(seed, EngineConfig::default(), settings, nodes)
}

/// As [`formed`], with this engine configuration.
pub fn formed_with(
    seed: u64,
    config: EngineConfig,
    settings: ClusterSettings,
    nodes: usize,
) -> (Cluster, Vec<NodeId>) {
    let mut cluster = Cluster::new(seed, NetworkConfig::default(), config, settings);
    let nodes = (0..nodes).map(|_| cluster.start()).collect();
    assert!(cluster.run_until(30 * SECOND_US, whole), "{:?}", cluster.agreed());
    (cluster, nodes)
}

/// As [`formed_with`], for nodes with this clock. They have data directories if `sync_us` is set, and sync them at that interval.
///
/// # Panics
/// Panics if the cluster is not whole, with all its voters, within 30 s of virtual time.
pub fn formed_on(
    seed: u64,
    config: EngineConfig,
    settings: ClusterSettings,
    machines: u16,
    clock: Clock,
    sync_us: Option<u64>,
) -> Cluster {
    formed_in_groups(seed, config, (settings, KeyGroups::default()), machines, clock, sync_us)
}

/// As [`formed_on`], for a cluster with key groups.
///
/// # Panics
/// As for [`formed_on`].
pub fn formed_in_groups(
    seed: u64,
    config: EngineConfig,
    (settings, groups): (ClusterSettings, KeyGroups),
    machines: u16,
    clock: Clock,
    sync_us: Option<u64>,
) -> Cluster {
    let mut cluster = Cluster::new(seed, NetworkConfig::default(), config, settings);
    cluster.key_groups = groups;
    (cluster.sync_us, cluster.proves_deaths) = (sync_us, sync_us.is_some());
    (0..machines).for_each(|machine| _ = cluster.start_on(NodeSpec { machine, weight: 100, clock }));
    let has_voters = |cluster: &Cluster| {
        cluster.latest_log().is_some_and(|log| !log.is_joint && pending_voters(&log.table).is_none())
    };
    assert!(cluster.run_until(30 * SECOND_US, |it| whole(it) && has_voters(it)), "{:?}", cluster.agreed());
    cluster
}

/// Whether every partition is served with all its replicas, and no node keeps a surplus replica.
pub fn whole(cluster: &Cluster) -> bool {
    crate::checks::unsettled(cluster, &[]).is_none()
}

/// Builds the operation for a command, routed by its first key. `large` holds the large values of the command and its
/// reply, so that they need not be copied.
pub fn op_of<'a>(engine: &Engine, args: &'a [&'a [u8]], large: Option<&'a LargeArgs>) -> Op<'a> {
    let spec = command::resolve(args).expect("a command");
    let partition = engine.table().spread_of(MapId(0)).partition(args.get(1).copied().unwrap_or_default());
    Op { large, ..Op::new(spec, partition, MapId(0), Proto::Resp2, args) }
}

/// Submits a command at a node, with `number` as its request id. Returns the reply if it came at once.
pub fn submit(cluster: &mut Cluster, node: NodeId, number: u64, args: &[&[u8]]) -> Option<Vec<u8>> {
    submit_large(cluster, node, number, args, None)
}

/// As [`submit`], for a command with large values.
pub fn submit_large(
    cluster: &mut Cluster,
    node: NodeId,
    number: u64,
    args: &[&[u8]],
    large: Option<&LargeArgs>,
) -> Option<Vec<u8>> {
    let mut out = Vec::new();
    let submitted = cluster.input(node, |engine, now| {
        let op = op_of(engine, args, large);
        Some(engine.submit(now, RequestId { sink: 1, number }, &op, &mut out))
    });
    submitted.and_then(Submitted::outcome).map(|_| out)
}

/// Submits a command through the front end of QUIC clients. The command must need no further step after the engine's
/// reply. Returns the reply if it came at once.
pub fn submit_call(
    cluster: &mut Cluster,
    node: NodeId,
    request_id: RequestId,
    args: &[&str],
) -> Option<Vec<u8>> {
    let args: Vec<&[u8]> = args.iter().map(|arg| arg.as_bytes()).collect();
    let call = Call { number: request_id.number, map: MapId(0), exactly_once: None, args: &args };
    cluster.input(node, |engine, now| {
        let (mut sink, mut out) = (EngineSink { engine, now, sink: request_id.sink }, Vec::new());
        Calls::default().submit(&call, &mut sink, &mut out).outcome().map(|_| out)
    })
}

/// Takes the reply to request `number`, if it has arrived.
pub fn reply(cluster: &mut Cluster, number: u64) -> Option<Vec<u8>> {
    let index = cluster.replies.iter().position(|(_, request_id, _)| request_id.number == number)?;
    Some(cluster.replies.remove(index).2.to_vec())
}

/// Submits a command at a node and waits for the reply.
///
/// # Panics
/// Panics if no reply arrives within 15 s of virtual time.
pub fn call(cluster: &mut Cluster, node: NodeId, number: u64, args: &[&[u8]]) -> Vec<u8> {
    match submit(cluster, node, number, args) {
        Some(out) => out,
        None => arrived(cluster, number).unwrap_or_else(|| panic!("no answer to {args:?}")),
    }
}

/// Passes an operator's request to a node, and waits for the RESP reply. The result is empty if the node ends first.
pub fn resize(cluster: &mut Cluster, node: NodeId, resize: Resize) -> String {
    let (request_id, mut out) = (RequestId { sink: 1, number: u64::MAX }, Vec::new());
    cluster.input(node, |engine, now| _ = engine.admin(now).resize(Some(request_id), resize, &mut out));
    if out.is_empty() {
        out = arrived(cluster, request_id.number).unwrap_or_default();
    }
    String::from_utf8_lossy(&out).into_owned()
}

/// Waits up to 15 s for the reply to request `number`, and takes it.
pub fn arrived(cluster: &mut Cluster, number: u64) -> Option<Vec<u8>> {
    cluster.run_until(15 * SECOND_US, |cluster| {
        cluster.replies.iter().any(|(_, request_id, _)| request_id.number == number)
    });
    reply(cluster, number)
}

/// Prints the log of the simulated nodes if `RUST_LOG` is set.
pub(crate) fn log_if_asked() {
    if let Ok(filter) = tracing_subscriber::EnvFilter::try_from_default_env() {
        // Only the first call of a process has an effect.
        let _ = tracing_subscriber::fmt()
            .with_env_filter(filter)
            .with_timer(crate::trace::VirtualTime)
            .with_test_writer()
            .try_init();
    }
}
