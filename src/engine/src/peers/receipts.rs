//! The batches whose records are waiting in the inboxes of lanes.
//!
//! **Invariant:** a peer's batches are acknowledged in the order of their arrival, each after all its records have been
//! applied or refused. The lease is decided when the acknowledgement is built. Heartbeats wait for no batch.

use super::{Peers, Received};
use crate::message::{AppendError, Message};
use ringdove_core::ids::{NodeId, PartitionId};
use ringdove_core::mutants::{Mutant, Mutation};

/// Identifies a batch that has arrived, among those of all peers and links.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Ticket(pub u64);

/// A lane's report that it has handled one parcel of a batch.
#[derive(Debug)]
pub struct Receipt {
    /// The sender of the batch.
    pub from: NodeId,
    /// The batch.
    pub ticket: Ticket,
    /// The records that the lane has refused.
    pub refused: Vec<(PartitionId, AppendError)>,
}

/// A batch that waits for receipts, or for an earlier batch.
#[derive(Debug)]
pub(super) struct Unapplied {
    received: Received,
    /// The partitions whose records the lanes have refused as long work.
    long: Vec<PartitionId>,
    /// Whether the batch would have been answered with a lease when it arrived. Only a mutant reads this.
    was_leased: bool,
}

impl Peers {
    /// The number of batches from `node` that are waiting for their acknowledgements.
    #[inline]
    pub fn unapplied_batches(&self, node: NodeId) -> usize {
        self.peers.get(&node).map_or(0, |peer| peer.unapplied.len())
    }

    /// Acknowledges a batch from `node`, now or once it is applied.
    #[inline]
    pub fn acknowledge(&mut self, node: NodeId, now_us: u64, received: Received, mutation: Mutation) {
        let may_overtake: bool = received.head.number == 0 || mutation.is(Mutant::AcknowledgeOutOfOrder);
        let is_applied: bool = received.parcels == 0 || mutation.is(Mutant::AcknowledgeQueued);
        if is_applied && (may_overtake || self.unapplied_batches(node) == 0) {
            return self.grant(node, now_us, received, false);
        }
        let was_leased: bool = self.may_lease(node, &received.head);
        if let Some(peer) = self.peers.get_mut(&node) {
            peer.unapplied.push_back(Unapplied { received, long: Vec::new(), was_leased });
        }
    }

    /// Takes the receipts of a lane. [`Peers::acknowledge_applied`] handles them.
    #[inline]
    pub fn take_receipts(&mut self, receipts: &mut Vec<Receipt>) {
        self.receipts.append(receipts);
    }

    /// Acknowledges the batches for which all receipts have arrived. Returns the partitions whose records were long work,
    /// which their primaries are asked to send again.
    #[inline]
    pub fn acknowledge_applied(&mut self, now_us: u64, mutation: Mutation) -> Vec<PartitionId> {
        let mut all_long: Vec<PartitionId> = Vec::new();
        while let Some(Receipt { from, ticket, refused }) = self.receipts.pop() {
            // The batch is gone if its link has ended.
            let unapplied = self.peers.get_mut(&from).into_iter().flat_map(|peer| &mut peer.unapplied);
            for batch in unapplied.filter(|batch| batch.received.ticket == ticket) {
                batch.received.parcels -= 1;
                for &(partition, refusal) in &refused {
                    batch.long.extend(matches!(refusal, AppendError::Busy { .. }).then_some(partition));
                    batch.received.refuse(partition, refusal);
                }
            }
            while let Some(peer) = self.peers.get_mut(&from)
                && let Some(Unapplied { received, long, was_leased }) =
                    peer.unapplied.pop_front_if(|batch| batch.received.parcels == 0)
            {
                self.grant(from, now_us, received, was_leased && mutation.is(Mutant::LeaseWhenQueued));
                long.iter().for_each(|&partition| self.send_control(from, &Message::Resume { partition }));
                all_long.extend(long);
            }
        }
        all_long
    }
}
