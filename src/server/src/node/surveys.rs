//! Lets the server's tasks wait for the engine's surveys, exchanges queries with nodes of level 4, and probes members.
//!
//! A node of level 4 counts its keys and syncs its journal only when it receives a request of the mesh, which is how the
//! messages of Raft travel too. A probe is such a request at every level, because the engine's messages may wait for a disk.

use super::NodeCore;
use crate::quic::{Mesh, PROBE};
use bytes::Bytes;
use parking_lot::Mutex;
use ringdove_core::clients::{Query, Question, Tally};
use ringdove_core::ids::{Level, NodeId};
use ringdove_engine::node::{Finding, Inquiry, InquiryId};
use ringdove_session::KeyCounts;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio::time::Instant;

/// The requests of level 4, besides [`PROBE`]. No request of Raft begins with their first byte.
const COUNT_KEYS: &[u8] = &[0x85, 1];
const SYNC_JOURNAL: &[u8] = &[0x85, 2];
/// The beginning of a request that carries a member's findings, since level 6.
pub(super) const BULLETIN: &[u8] = &[0x85, 4];
/// The beginning of a request that tells whether a member requires a password, since level 7.
pub(super) const PASSWORD_STATE: &[u8] = &[0x85, 5];
/// A probe has the timeout of a count. Clients ask for both when they connect, with short timeouts.
const PROBE_TIMEOUT: Duration = Duration::from_micros(Inquiry::CountKeys.timeout_us());

/// The result of the latest survey of one kind, and the time at which that survey began.
#[derive(Default)]
pub(super) struct Shared<T>(tokio::sync::Mutex<Option<(Instant, T)>>);

impl<T: Clone> Shared<T> {
    /// Returns the result of a survey that began after this call. Runs `survey` unless another caller has run one.
    pub(super) async fn fresh(&self, survey: impl Future<Output = T>) -> T {
        let asked_at = Instant::now();
        let mut latest = self.0.lock().await;
        match &*latest {
            Some((began_at, result)) if *began_at > asked_at => result.clone(),
            _ => latest.insert((Instant::now(), survey.await)).1.clone(),
        }
    }
}

/// The inquiries that tasks are waiting for. At most one of each kind is in progress, so that clients cannot crowd Raft out.
#[derive(Default)]
pub(super) struct Inquiries {
    waiting: Mutex<(InquiryId, BTreeMap<InquiryId, oneshot::Sender<Finding>>)>,
    counts: Shared<Finding>,
    syncs: Shared<Finding>,
    /// The member that has answered the latest probe.
    probes: Shared<Option<NodeId>>,
}

impl Inquiries {
    /// Passes a result to its task.
    pub(super) fn finish(&self, id: InquiryId, finding: Finding) {
        if let Some(task) = self.waiting.lock().1.remove(&id) {
            let _timed_out = task.send(finding);
        }
    }
}

/// Whether a request of another member is a question of this module.
pub fn is_question(request: &[u8]) -> bool {
    [COUNT_KEYS, SYNC_JOURNAL, PROBE].contains(&request)
}

/// Answers a question of a node of level 4.
pub async fn answer(core: &NodeCore, question: &[u8]) -> Bytes {
    let encoded = match question {
        COUNT_KEYS => {
            let KeyCounts { keys, expiring, subexpiring } = core.inspect(|engine, _| engine.key_counts());
            postcard::to_stdvec(&[keys, expiring, subexpiring])
        }
        SYNC_JOURNAL => postcard::to_stdvec(&core.sync_journal().await),
        _ => postcard::to_stdvec(&true),
    };
    encoded.unwrap_or_default().into()
}

/// Asks a node of level 4 to count its keys or to sync its journal.
async fn request_tally(mesh: &Mesh, node: NodeId, question: &Question) -> Option<Tally> {
    let (inquiry, request) = match question {
        Question::CountKeys => (Inquiry::CountKeys, COUNT_KEYS),
        _ => (Inquiry::SyncJournals, SYNC_JOURNAL),
    };
    let timeout = Duration::from_micros(inquiry.timeout_us());
    let answer = mesh.request(node, Bytes::from_static(request), timeout).await.ok()?;
    if inquiry == Inquiry::SyncJournals {
        return Some(Tally::of(postcard::from_bytes::<bool>(&answer).ok()?.into()));
    }
    let [keys, expiring, subexpiring] = postcard::from_bytes(&answer).ok()?;
    Some(KeyCounts { keys, expiring, subexpiring }.to_tally())
}

impl NodeCore {
    /// Asks other members, and waits for the result.
    pub(super) async fn inquire(&self, inquiry: Inquiry) -> Finding {
        let Inquiries { counts, syncs, .. } = &self.0.inquiries;
        (if inquiry == Inquiry::CountKeys { counts } else { syncs }).fresh(self.run_inquiry(inquiry)).await
    }

    /// Whether `node` has answered a request that was sent after this call.
    pub(super) async fn probe(&self, mesh: &Mesh, node: NodeId) -> bool {
        let probe = async {
            let understands: bool =
                self.inspect(|engine, _| engine.peers().builds.level(node) >= Level::SCRIPTS);
            (understands && mesh.request(node, Bytes::from_static(PROBE), PROBE_TIMEOUT).await.is_ok())
                .then_some(node)
        };
        self.0.inquiries.probes.fresh(probe).await == Some(node)
    }

    async fn run_inquiry(&self, inquiry: Inquiry) -> Finding {
        let (task, finding) = oneshot::channel();
        let id: InquiryId = {
            let (last, tasks) = &mut *self.0.inquiries.waiting.lock();
            last.0 += 1;
            tasks.insert(*last, task);
            *last
        };
        self.with(|engine, now| engine.inquire(now, id, inquiry));
        finding.await.unwrap_or_default()
    }

    /// Syncs this node's journal. Returns false if there is none, or if it can't be written.
    pub(super) async fn sync_journal(&self) -> bool {
        // Write the changes that the engine still holds.
        self.with(|_, _| ());
        self.journal_status().is_some_and(|journal| !journal.is_removed)
            && self.wait_all_synced().await.is_ok()
    }

    /// Sends a query to a node of level 4, and passes the answer to the engine.
    pub(super) async fn ask_earlier_build(self, mesh: Mesh, node: NodeId, query: Arc<Query>) {
        let tally: Option<Tally> = request_tally(&mesh, node, &query.question).await;
        self.with(|engine, now| engine.query_answered(now, node, &query, tally));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::cell::Cell;

    /// A survey that was in progress when a caller asked may predate that caller's write.
    #[tokio::test]
    async fn callers_share_only_a_survey_that_began_after_they_asked() {
        let (shared, count) = (Shared::<u32>::default(), Cell::new(0));
        let survey = || async {
            tokio::time::sleep(Duration::from_millis(2)).await;
            count.set(count.get() + 1);
            count.get()
        };
        let results =
            tokio::join!(biased; shared.fresh(survey()), shared.fresh(survey()), shared.fresh(survey()));
        assert_eq!(results, (1, 2, 2));
    }
}
