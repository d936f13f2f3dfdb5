//! The engine's interface to client-side caching, MONITOR, and queries to all nodes.

use super::Engine;
use crate::lane::Activity;
use crate::node::Purpose;
use ringdove_commands::session::{ClientRequest, ClusterRequest, Oversight};
use ringdove_core::clients::{ConnectionId, Pushes, Query, Question, Tally, TrackingCounts};
use ringdove_core::outcome::RequestId;
use ringdove_core::resp::Proto;
use ringdove_core::time::Now;
use std::sync::Arc;

impl Engine {
    /// See [`Backend::request`](ringdove_commands::session::Backend::request).
    pub(crate) fn request(&mut self, now: Now, connection: ConnectionId, request: ClientRequest<'_>) {
        self.node.view.set_now(now);
        // Earlier writes and commands must be handled first.
        self.collect();
        let node = &mut self.node;
        match request {
            ClientRequest::Track { number, partition, key } => {
                node.clients.track(connection, number, partition, key);
                node.deliver_invalidations();
            }
            ClientRequest::TrackScripts { number } => node.clients.track_scripts(connection, number),
            ClientRequest::UnreportedReads { number } => node.clients.miss_reads(connection, number),
            ClientRequest::StopTracking => node.stop_tracking(connection),
            ClientRequest::NoTouch(is_on) => self.set_no_touch(connection, is_on),
            ClientRequest::StopMonitoring => node.stop_monitoring(connection),
            ClientRequest::ShowCommand(line) => node.report_activity(&[Activity::Command(line)]),
            ClientRequest::AwaitEndOfPause => node.clients.await_end_of_pause(connection),
            ClientRequest::Answer(query, count) => node.answer_query(query, Tally::of(count)),
        }
    }

    /// Asks all nodes a question. The reply arrives as [`Output::Complete`](super::Output::Complete).
    pub(crate) fn ask_nodes(
        &mut self,
        now: Now,
        request_id: RequestId,
        request: ClusterRequest,
        proto: Proto,
    ) {
        self.node.view.set_now(now);
        self.collect();
        let (question, purpose) = match request {
            ClusterRequest::Ask(question) => (question, Purpose::Reply),
            ClusterRequest::Monitor => (Question::Barrier, Purpose::Monitor),
            ClusterRequest::Track(options) => {
                (options.redirect.map_or(Question::Barrier, Question::Redirect), Purpose::Track(options))
            }
        };
        self.node.ask_nodes(request_id, question, purpose, proto);
    }

    /// Answers an [`Output::Query`](super::Output::Query) with the number of connections that the query has affected.
    pub fn answer_query(&mut self, now: Now, query: &Query, count: u64) {
        self.node.view.set_now(now);
        self.node.answer_query(query, Tally::of(count));
    }

    /// See [`Backend::take_pushes`](ringdove_commands::session::Backend::take_pushes).
    pub(crate) fn take_pushes(&mut self, now: Now, connection: ConnectionId, replied_before: u64) -> Pushes {
        self.node.view.set_now(now);
        // The connection's own writes may have invalidated keys, and the keys that its scripts have read must be
        // registered before those reads end.
        self.collect_all();
        self.node.take_pushes(connection, replied_before)
    }

    /// The size of the state of client-side caching.
    pub fn tracking_counts(&self) -> TrackingCounts {
        self.node.clients.tracking_counts()
    }

    /// Forgets a closed connection, with its subscriptions and its tracking state.
    pub fn close_connection(&mut self, connection: ConnectionId) {
        self.registry_mut().close(connection.0);
        self.node.close_connection(connection);
        self.set_no_touch(connection, false);
    }

    fn set_no_touch(&mut self, connection: ConnectionId, is_on: bool) {
        if self.is_no_touch(connection) != is_on {
            let no_touch = Arc::make_mut(&mut self.no_touch);
            _ = if is_on { no_touch.insert(connection) } else { no_touch.remove(&connection) };
            // The set is part of the summary.
            self.node.view.mark_changed();
        }
    }

    /// Whether a connection has sent CLIENT NO-TOUCH ON.
    #[inline(always)]
    pub(crate) fn is_no_touch(&self, connection: ConnectionId) -> bool {
        !self.no_touch.is_empty() && self.no_touch.contains(&connection)
    }

    /// The services that currently need to see each command.
    #[inline]
    pub(crate) fn oversight(&self, now: Now) -> Oversight {
        let view = &self.node.view;
        Oversight { is_monitored: view.reported.commands, pause: view.pause.mode_at(now.wall_ms), now }
    }
}
