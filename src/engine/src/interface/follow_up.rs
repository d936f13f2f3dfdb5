//! The follow-up work after an input: collecting the output of the lanes and the controller, and retrying parked
//! operations (those that could not run earlier).

use super::Engine;
use crate::context::Deadline;
use crate::controller::ControllerOutput;
use crate::message::Message;

impl Engine {
    /// Does the follow-up work of an input. It runs in several rounds, because each step can cause more work.
    pub(super) fn settle(&mut self) {
        super::forwarded::follow_lanes(self);
        self.collect();
        self.requeue();
        self.run_held();
        if self.node.catalog.deadline() == Deadline::NextTick {
            self.node.catalog.advance(&mut self.node.cx);
        }
        // Work that is left after the last round stays queued for the next call.
        for _ in 0..8 {
            self.collect();
            self.node.send_reports();
            self.drain_controller();
            self.collect();
            if self.has_steps() {
                self.run_steps();
            }
            self.requeue();
            let runnable = self.node.cx.queues.take_runnable();
            if runnable.is_empty() && !self.node.cx.queues.has_reports() {
                break;
            }
            runnable.into_iter().for_each(|id| self.run_parked(id));
        }
        self.collect();
        self.node.send_pulls();
    }

    fn drain_controller(&mut self) {
        while let Some(output) = self.node.controller.poll() {
            match output {
                ControllerOutput::Propose(entry) => super::only_copies::propose(self, entry),
                ControllerOutput::Send { to, order } if to == self.node.cx.view.me => self.order(to, order),
                ControllerOutput::Send { to, order } => {
                    let term = self.node.cx.peers.term;
                    self.node.cx.peers.send_control(to, &Message::Order { term, order })
                }
            }
        }
    }
}
