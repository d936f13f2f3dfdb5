//! The entries of the Raft log, and the types openraft is instantiated with.

use ringdove_core::ids::{TableVersion, VoterId};

use ringdove_core::table::{Applied, Table, TableEntry};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};

openraft::declare_raft_types!(
    /// The types with which openraft is instantiated. A voter is identified by its [`VoterId`], and has a QUIC address.
    pub(super) LogTypes:
        D = LogCommand,
        R = Reply,
        NodeId = VoterId,
        Node = Address,
);

pub(super) type Raft = openraft::Raft<LogTypes, super::state_machine::TableMachine>;
pub(super) type LeaderId = openraft::impls::leader_id_adv::LeaderId<u64, VoterId>;
pub(super) type Vote = openraft::Vote<LeaderId>;
pub(super) type LogId = openraft::LogId<LeaderId>;
pub(super) type Membership = openraft::Membership<VoterId, Address>;
pub(super) type LogEntry = openraft::Entry<LeaderId, openraft::EntryPayload<LogCommand, Membership>>;
pub(super) type StoredMembership = openraft::StoredMembership<LeaderId, Membership>;
pub(super) type SnapshotMeta = openraft::SnapshotMeta<LeaderId, Membership>;
pub(super) type Snapshot = openraft::Snapshot<LeaderId, Membership, SnapshotTable>;

/// The address that a voter had when it was added. It is only a hint for humans: links find voters by their ids.
#[derive(Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(transparent)]
pub(super) struct Address(pub SocketAddr);

impl Default for Address {
    fn default() -> Address {
        Address((Ipv4Addr::UNSPECIFIED, 0).into())
    }
}

impl fmt::Debug for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// The content of a snapshot: the partition table, or `None` before the group's first entry.
pub(super) type SnapshotTable = Option<std::sync::Arc<Table>>;

/// One entry of the log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum LogCommand {
    /// The group's first entry, with the table that the group starts from. A node that joins later,
    /// by log or by snapshot, thus builds the same table.
    Begin {
        /// The table to start from.
        table: Box<Table>,
        /// Changes that are applied to `table` at once.
        first: TableEntry,
    },
    /// Changes of the table.
    Change(TableEntry),
}

impl fmt::Display for LogCommand {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LogCommand::Begin { table, first } => {
                write!(f, "begin at {} with {} changes", table.version, first.len())
            }
            LogCommand::Change(entry) => write!(f, "{} changes", entry.len()),
        }
    }
}

/// The result for the proposer of an entry. It never leaves the process.
#[derive(Clone, Debug, Default)]
pub(super) struct Reply {
    /// The table's version after the entry.
    pub version: TableVersion,
    /// The result of the entry's changes; `None` for entries that carry none, or if there is no table yet.
    pub applied: Option<Applied>,
}
