//! Answers the queries that concern this node's connections or its disk, such as a CLIENT KILL that was sent to another node.

use super::sink::Client;
use super::{RespServer, RespThread};
use crate::task::spawn_local;
use ringdove_core::clients::{KillFilter, Query, Question};
use ringdove_engine::interface::EngineSink;
use std::sync::Arc;
use tokio::sync::mpsc;

impl RespServer {
    /// Applies each query to the connections that it selects, and gives the engine their number.
    pub async fn answer_queries(self: Arc<Self>, mut queries: mpsc::UnboundedReceiver<Arc<Query>>) {
        while let Some(query) = queries.recv().await {
            let (asked, core) = (query.clone(), self.core.clone());
            if query.question == Question::SyncJournal {
                spawn_local(async move {
                    let is_synced: bool = core.sync_journal().await;
                    core.with(|engine, now| engine.answer_query(now, &query, is_synced.into()));
                });
                continue;
            }
            let counts = self.ask_threads(move |thread| async move { thread.apply(&asked).await }).await;
            if let Some(count) = counts.into_iter().sum() {
                self.core.with(|engine, now| engine.answer_query(now, &query, count));
            }
        }
    }
}

impl RespThread {
    /// Applies a query to this thread's connections, and returns how many of them the query counts. Returns `None` if a
    /// connection answers the query itself.
    async fn apply(&self, query: &Arc<Query>) -> Option<u64> {
        let ids = match query.question {
            Question::Kill(KillFilter { id: Some(id), .. })
            | Question::Unblock { connection: id, .. }
            | Question::Redirect(id) => id.0..=id.0,
            _ => 0..=u64::MAX,
        };
        let mut counts: Vec<Option<bool>> = Vec::new();
        self.visit_clients(ids, &mut |client| counts.push(self.apply_to(client, query))).await;
        let callers: u64 =
            if let Question::Kill(filter) = &query.question { self.kill_callers(filter) } else { 0 };
        counts.into_iter().map(|counts| counts.map(u64::from)).chain([Some(callers)]).sum()
    }

    fn apply_to(&self, client: &Client, query: &Arc<Query>) -> Option<bool> {
        let (core, connection) = (&self.server.core, &mut *client.connection.borrow_mut());
        match &query.question {
            Question::Kill(filter) if connection.info().is_killed_by(filter, core.now()) => {
                Some(client.sink.kill())
            }
            Question::Unblock { .. } => {
                let sink = client.number;
                let was_blocked =
                    core.with(|engine, now| connection.unblock(query, &mut EngineSink { engine, now, sink }));
                (!was_blocked).then_some(false)
            }
            question => Some(matches!(question, Question::Redirect(_))),
        }
    }
}
