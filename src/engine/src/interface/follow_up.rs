//! The follow-up work after an input: collecting the output of the lanes and the controller, and retrying parked
//! operations (those that could not run earlier).

use super::Engine;
use crate::controller::ControllerOutput;
use crate::lane::Parked;
use crate::message::Message;
use ringdove_core::ids::PartitionId;
use ringdove_core::mutants::Mutant;
use std::collections::BTreeMap;

impl Engine {
    /// Does the follow-up work of an input. It runs in several rounds, because each step can cause more work.
    pub(super) fn settle(&mut self) {
        self.collect();
        self.run_held();
        if !self.node.catalog.is_idle() {
            self.node.catalog.advance(&self.node.view, &self.node.peers, &mut self.node.queues);
        }
        // Work that is left after the last round stays queued for the next call.
        for _ in 0..8 {
            self.collect();
            self.node.send_reports();
            self.drain_controller();
            self.collect();
            if self.node.queues.has_steps() {
                self.run_steps();
            }
            self.node.queues.mark_all_runnable(self.node.router.reopen_routes());
            let (runnable, to_retry) = self.node.queues.take_operations();
            if runnable.is_empty() && to_retry.is_empty() && !self.node.queues.has_reports() {
                break;
            }
            self.retry_in_order(to_retry);
            runnable.into_iter().for_each(|id| self.run_parked(id));
        }
        self.collect();
        self.node.send_pulls();
    }

    /// Retries the operations that are parked at a partition.
    pub(super) fn run_parked(&mut self, id: PartitionId) {
        let mut queue = self.node.router.unpark(id);
        if queue.len() > 1 && self.node.view.config.mutation.is(Mutant::LoseLastQueued) {
            queue.pop_back();
        }
        for parked in queue {
            if self.node.view.now.mono_us >= parked.deadline_us && !self.is_paused_script(&parked) {
                self.node.expire(parked.reply_to, parked.op.encoded(), parked.reason);
            } else if self.must_queue(parked.op.encoded(), parked.reply_to) {
                // An earlier operation still waits: keep the order.
                self.node.router.park(parked);
            } else {
                self.run(parked);
            }
        }
    }

    /// Retries operations in order. Once an operation is parked, all later operations for the same partition are parked too.
    /// These operations had already left the queue, so they go ahead of the operations that are still parked.
    fn retry_in_order(&mut self, operations: impl IntoIterator<Item = Parked>) {
        let mut waiting: BTreeMap<PartitionId, usize> = BTreeMap::new();
        for parked in operations {
            let (id, parked_count) = (parked.op.encoded().partition(), self.node.router.parked_count());
            match waiting.contains_key(&id) {
                true => self.node.router.park(parked),
                false => self.run(parked),
            }
            if self.node.router.parked_count() > parked_count {
                *waiting.entry(id).or_default() += 1;
            }
        }
        waiting.into_iter().for_each(|(id, count)| self.node.router.move_ahead(id, count));
    }

    fn drain_controller(&mut self) {
        while let Some(output) = self.node.controller.poll() {
            match output {
                ControllerOutput::Propose(entry) => self.node.queues.emit(super::Output::Propose(entry)),
                ControllerOutput::Send { to, order } if to == self.node.view.me => self.order(to, order),
                ControllerOutput::Send { to, order } => {
                    let term = self.node.peers.term;
                    self.node.peers.send_control(to, &Message::Order { term, order })
                }
            }
        }
    }
}
