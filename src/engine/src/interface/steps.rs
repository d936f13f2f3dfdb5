//! Carries the steps of distributed transactions and of cuts, and their answers, between the partitions and the node.
//! `partition/primary/transactions/` and `node/cuts.rs` have the protocols.

use super::{Engine, spanning_writes};
use crate::lane::LaneInput;
use crate::waiting::{Parked, StepId, WriteId};
use ringdove_core::ids::PartitionId;

/// The most rounds of steps and answers per call. A transaction whose partitions have no other replicas needs six.
const ROUNDS_MAX: usize = 8;

impl Engine {
    /// Whether distributed transactions or cuts have steps to send or answers to receive.
    #[inline]
    pub(super) fn has_steps(&self) -> bool {
        self.node.ops.waiting.has_steps() || self.node.cx.queues.has_answers() || self.node.cuts.has_steps()
    }

    /// Sends the queued steps, and passes the queued answers to their partitions.
    #[inline(never)]
    pub(super) fn run_steps(&mut self) {
        for _ in 0..ROUNDS_MAX {
            // A step may depend on a write in another lane, so it must follow that write in the journal.
            self.lanes.journal();
            let (steps, answers) = (self.node.ops.waiting.take_steps(), self.node.cx.queues.take_answers());
            let has_ended_writes: bool =
                answers.iter().any(|&(request_id, _)| StepId::of(request_id).is_none());
            for (request_id, reply) in answers {
                let Some(call) = StepId::of(request_id) else {
                    spanning_writes::answered(&mut self.node, WriteId::of(request_id), reply);
                    continue;
                };
                match self.lanes.lane_id(call.partition()) {
                    Some(lane) => self.tell_lane(lane, LaneInput::StepAnswered(call, reply)),
                    None if call.is_of_cut() => {
                        self.node.cuts.take_held_back(&mut self.node.cx, call, &reply)
                    }
                    None if call.is_of_put_back() => super::put_backs::answered(&mut self.node, call, &reply),
                    None => self.write_settled(call, reply),
                }
            }
            if has_ended_writes {
                spanning_writes::start_ready(self);
            }
            while let Some((cut, order)) = self.node.cuts.next_order(&mut self.node.cx, self.lanes.count()) {
                self.tell_lanes(&LaneInput::Cut(cut, order));
            }
            for step in steps {
                let partition: PartitionId = step.partition();
                match self.must_queue(step.op.encoded(), step.reply_to) {
                    Some(reason) => self.park_or_refuse(Parked { reason, ..step }),
                    None => self.run(step),
                }
                self.node.ops.note_arrival(&mut self.node.cx, partition);
            }
            self.collect();
            if !self.has_steps() {
                return;
            }
        }
    }
}
