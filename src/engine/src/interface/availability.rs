//! Tracks which partitions this node cannot serve, and for how long. Once an outage has lasted longer than the
//! operation timeout, operations on the partition are refused at once instead of being parked (queued until they can
//! run).

use super::Engine;
use crate::context::NodeView;
use crate::waiting::WaitReason;
use ringdove_core::ids::{Epoch, PartitionId};
use ringdove_core::mutants::Mutant;

impl Engine {
    /// Updates the record of partitions that this node cannot serve.
    pub(super) fn update_outages(&mut self) {
        let node = &mut self.node;
        node.ops.router.relays.retain(|to| node.cx.view.table.is_live(to) && !node.cx.peers.linked(to));
        let checked: Vec<PartitionId> = match node.contact.reaches_all(&node.cx) {
            // If all members are reachable, a partition can only be unavailable if it has parked operations or was
            // unavailable before.
            true => self.outages.partitions().chain(node.ops.waiting.partitions()).collect(),
            false => node.cx.view.table.partition_ids().collect(),
        };
        // `obstacle` depends on the lanes' view of the node.
        self.update_lanes();
        let unserved = checked.iter().filter_map(|&id| Some((id, self.obstacle(id)?)));
        let unserved: Vec<(PartitionId, WaitReason)> = unserved.collect();
        let kinds = unserved.iter().map(|&(id, reason)| (id, reason.unavailable()));
        self.outages.update(self.node.cx.view.now.mono_us, kinds);
        super::departures::note_outages(self, &unserved);
        for id in checked {
            let gives_up = self.lasting_outage(id) == Some(WaitReason::NoPrimary);
            if let Some((partition, _)) = self.enter(id) {
                partition.give_up(gives_up);
            }
        }
    }

    /// Handles a change in the set of live members. Partitions with a live primary should be served soon, so their
    /// outages are forgotten, and their operations are parked again instead of being refused.
    pub(super) fn live_members_changed(&mut self) {
        let node = &mut self.node;
        node.cx.view.live_members_changed(&node.cx.peers);
        let table = &node.cx.view.table;
        self.outages.retain(|id| table.assignment(id).is_some_and(|held| !table.is_live(held.primary)));
        self.update_outages();
    }

    /// The reason why operations on a partition can't be served, as far as this node can tell.
    fn obstacle(&self, id: PartitionId) -> Option<WaitReason> {
        let NodeView { me, ref table, .. } = *self.node.cx.view;
        let assignment = table.assignment(id)?;
        let primary = assignment.primary;
        if assignment.epoch > Epoch(0) && primary == me {
            let (partition, lane) = self.lanes.get_with_state(id)?;
            return partition.obstacle(lane);
        }
        let is_reached = assignment.epoch > Epoch(0) && table.is_live(primary) && self.node.reaches(primary);
        (!is_reached).then_some(WaitReason::NoPrimary)
    }

    /// The reason why a partition is unavailable, if it has been so for at least the operation timeout.
    pub(super) fn lasting_outage(&self, id: PartitionId) -> Option<WaitReason> {
        let reason = self.obstacle(id)?;
        let view: &NodeView = &self.node.cx.view;
        let is_long = self.outages.lasted_us(id, reason.unavailable()) >= view.current_timeout_us();
        (is_long && !view.config.mutation.is(Mutant::WaitForEachRequest)).then_some(reason)
    }
}
