//! Counters of the node's QUIC connections (the mesh) and their traffic.

use std::cell::Cell;

ringdove_core::counters! {
    /// A reading of the mesh's counters, all since its start.
    pub struct MeshCounters {
        /// Links that a peer dialled.
        links_accepted,
        /// Links that we dialled.
        links_dialled,
        /// Links that ended, for any reason.
        links_ended,
        /// Links that ended because a peer did not answer, or had restarted.
        links_lost,
        /// Connections of clients accepted.
        clients_accepted,
        /// Connections in which one side didn't accept the other's certificate.
        refused_untrusted,
        /// Connections refused because their opening hello message was missing, invalid or not accepted.
        refused_hello,
        /// Connections refused because of the limit on clients, on concurrent handshakes or on the rate of handshakes.
        refused_busy,
        /// Frames refused because their queue was full or they were too long.
        frames_refused,
        /// Bytes received on links, in UDP payloads.
        bytes_in,
        /// Bytes sent on links, in UDP payloads.
        bytes_out,
    }
}

/// The live counters.
#[derive(Debug, Default)]
pub(super) struct Counters(Cell<MeshCounters>);

impl Counters {
    pub(super) fn read(&self) -> MeshCounters {
        self.0.get()
    }

    /// Changes the counters, as in `count(|c| c.links_ended += 1)`.
    pub(super) fn count(&self, change: impl FnOnce(&mut MeshCounters)) {
        let mut counters = self.0.get();
        change(&mut counters);
        self.0.set(counters);
    }
}
