//! The common interface of commands that take several operations.

use super::Dispatch;
use super::scatter::Scatter;
use super::stream_read::StreamRead;
use crate::session::backend::Backend;
use crate::session::host::OpId;
use ringdove_core::outcome::OpOutcome;

/// A command that takes several operations, some of which have not replied yet.
#[derive(Debug)]
pub(in crate::session) enum FanOut {
    Scatter(Scatter),
    StreamRead(Box<StreamRead>),
}

impl FanOut {
    /// Submits the operations that can be submitted now.
    pub(super) fn resume(mut self, backend: &mut impl Backend, out: &mut Vec<u8>) -> Dispatch {
        let outcome = match &mut self {
            FanOut::Scatter(scatter) => scatter.advance(backend, out),
            FanOut::StreamRead(read) => read.advance(backend, out),
        };
        outcome.map_or(Dispatch::FanOut(self), Dispatch::Answered)
    }

    /// Whether further operations may follow, which later commands must not overtake.
    pub(in crate::session) fn has_more(&self) -> bool {
        match self {
            FanOut::Scatter(scatter) => scatter.has_more(),
            FanOut::StreamRead(_) => true,
        }
    }

    /// Whether the command may block until a key is written.
    pub(in crate::session) fn blocks(&self) -> bool {
        matches!(self, FanOut::StreamRead(read) if read.blocks())
    }

    /// Stops a blocking command from submitting further operations, because its client has disconnected.
    pub(in crate::session) fn give_up(&mut self) {
        if let FanOut::StreamRead(read) = self {
            read.give_up();
        }
    }

    /// Handles the reply to an operation, and submits the operations that can be submitted now. When the command has
    /// ended, appends its reply to `out` and returns its outcome.
    pub(in crate::session) fn take(
        &mut self,
        op_id: OpId,
        outcome: OpOutcome,
        reply: &[u8],
        backend: &mut impl Backend,
        out: &mut Vec<u8>,
    ) -> Option<OpOutcome> {
        match self {
            FanOut::Scatter(scatter) => scatter.take(op_id, outcome, reply, backend, out),
            FanOut::StreamRead(read) => {
                read.take(op_id, outcome, reply, backend);
                read.advance(backend, out)
            }
        }
    }
}
