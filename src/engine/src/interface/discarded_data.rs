//! Tells the driver when this node discards its data, so that the driver can preserve the journal for an operator.

use super::Engine;
use ringdove_core::ids::Incarnation;

/// A notice that this node discards its data, because it joins another incarnation: a different cluster, or one that
/// other members have continued without it. It is possible that no other node has this data.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct DiscardedData {
    /// The incarnation in which the data was written.
    pub former: Incarnation,
    /// The incarnation that this node joins.
    pub next: Incarnation,
    /// How many keys this node held.
    pub keys: u64,
    /// The cause, as a clause for the log.
    pub reason: &'static str,
}

impl Engine {
    /// Returns the notice of discarded data, if there has been one since the last call. A driver must call this before
    /// it writes the [unwritten](Engine::unwritten) items, because those items delete the data from the journal.
    #[inline]
    pub fn take_discarded_data(&mut self) -> Option<DiscardedData> {
        self.journal_state.take_discarded_data()
    }

    /// Records that this node is about to drop its replicas in order to join the incarnation `next`.
    pub(super) fn record_data_loss(&mut self, former: Incarnation, next: Incarnation, reason: &'static str) {
        let replicas = self.lanes.iter().filter_map(|partition| partition.replica.as_ref());
        let keys: u64 = replicas.map(|replica| replica.shard.key_count() as u64).sum();
        if keys > 0 {
            self.journal_state.record_discarded(DiscardedData { former, next, keys, reason });
        }
    }
}
