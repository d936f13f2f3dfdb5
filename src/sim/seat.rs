//! What one voter has of the [simulated Raft log](super::agreed_log). A data directory keeps it across processes.

use crate::engine::ids::{Incarnation, VoterId};
use crate::engine::node::recovery::StoredLog;
use crate::engine::quorum::Voters;
use crate::engine::table::{Table, TableEntry};
use std::sync::Arc;

/// The state of a log after one of its entries.
#[derive(Clone, Debug)]
pub struct Logged {
    /// The number of entries so far.
    pub index: u64,
    /// The partition table.
    pub table: Arc<Table>,
    /// The voters; two sets while they change.
    pub voters: Voters<VoterId>,
}

/// The Raft state of one voter.
#[derive(Clone, Debug, Default)]
pub struct VoterSeat {
    /// Its id.
    pub voter: VoterId,
    /// The committed entries that it has received; `None` while it is in no group.
    pub logged: Option<Logged>,
    /// The entries that it has appended as the leader, and that are not committed.
    pub tail: Vec<TableEntry>,
    /// The groups that it has left for good.
    pub left: Vec<Incarnation>,
    /// The number of its changes.
    pub writes: u64,
}

impl VoterSeat {
    /// An empty seat.
    pub fn new(voter: VoterId) -> VoterSeat {
        VoterSeat { voter, ..VoterSeat::default() }
    }

    /// The incarnation of its group.
    pub fn group(&self) -> Option<Incarnation> {
        self.logged.as_ref().map(|logged| logged.table.incarnation)
    }

    /// Whether it answers the voters of a group: it is in that group, or may join it.
    pub fn answers(&self, incarnation: Incarnation) -> bool {
        self.group().map_or(!self.left.contains(&incarnation), |group| group == incarnation)
    }

    /// The length of its log, by which votes are granted.
    pub fn length(&self) -> (u64, usize) {
        (self.logged.as_ref().map_or(0, |logged| logged.index), self.tail.len())
    }

    /// Leaves its group for good, and returns the group's incarnation.
    pub fn leave(&mut self) -> Option<Incarnation> {
        let group = self.group()?;
        self.left.push(group);
        (self.logged, self.tail) = (None, Vec::new());
        Some(group)
    }

    /// What a node finds of this seat at its start.
    pub fn stored(&self) -> StoredLog {
        let table = self.logged.as_ref().map(|logged| {
            let mut table = (*logged.table).clone();
            for entry in &self.tail {
                table.apply(entry);
            }
            Arc::new(table)
        });
        let voters = self.logged.as_ref().map(|logged| logged.voters.clone()).unwrap_or_default();
        StoredLog {
            voter: self.voter,
            incarnation: self.group().unwrap_or_default(),
            table,
            voters,
            writes: self.writes,
        }
    }
}
