//! Lets the server's tasks wait for the engine's surveys, and exchanges queries with nodes of level 4.
//!
//! Such a node counts its keys and syncs its journal only when it receives a request of the mesh, which is how the
//! messages of Raft travel too.

use super::NodeCore;
use crate::quic::Mesh;
use bytes::Bytes;
use parking_lot::Mutex;
use ringdove_core::clients::{Query, Question, Tally};
use ringdove_core::ids::NodeId;
use ringdove_engine::node::{Finding, Inquiry, InquiryId};
use ringdove_session::KeyCounts;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Semaphore, oneshot};

/// The requests of level 4. No request of Raft begins with their first byte.
const COUNT_KEYS: &[u8] = &[0x85, 1];
const SYNC_JOURNAL: &[u8] = &[0x85, 2];
const PROBE: &[u8] = &[0x85, 3];
/// No survey waits for longer.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(30);
/// The most requests at a time, so that clients cannot crowd Raft out.
const REQUESTS_MAX: usize = 8;

/// The inquiries that tasks are waiting for.
pub(super) struct Inquiries {
    waiting: Mutex<(InquiryId, BTreeMap<InquiryId, oneshot::Sender<Finding>>)>,
    requests: Semaphore,
}

impl Inquiries {
    pub(super) fn new() -> Inquiries {
        Inquiries { waiting: Mutex::default(), requests: Semaphore::new(REQUESTS_MAX) }
    }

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

impl NodeCore {
    /// Asks other members, and waits for the result.
    pub(super) async fn inquire(&self, inquiry: Inquiry) -> Finding {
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
        let counts: bool = query.question == Question::CountKeys;
        let ask = async {
            let _permit = self.0.inquiries.requests.acquire().await.ok()?;
            let request = Bytes::from_static(if counts { COUNT_KEYS } else { SYNC_JOURNAL });
            let answer = mesh.request(node, request, REQUEST_TIMEOUT).await.ok()?;
            if !counts {
                return Some(Tally::of(postcard::from_bytes::<bool>(&answer).ok()?.into()));
            }
            let [keys, expiring, subexpiring] = postcard::from_bytes(&answer).ok()?;
            Some(KeyCounts { keys, expiring, subexpiring }.to_tally())
        };
        let tally: Option<Tally> = tokio::time::timeout(REQUEST_TIMEOUT, ask).await.ok().flatten();
        self.with(|engine, now| engine.query_answered(now, node, &query, tally));
    }
}
