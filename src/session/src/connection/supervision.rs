//! The methods with which a driver watches over a connection, and ends it.

use super::{Connection, OpId, PART_BITS};
use ringdove_commands::command::CommandError;

impl Connection {
    /// When the client last sent anything, on the monotonic clock. `None` if the client is not idle, because it waits
    /// for a reply, for messages, for the node's budget, for the end of a pause, or for its node to join a cluster.
    pub fn idle_since_us(&self) -> Option<u64> {
        let info = &self.pipeline.session.info;
        let is_listening = !info.subscriptions.is_none() || info.is_monitor;
        let is_served =
            self.is_waiting() || self.output_len() > 0 || self.pipeline.is_held || self.is_slowed();
        (!is_listening && !is_served).then_some(info.active_at_us)
    }

    /// Whether a command that precedes the operation `op_id` has not replied yet.
    pub fn waits_before(&self, op_id: OpId) -> bool {
        self.pipeline.next - (self.pipeline.pending.len() as u64) < op_id.0 >> PART_BITS
    }

    /// Frees the replies of a connection that has ended. Its pending commands stay charged.
    pub fn discard_replies(&mut self) {
        let pipeline = &mut self.pipeline;
        (pipeline.output, pipeline.large_output, pipeline.pending, pipeline.pending_bytes) =
            Default::default();
    }

    /// Drops the input that has not begun to run. The connection closes after the replies to all earlier commands, and
    /// an error with this text. Does nothing if the connection is closing already.
    pub fn refuse_rest(&mut self, reason: &str) {
        if !self.pipeline.closing {
            self.input.clear();
            self.large = None;
            self.pipeline.refuse(&CommandError::err(reason), true);
            self.pipeline.closing = true;
        }
    }
}
