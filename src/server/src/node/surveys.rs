//! Questions that a node asks other members on behalf of a Redis client: whether they are alive, how many keys they
//! hold, and whether their journals are synced. They belong to level 4.
//!
//! The questions travel as requests of the mesh, like the messages of Raft. A node has at most one survey of each kind
//! in progress, which all waiting clients share, so that clients cannot crowd Raft out.

use super::NodeCore;
use crate::quic::Mesh;
use bytes::Bytes;
use futures_util::future::join_all;
use ringdove_commands::session::KeyCounts;
use ringdove_core::ids::{Level, NodeId};
use ringdove_engine::node::Engine;
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;
use std::time::Duration;
use tokio::sync::Mutex;
use tokio::time::Instant;

/// The requests. No request of Raft begins with their first byte.
const COUNT_KEYS: &[u8] = &[0x85, 1];
const SYNC_JOURNAL: &[u8] = &[0x85, 2];
const PROBE: &[u8] = &[0x85, 3];

/// How long INFO and SENTINEL wait for another member. Clients send both when they connect, with short timeouts. A
/// client may wait twice as long, because it first waits for the survey in progress.
const SHORT_TIMEOUT: Duration = Duration::from_millis(150);
/// How long a member may take to sync its journal.
const SYNC_TIMEOUT: Duration = Duration::from_secs(30);

/// Whether a request of another member is a question of this module.
pub fn is_question(request: &[u8]) -> bool {
    [COUNT_KEYS, SYNC_JOURNAL, PROBE].contains(&request)
}

/// Answers a question of another member.
pub async fn answer(core: &NodeCore, question: &[u8]) -> Bytes {
    let encoded = match question {
        COUNT_KEYS => {
            let KeyCounts { keys, expiring, subexpiring } = core.inspect(|engine, _| own_keys(engine));
            postcard::to_stdvec(&[keys, expiring, subexpiring])
        }
        SYNC_JOURNAL => postcard::to_stdvec(&sync_own(core).await),
        _ => postcard::to_stdvec(&true),
    };
    encoded.unwrap_or_default().into()
}

/// The keys in the partitions that this node is the primary of.
fn own_keys(engine: &Engine) -> KeyCounts {
    KeyCounts {
        keys: engine.keys_of_databases(),
        expiring: engine.expiring_of_databases(),
        subexpiring: engine.subexpiring_of_databases(),
    }
}

/// Syncs this node's journal. Returns false if there is none, or if it can't be written.
async fn sync_own(core: &NodeCore) -> bool {
    // Write the changes that the engine still holds.
    core.with(|_, _| ());
    core.journal_status().is_some_and(|journal| !journal.is_removed) && core.wait_all_synced().await.is_ok()
}

async fn ask<T: DeserializeOwned>(
    core: &NodeCore,
    mesh: &Mesh,
    node: NodeId,
    question: &'static [u8],
    timeout: Duration,
) -> Option<T> {
    let understands = core.inspect(|engine, _| engine.peers().builds.level(node) >= Level::SCRIPTS);
    let mesh = understands.then_some(mesh)?;
    postcard::from_bytes(&mesh.request(node, Bytes::from_static(question), timeout).await.ok()?).ok()
}

/// The result of the latest survey of one kind, and the time at which that survey began.
#[derive(Default)]
struct Shared<T>(Mutex<Option<(Instant, T)>>);

impl<T: Clone> Shared<T> {
    /// Returns the result of a survey that began after this call. Runs `survey` unless another caller has run one.
    async fn fresh(&self, survey: impl Future<Output = T>) -> T {
        let asked_at = Instant::now();
        let mut latest = self.0.lock().await;
        match &*latest {
            Some((began_at, result)) if *began_at > asked_at => result.clone(),
            _ => latest.insert((Instant::now(), survey.await)).1.clone(),
        }
    }
}

