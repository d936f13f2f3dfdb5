//! The backend of simulated commands: an engine whose pending operations are recorded.

use super::tickets::Tickets;
use ringdove_commands::session::{Backend, Op, Submitted, Ticket};
use ringdove_core::ids::{Level, PartitionId};
use ringdove_core::loss::{Loss, LossRefusal};
use ringdove_core::mutants::Mutation;
use ringdove_core::pubsub::Publication;
use ringdove_engine::sink::EngineSink;

/// An engine, and the operations that it has not answered yet.
pub(super) struct Watched<'a> {
    pub sink: EngineSink<'a>,
    pub operations: &'a mut Tickets,
}

impl Watched<'_> {
    fn note(&mut self, ticket: Ticket, submitted: Submitted) -> Submitted {
        if submitted.fate().is_none() {
            let ticket = ringdove_core::outcome::Ticket { sink: self.sink.sink, number: ticket.0 };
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
