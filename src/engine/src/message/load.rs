//! What a node's heartbeats say about its memory and its work.

use serde::{Deserialize, Serialize};

/// The load that a node reports to all other nodes. It is used for status pages, and so that primaries evict entries
/// for a full node.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Load {
    /// The number of entries in the partitions of which the node is the primary.
    pub keys: u64,
    /// Bytes used by the node's entries, in all of its replicas, or reserved for the replicas that it is receiving.
    pub bytes: u64,
    /// The number of operations since the node started.
    pub operations: u64,
    /// The node's memory limit; 0 means no limit.
    pub bytes_max: u64,
    /// Client connections.
    pub clients: u32,
    /// The number of snapshots that the node is sending to other nodes.
    pub migrations: u32,
    /// The snapshot bytes that the node has sent since it started.
    pub snapshot_bytes: u64,
    /// The seconds since the node started.
    pub uptime_s: u64,
    /// The estimated snapshot bytes that the node still has to send.
    pub copy_left_bytes: u64,
    /// The number of replicas and primaries that still have to move; reported by the Raft leader.
    pub moves_wanted: u32,
}

/// The size of a database on a node that is the primary of all or part of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DatabaseLoad {
    /// The database number.
    pub number: u8,
    /// The number of keys.
    pub keys: u64,
    /// The bytes that those keys use.
    pub bytes: u64,
    /// The size limit in bytes of a database that is kept in one partition, and so must fit on one node; `None` means
    /// no limit.
    pub room: Option<u64>,
}

impl DatabaseLoad {
    /// Whether the database has reached 80% of its limit.
    pub fn is_tight(&self) -> bool {
        self.room.is_some_and(|room| self.bytes >= room / 5 * 4)
    }
}
