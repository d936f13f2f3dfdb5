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
//! connections send nothing before the reply. A relay chooses the primary by its own table, so relayed operations can still
//! overtake each other.

use crate::lane::Parked;
use ringdove_core::ids::{Epoch, NodeId, PartitionId};
use ringdove_core::table::Table;
use std::collections::BTreeMap;

/// The position of a forwarded operation in the order of sending.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Ticket(u64);

/// The way from this node to the primary of one partition.
#[derive(Clone, Copy, Debug, Default)]
struct Route {
    /// The epoch and the primary to which the latest operation was sent.
    target: Option<(Epoch, NodeId)>,
    /// Whether the target is known to have learned of its epoch.
    is_confirmed: bool,
    in_flight: usize,
}

/// What waits for a closed route to open.
#[derive(Debug, Default)]
pub(super) struct Closure {
    pub returned: BTreeMap<Ticket, Parked>,
    /// True if a retry would reach the node that has just returned an operation, and should wait for a table or a tick.
    pub should_pause: bool,
}

/// The routes of all partitions.
#[derive(Debug, Default)]
pub(crate) struct Routes {
    all: Vec<Route>,
    last_ticket: Ticket,
    pub(super) closed: BTreeMap<PartitionId, Closure>,
    pub(super) returned_count: usize,
}

impl Routes {
    fn route(&mut self, partition: PartitionId) -> &mut Route {
        if self.all.len() <= partition.index() {
            self.all.resize(partition.index() + 1, Route::default());
        }
        &mut self.all[partition.index()]
    }

    /// Whether further operations on a partition have to wait.
    pub fn is_closed(&self, partition: PartitionId) -> bool {
        self.closed.contains_key(&partition)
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

    /// Keeps an operation that has to be sent again, and closes its route.
    pub fn give_back(&mut self, ticket: Ticket, parked: Parked, should_pause: bool) {
        let partition: PartitionId = parked.op.encoded().partition();
        self.route(partition).target = None;
        let closure: &mut Closure = self.closed.entry(partition).or_default();
        closure.returned.insert(ticket, parked);
        closure.should_pause = should_pause;
        self.returned_count += 1;
    }

    /// Closes the routes on which operations are in flight to another epoch than that of `table`. Call this before any
    /// operation runs under `table`.
    pub fn follow(&mut self, table: &Table) {
        for ((partition, assignment), route) in table.partition_ids().zip(&table.partitions).zip(&self.all) {
            if route.in_flight > 0 && route.target != Some((assignment.epoch, assignment.primary)) {
                self.closed.entry(partition).or_default().should_pause = false;
            }
        }
    }

    /// Opens the closed routes on which nothing is in flight any more.
    pub(super) fn reopen(&mut self) -> Vec<(PartitionId, Closure)> {
        let drained = self.closed.extract_if(.., |partition, _| self.all[partition.index()].in_flight == 0);
        let opened: Vec<(PartitionId, Closure)> = drained.collect();
        self.returned_count -= opened.iter().map(|(_, closure)| closure.returned.len()).sum::<usize>();
        opened
    }
}
