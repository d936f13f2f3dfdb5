//! The engine's interface to connections and their subscriptions.

use super::Engine;
use ringdove_commands::op::Submitted;
use ringdove_core::clients::ConnectionId;
use ringdove_core::outcome::RequestId;
use ringdove_core::pubsub::{Publication, Registry};
use ringdove_core::time::Now;
use std::sync::Arc;

impl Engine {
    /// Sets the number of connected clients, for status pages.
    pub fn set_clients(&mut self, clients: u32) {
        self.node.cx.peers.load.clients = clients;
    }

    /// Forgets a closed connection, with its subscriptions and its tracking state.
    pub fn close_connection(&mut self, connection: ConnectionId) {
        self.registry_mut().close(connection.0);
        self.node.surveys.forget(connection);
        self.node.clients.close_connection(&mut self.node.cx, connection);
        let has_pending: bool = self.node.ops.pending() > 0;
        self.node.ops.router.departures.close(connection.0, has_pending, self.node.cx.view.now.mono_us);
        self.set_no_touch(connection, false);
    }

    /// Notes that a connection may have ended with an unanswered write, which later reads must not overtake.
    pub fn abandon_writes(&mut self, now: Now) {
        self.input(now, |engine| engine.node.ops.abandon_writes(&mut engine.node.cx));
    }

    pub(super) fn set_no_touch(&mut self, connection: ConnectionId, is_on: bool) {
        if self.is_no_touch(connection) != is_on {
            let no_touch = Arc::make_mut(&mut self.no_touch);
            _ = if is_on { no_touch.insert(connection) } else { no_touch.remove(&connection) };
            // The set is part of the summary.
            self.node.cx.view.mark_changed();
        }
    }

    /// Whether a connection has sent CLIENT NO-TOUCH ON.
    #[inline(always)]
    pub(crate) fn is_no_touch(&self, connection: ConnectionId) -> bool {
        !self.no_touch.is_empty() && self.no_touch.contains(&connection)
    }

    /// Mutable access to the subscriptions at this node.
    pub fn registry_mut(&mut self) -> &mut Registry {
        &mut self.node.pubsub.registry
    }

    /// Sends the changes of the subscriptions to the other nodes. Returns true if the changes may only be confirmed
    /// after the request has been [completed](crate::node::Output::Complete), which takes a second at most. Requests are
    /// completed in order.
    pub fn share_subscriptions(&mut self, now: Now, request_id: RequestId) -> bool {
        self.node.cx.view.set_now(now);
        self.node.pubsub.share_subscriptions(&mut self.node.cx, request_id)
    }

    /// Publishes a message to all subscribers in the cluster. The reply is the number of subscribers on reachable
    /// members.
    ///
    /// If the result is `Done` or `Failed`, the reply has been appended to `out`. If it is `Pending`, the reply arrives
    /// later as [`Output::Complete`](crate::node::Output::Complete). Each subscriber receives the messages of one connection
    /// in the order in which they were published.
    pub fn publish(
        &mut self,
        now: Now,
        request_id: RequestId,
        publication: &Publication<'_>,
        out: &mut Vec<u8>,
    ) -> Submitted {
        self.node.publish(now, request_id, publication, out)
    }

    /// Whether so many messages have been delivered that further ones wait for [`Engine::continue_publications`].
    #[inline]
    pub fn has_publications_due(&self) -> bool {
        self.node.pubsub.backlog.is_step_full()
    }

    /// Allows a few thousand further deliveries, beginning with the messages that have waited. Returns the size of the
    /// messages that it has delivered, in bytes.
    pub fn continue_publications(&mut self, now: Now) -> usize {
        self.input(now, |engine| engine.node.continue_publications())
    }
}
