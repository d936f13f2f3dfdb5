//! Keeps this node out of a cluster that is below the oldest level of this build.
//!
//! A node that meets such a cluster exits before it forms, joins or migrates anything. One forgotten old process must not keep a
//! current cluster from restarting, so a node that knows of a current partition table only refuses the link.

use super::{Node, Output};
use ringdove_core::ids::Level;
use ringdove_core::time::Now;
use std::net::SocketAddr;

/// How long a node waits for a peer with a current partition table before it exits. Members dial a lost peer every 3 s.
const CURRENT_PEER_WAIT_US: u64 = 3_500_000;

/// A peer that belongs to an older cluster, or may do so.
#[derive(Clone, Copy, Debug)]
pub(crate) struct OlderPeer {
    quic: SocketAddr,
    met_us: u64,
}

impl Node {
    /// Whether a peer that supports the levels from `level_min` to `level_max` must be refused as older. A node that has yet to
    /// migrate its directory also refuses the previous release, because it would raise the level under running nodes.
    pub(crate) fn is_older(&self, level_min: Level, level_max: Level) -> bool {
        let oldest: Level = Level::OLDEST;
        let must_migrate: bool = self.recovery.stored_table().is_some_and(|table| table.level < oldest);
        level_max < oldest || (must_migrate && level_min < oldest)
    }

    /// Records that the node at `quic` is older.
    pub(crate) fn met_older(&mut self, now: Now, quic: SocketAddr) {
        if !self.knows_current_table() {
            self.older_peer.get_or_insert(OlderPeer { quic, met_us: now.mono_us });
        }
    }

    /// Ends this process if it has met an older peer, and no current table has appeared since.
    pub(crate) fn tick_older_peer(&mut self, now: Now) {
        let Some(OlderPeer { quic, met_us }) = self.older_peer else { return };
        if self.knows_current_table() {
            self.older_peer = None;
        } else if now.mono_us >= met_us + CURRENT_PEER_WAIT_US {
            self.cx.queues.emit(Output::OlderCluster(quic));
        }
    }

    /// Whether this node or a linked one has a partition table that needs no migration, in memory or in its directory.
    fn knows_current_table(&self) -> bool {
        let (peers, oldest) = (&self.cx.peers, Level::OLDEST);
        let own = self.recovery.former_table(&self.cx.view);
        let stored = self.directories.linked(peers).filter_map(|(_, other)| other.store);
        let running = peers.links().filter_map(|(node, _)| self.joining.level_of(peers.cluster_of(node)?));
        (own.incarnation.0 != 0 && own.level >= oldest)
            || stored.map(|store| store.level).chain(running).any(|level| level >= oldest)
    }
}
