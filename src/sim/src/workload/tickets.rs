//! Every operation is answered exactly once, as long as its node lives.

use ringdove_core::ids::NodeId;
use ringdove_core::outcome::Ticket;
use std::collections::BTreeSet;

/// Operations that nodes have not answered yet, including those that clients have abandoned.
#[derive(Debug, Default)]
pub(super) struct Tickets {
    open: BTreeSet<(NodeId, Ticket)>,
}

impl Tickets {
    /// Records that `node` owes a reply to `ticket`.
    pub(super) fn open(&mut self, node: NodeId, ticket: Ticket) {
        self.open.insert((node, ticket));
    }

    /// Records a reply. Fails if `node` did not owe it.
    pub(super) fn answered(&mut self, node: NodeId, ticket: Ticket) -> Result<(), String> {
        match self.open.remove(&(node, ticket)) {
            true => Ok(()),
            false => Err(format!("{node} answers {ticket:?}, for which it owes no answer")),
        }
    }

    /// Checks that no node for which `lives` is true still owes a reply.
    pub(super) fn check(&self, lives: impl Fn(NodeId) -> bool) -> Result<(), String> {
        match self.open.iter().find(|(node, _)| lives(*node)) {
            Some((node, ticket)) => Err(format!("{node} never answered {ticket:?}")),
            None => Ok(()),
        }
    }
}
