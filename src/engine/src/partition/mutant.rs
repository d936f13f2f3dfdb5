//! Deliberate bugs (mutants) that the simulations must detect. Only those that need more code than a changed condition
//! are here.

use super::Partition;
use crate::context::LaneState;
use ringdove_core::token::FencingToken;
use ringdove_store::record::RecordLog;
use ringdove_store::{Keyspace, KeyspaceContext};

impl Partition {
    /// Implements `Mutant::BackupsExpire`: deletes the expired entries of this replica without replicating the
    /// deletions.
    pub(crate) fn expire_by_own_clock(&mut self, lane: &mut LaneState, budget: usize) {
        let Some(replica) = &mut self.replica else { return };
        let context = KeyspaceContext {
            now: lane.view.now,
            partition: self.id,
            partition_count: lane.view.table.settings.partitions,
            entropy: 0,
            token: FencingToken {
                incarnation: lane.view.table.incarnation,
                epoch: self.epoch,
                sequence: replica.last,
            },
            maps: &lane.view.table.maps,
            places: &lane.view.table.places,
            limits: lane.view.config.limits,
            level: ringdove_core::ids::Level::NEWEST,
        };
        let mut discarded_log = RecordLog::default();
        let mut keys = Keyspace::new(
            &mut replica.shard,
            &mut lane.memory.arena,
            &mut replica.hlc,
            &mut discarded_log,
            context,
        );
        keys.sweep_expired(budget);
        keys.sweep_elements(budget);
    }
}
