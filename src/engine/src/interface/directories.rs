//! Handles the messages in which nodes check each other's data directories.

use super::Engine;
use crate::message::DirectoryMessage;
use crate::node::directories::SUPERSEDED;
use ringdove_core::ids::NodeId;

impl Engine {
    /// Handles a peer's message about the peer's data directory, or about the local node's.
    pub(super) fn handle_directory_message(&mut self, from: NodeId, message: DirectoryMessage) {
        match message {
            // The check needs the sender's earlier progress reports. They are in the journal, which is still being
            // read. The sender will ask again.
            DirectoryMessage::Opened(_) if self.view().is_reading() => {}
            DirectoryMessage::Opened(store) => {
                if self.node.check_store(from, *store) {
                    let incarnation = self.table().incarnation;
                    self.record_data_loss(incarnation, incarnation, SUPERSEDED);
                }
            }
            DirectoryMessage::Witnessed(peer_ancestry) => self.node.check_witnessed(from, &peer_ancestry),
            DirectoryMessage::Descends(ancestry) => {
                self.node.directories.record_ancestry(&self.node.cx.view, from, *ancestry);
            }
            DirectoryMessage::Checked { is_stale } => {
                if self.node.handle_check_result(from, is_stale) {
                    let incarnation = self.table().incarnation;
                    let reason = "the data directory had been set back to an older state";
                    self.record_data_loss(incarnation, incarnation, reason);
                    self.node.directories.marks.found_stale();
                    self.journal().with_marks(|marks, journal| marks.write_own(journal));
                }
                self.journal().write_entry();
                self.node.tick_recovery(self.node.cx.view.now);
            }
            DirectoryMessage::IsSeed => {
                self.node.joining.add_reverse_seed(&self.node.cx.view, &self.node.directories, from)
            }
            DirectoryMessage::Reached(progress) => {
                // Journal the peer's progress now only if other items are waiting to be written. Otherwise it waits for
                // the next tick, because a separate write would delay replies.
                let is_member = !self.node.recovery.is_returning();
                if self.node.directories.record_progress(self.node.cx.view.now, from, progress, is_member)
                    && self.view().unwritten_bytes() > 0
                {
                    self.journal().write_notes();
                }
            }
        }
    }
}
