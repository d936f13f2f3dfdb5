//! Begins surveys, and answers the queries of other nodes. `node/surveys.rs` collects the answers.

use super::{Engine, EngineView};
use crate::node::{Inquiry, InquiryId, Output, Purpose};
use ringdove_core::clients::{Query, Question, Tally};
use ringdove_core::time::Now;
use ringdove_session::KeyCounts;
use std::sync::Arc;

impl Engine {
    /// Asks other members. The result arrives as [`Output::Found`].
    pub fn inquire(&mut self, now: Now, id: InquiryId, inquiry: Inquiry) {
        self.input(now, |engine| engine.ask(inquiry.question(), Purpose::Driver(id, inquiry)));
    }

    /// Answers an [`Output::Query`] with the number of connections that the query has affected, or of journals that it has
    /// synced.
    pub fn answer_query(&mut self, now: Now, query: &Query, count: u64) {
        self.input(now, |engine| engine.node.answer_query(query, Tally::of(count)));
    }

    pub(super) fn ask(&mut self, question: Question, purpose: Purpose) {
        // Earlier writes and commands must be handled first.
        self.collect();
        let query = Arc::new(Query { from: self.me(), number: self.node.ops.router.number(), question });
        self.node.surveys.ask(&mut self.node.cx, &mut self.node.clients, &query, purpose);
        self.start_answering(query);
    }

    /// Answers a query, or passes it to the driver if it concerns connections or the disk.
    pub(super) fn start_answering(&mut self, query: Arc<Query>) {
        let tally: Option<Tally> = match query.question {
            Question::CountKeys => Some(self.view().key_counts().to_tally()),
            _ => query.question.answer(&self.node.pubsub.registry),
        };
        match tally {
            Some(tally) => self.node.answer_query(&query, tally),
            None => self.node.cx.queues.emit(Output::Query(query)),
        }
    }
}

impl EngineView<'_> {
    /// The keys in the partitions that this node is the primary of.
    pub fn key_counts(&self) -> KeyCounts {
        KeyCounts {
            keys: self.keys_of_databases(),
            expiring: self.expiring_of_databases(),
            subexpiring: self.subexpiring_of_databases(),
        }
    }
}
