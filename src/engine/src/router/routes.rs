//! Keeps the operations of local clients in order when a partition gets another primary.
//!
//! A node that is not the primary returns a forwarded operation, and the operation is then sent again. No later operation
//! may run meanwhile, or the earlier of two pipelined writes could overwrite the later one.
//!
//! **Invariant:** several operations of a partition are in flight only to the primary of one epoch, and only once that node
//! is known to have learned of the epoch. Such a node returns all operations that follow a returned one. In every other
//! case the partition's *route* is closed: later operations are parked until those in flight have been answered, and the
//! returned operations then go first. A closed route never delays the operations of other nodes, so routes cannot deadlock.
//!
//! Blocking operations and distributed transactions are not counted. They can stay in flight for long, and their
//! connections send nothing before the reply. A relay chooses the primary by its own table, so relayed operations also need
//! a [`Claim`](super::Claim).

use crate::waiting::Ticket;
use ringdove_core::ids::{Epoch, NodeId, PartitionId};
use ringdove_core::table::Table;
use std::collections::BTreeMap;

/// The way from this node to the primary of one partition.
#[derive(Clone, Copy, Debug, Default)]
struct Route {
    /// The epoch and the primary to which the latest operation was sent.
    target: Option<(Epoch, NodeId)>,
    /// Whether the target is known to have learned of its epoch.
    is_confirmed: bool,
    in_flight: usize,
}

/// The routes of all partitions.
#[derive(Debug, Default)]
pub(crate) struct Routes {
    all: Vec<Route>,
    last_ticket: Ticket,
    /// The closed routes. A route's value is true if a retry would reach the node that has just returned an operation, and
    /// should wait for a table or a tick.
    closed: BTreeMap<PartitionId, bool>,
}

impl Routes {
    fn route(&mut self, partition: PartitionId) -> &mut Route {
        if self.all.len() <= partition.index() {
            self.all.resize(partition.index() + 1, Route::default());
        }
        &mut self.all[partition.index()]
    }

    /// Whether further operations on a partition have to wait.
    #[inline]
    pub fn is_closed(&self, partition: PartitionId) -> bool {
        !self.closed.is_empty() && self.closed.contains_key(&partition)
    }

    /// The partitions whose routes are closed.
    pub fn closed(&self) -> impl Iterator<Item = PartitionId> {
        self.closed.keys().copied()
    }

    /// Counts an operation that is sent on an open route. `has_table` tells whether the primary has announced this node's
    /// partition table, or a later one.
    pub fn sent(
        &mut self,
        partition: PartitionId,
        target: (Epoch, NodeId),
        has_table: impl FnOnce() -> bool,
    ) -> Ticket {
        let route: &mut Route = self.route(partition);
        let is_same: bool = route.target.replace(target) == Some(target);
        route.is_confirmed = (is_same && route.is_confirmed) || has_table();
        route.in_flight += 1;
        if !route.is_confirmed {
            self.closed.entry(partition).or_default();
        }
        self.last_ticket.0 += 1;
        self.last_ticket
    }

    /// Counts an operation that is no longer in flight.
    pub(super) fn ended(&mut self, partition: PartitionId) {
        self.route(partition).in_flight -= 1;
    }

    /// Notes that the primary has run an operation.
    pub fn confirm(&mut self, partition: PartitionId) {
        self.route(partition).is_confirmed = true;
    }

    /// Closes a route because an operation has to be sent again.
    pub fn close(&mut self, partition: PartitionId, should_pause: bool) {
        self.route(partition).target = None;
        self.closed.insert(partition, should_pause);
    }

    /// Closes a route until the operations in flight have been answered.
    pub fn drain(&mut self, partition: PartitionId) {
        self.route(partition);
        self.closed.entry(partition).or_default();
    }

    /// Closes the routes on which operations are in flight to another epoch than that of `table`. Call this before any
    /// operation runs under `table`.
    pub fn follow(&mut self, table: &Table) {
        for ((partition, assignment), route) in table.partition_ids().zip(&table.partitions).zip(&self.all) {
            if route.in_flight > 0 && route.target != Some((assignment.epoch, assignment.primary)) {
                self.closed.insert(partition, false);
            }
        }
    }

    /// Opens the closed routes on which nothing is in flight any more. Returns each with whether its retry should pause.
    #[inline]
    pub fn reopen(&mut self) -> Vec<(PartitionId, bool)> {
        if self.closed.is_empty() {
            return Vec::new();
        }
        self.closed.extract_if(.., |partition, _| self.all[partition.index()].in_flight == 0).collect()
    }
}
