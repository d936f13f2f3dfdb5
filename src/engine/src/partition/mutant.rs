//! The code of injected bugs that need more than a changed condition.

use super::Partition;
use crate::lane::LaneState;
use ringdove_core::token::FencingToken;
use ringdove_store::record::RecordLog;
use ringdove_store::{Keyspace, KeyspaceContext};

impl Partition {
    /// Implements `Mutant::BackupsExpire`: deletes the expired entries of this replica without replicating the
    /// deletions.
    pub(crate) fn expire_by_own_clock(&mut self, lane: &mut LaneState, budget: usize) {
        let Some(copy) = &mut self.copy else { return };
        let context = KeyspaceContext {
            now: lane.facts.now,
            partition: self.id,
            partition_count: lane.facts.table.settings.partitions,
            entropy: 0,
            token: FencingToken {
                incarnation: lane.facts.table.incarnation,
                epoch: self.epoch,
                sequence: copy.last,
            },
            maps: &lane.facts.table.maps,
            places: &lane.facts.table.places,
            limits: lane.facts.config.limits,
            level: ringdove_core::ids::Level::NEWEST,
        };
        let mut unheard = RecordLog::default();
        let mut keys =
            Keyspace::new(&mut copy.shard, &mut lane.memory.arena, &mut copy.hlc, &mut unheard, context);
        keys.sweep_expired(budget);
        keys.sweep_elements(budget);
    }
}