/// How far all acknowledged writes are on disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Durability {
    /// Whether the primary of every partition has synced its journal.
    pub on_primaries: bool,
    /// The number of other replicas that have synced their journals, as the minimum over all partitions.
    pub replicas: usize,
    /// The names of the members with in-sync replicas that have not confirmed.
    pub unconfirmed: Vec<String>,
}

/// The surveys of one node. They run on the links thread.
pub struct Surveys {
    mesh: Mesh,
    /// The member that has answered the latest probe.
    alive: Shared<Option<NodeId>>,
    keys: Shared<KeyCounts>,
    durability: Shared<Durability>,
}

impl Surveys {
    /// Surveys that reach the other members through `mesh`.
    pub fn new(mesh: Mesh) -> Surveys {
        Surveys { mesh, alive: Shared::default(), keys: Shared::default(), durability: Shared::default() }
    }

    /// Whether `node` has answered a request that was sent after this call.
    pub async fn probe(&self, core: &NodeCore, node: NodeId) -> bool {
        let survey = async { ask::<bool>(core, &self.mesh, node, PROBE, SHORT_TIMEOUT).await.map(|_| node) };
        self.alive.fresh(survey).await == Some(node)
    }

    /// Counts the keys of the whole cluster. For a primary that doesn't answer in time, the count is the one that the
    /// primary reported last, which says nothing about expiry times.
    pub async fn count_keys(&self, core: &NodeCore) -> KeyCounts {
        let of_primary =
            async |node: NodeId| match ask::<[_; 3]>(core, &self.mesh, node, COUNT_KEYS, SHORT_TIMEOUT).await
            {
                Some([keys, expiring, subexpiring]) => KeyCounts { keys, expiring, subexpiring },
                None => core.inspect(|engine, _| {
                    let mut counts = KeyCounts::default();
                    for load in engine.peers().get(node).iter().flat_map(|peer| &peer.databases) {
                        counts.keys[usize::from(load.number)] = load.keys;
                    }
                    counts
                }),
            };
        let survey = async {
            let (me, table, mut counts) =
                core.inspect(|engine, _| (engine.me(), engine.table().clone(), own_keys(engine)));
            let primaries = table.partitions.iter().map(|assignment| assignment.primary);
            let others: BTreeSet<NodeId> =
                primaries.filter(|&node| node != me && table.is_live(node)).collect();
            join_all(others.into_iter().map(of_primary)).await.iter().for_each(|other| counts.add(other));
            counts
        };
        self.keys.fresh(survey).await
    }

    /// Makes all members with in-sync replicas sync their journals. A replica has journaled every acknowledged write, so
    /// those writes are then on its disk.
    pub async fn sync_journals(&self, core: &NodeCore) -> Durability {
        let survey = async {
            let (me, table) = core.inspect(|engine, _| (engine.me(), engine.table().clone()));
            let holders: BTreeSet<NodeId> =
                table.partitions.iter().flat_map(|held| held.isr.clone()).collect();
            let confirm = async |&node: &NodeId| {
                let is_synced = match node == me {
                    true => sync_own(core).await,
                    false => ask(core, &self.mesh, node, SYNC_JOURNAL, SYNC_TIMEOUT).await.unwrap_or(false),
                };
                is_synced.then_some(node)
            };
            let mut synced: BTreeSet<NodeId> =
                join_all(holders.iter().map(confirm)).await.into_iter().flatten().collect();
            // A node with a stale table may have asked members that lack recent writes.
            let (is_current, table) = core.inspect(|engine, _| {
                (engine.sees_majority() && engine.table().is_live(me), engine.table().clone())
            });
            synced.retain(|_| is_current);
            let replicas = table.partitions.iter().map(|held| {
                held.isr.iter().filter(|node| **node != held.primary && synced.contains(node)).count()
            });
            Durability {
                on_primaries: is_current
                    && table.partitions.iter().all(|held| synced.contains(&held.primary)),
                replicas: replicas.min().unwrap_or(0),
                unconfirmed: holders
                    .difference(&synced)
                    .map(|&node| table.name_of(node).to_string())
                    .collect(),
            }
        };
        self.durability.fresh(survey).await
    }
}
