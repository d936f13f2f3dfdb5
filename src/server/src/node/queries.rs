//! Answers the queries that concern this node's connections, such as a CLIENT KILL that was sent to another node.

use super::{NodeCore, ReplySink};
use ringdove_core::clients::{KillFilter, Query, Question};
use std::rc::Rc;
use std::sync::Arc;

impl NodeCore {
    /// Applies a query to the connections that it selects, and gives the engine their number.
    pub(super) fn answer_query(&self, query: &Arc<Query>) {
        let sinks: Vec<Rc<dyn ReplySink>> = match query.question {
            Question::Kill(KillFilter { id: Some(id), .. })
            | Question::Unblock { connection: id, .. }
            | Question::Redirect(id) => self.sink(id.0).into_iter().collect(),
            _ => self.0.sinks.borrow().values().cloned().collect(),
        };
        let count: Option<u64> = sinks.iter().map(|sink| sink.apply(query, self).map(u64::from)).sum();
        if let Some(count) = count {
            self.with(|engine, now| engine.answer_query(now, query, count));
        }
    }
}
