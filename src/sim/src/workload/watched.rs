//! The backend of simulated commands: an engine whose pending operations are recorded.

use super::tickets::Tickets;
use crate::engine::ids::{Level, PartitionId};
use crate::engine::mutants::Mutation;
use crate::engine::node::{Loss, LossRefusal};
use crate::engine::op;
use crate::engine::pubsub::Publication;
use crate::engine::session::{Backend, EngineSink, Op, Submitted, Ticket};

/// An engine, and the operations that it has not answered yet.
pub(super) struct Watched<'a> {
    pub sink: EngineSink<'a>,
    pub operations: &'a mut Tickets,
}

impl Watched<'_> {
    fn note(&mut self, ticket: Ticket, submitted: Submitted) -> Submitted {
        if submitted.fate().is_none() {
            let ticket = op::Ticket { sink: self.sink.sink, number: ticket.0 };
            self.operations.open(self.sink.engine.me(), ticket);
        }
        submitted
    }
}

impl Backend for Watched<'_> {
    fn partition_count(&self) -> u16 {
        self.sink.partition_count()
    }

    fn level(&self) -> Level {
        self.sink.level()
    }

    fn submit(&mut self, ticket: Ticket, op: Op<'_>, out: &mut Vec<u8>) -> Submitted {
        let submitted = self.sink.submit(ticket, op, out);
        self.note(ticket, submitted)
    }

    fn publish(&mut self, ticket: Ticket, publication: &Publication<'_>, out: &mut Vec<u8>) -> Submitted {
        let submitted = self.sink.publish(ticket, publication, out);
        self.note(ticket, submitted)
    }

    fn prefetch(&self, keys: &[(PartitionId, u64)], writes: bool) {
        self.sink.prefetch(keys, writes);
    }

    fn entropy(&mut self) -> u64 {
        self.sink.entropy()
    }

    fn accept_loss(&mut self, loss: Loss) -> Result<usize, LossRefusal> {
        self.sink.accept_loss(loss)
    }

    fn leave(&mut self) -> Option<usize> {
        self.sink.leave()
    }

    fn mutation(&self) -> Mutation {
        self.sink.mutation()
    }
}
