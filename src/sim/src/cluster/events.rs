//! The events of a simulation, and their order in the queue.

use bytes::Bytes;
use ringdove_core::ids::{Incarnation, NodeId, VoterId};
use ringdove_core::table::{Table, TableEntry};
use std::cmp::Ordering;
use std::sync::Arc;

/// An event of the simulation.
#[derive(Debug)]
pub(crate) enum Event {
    Frame(NodeId, NodeId, Bytes),
    Datagram(NodeId, NodeId, Bytes),
    LinkUp(NodeId, NodeId),
    LinkDown(NodeId, NodeId),
    Tick(NodeId),
    ScriptTurn(NodeId),
    /// The job with this number has ended.
    JobDone(NodeId, u64),
    Commit(Incarnation, u64, TableEntry),
    Applied(NodeId, Arc<Table>),
    Lead(Incarnation, NodeId, u64, Option<NodeId>),
    /// The leader of this term ends a joint configuration.
    Settle(Incarnation, u64),
    /// The Raft log in a node's data directory has synced this many changes.
    LogWritten(NodeId, VoterId, u64),
    /// A disk has written a node's journal up to this position.
    Synced(NodeId, usize),
    Pulse,
    Wake(u64),
}

/// An event and its time. The order is reversed so that `BinaryHeap` pops the earliest event first. Events with the
/// same time are popped in the order in which they were scheduled.
#[derive(Debug)]
pub(super) struct Scheduled {
    pub at_us: u64,
    pub number: u64,
    pub event: Event,
}

impl Ord for Scheduled {
    fn cmp(&self, other: &Scheduled) -> Ordering {
        (other.at_us, other.number).cmp(&(self.at_us, self.number))
    }
}

impl PartialOrd for Scheduled {
    fn partial_cmp(&self, other: &Scheduled) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Scheduled {
    fn eq(&self, other: &Scheduled) -> bool {
        self.cmp(other) == Ordering::Equal
    }
}

impl Eq for Scheduled {}
