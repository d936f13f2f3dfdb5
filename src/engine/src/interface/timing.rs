//! Measures how long operations run and wait.
//!
//! A connection times what runs in its own turns. The engine times the rest: forwarded and parked operations, jobs, and the later
//! slices of scripts. It reports those times to the client's node, whose slow log thus sees no waits.

use super::{Admin, Engine};
use crate::message::Message;
use crate::node::Output;
use crate::waiting::{ReplyTo, StepId};
use ringdove_session::telemetry::Waits;

impl Engine {
    /// Reports that the operation of `reply_to` has run for `us` microseconds. Call this before its reply is collected.
    pub(super) fn report_execution(&mut self, reply_to: ReplyTo, us: u64) {
        let cx = &mut self.node.cx;
        let Some(us) = cx.execution_times.add(us) else { return };
        match reply_to {
            ReplyTo::Local(request_id) => match StepId::of(request_id) {
                None => cx.queues.emit(Output::Executed(request_id, us.into())),
                Some(_) => {
                    let client: ReplyTo = super::departures::requester_of(&self.lanes, reply_to);
                    if client != reply_to {
                        self.report_execution(client, us.into());
                    }
                }
            },
            ReplyTo::Node(node, id) => cx.peers.send(node, &Message::Executed { id, us }),
            ReplyTo::Nobody => {}
        }
    }

    /// Does work for the operation of `reply_to`, and reports its duration.
    pub(super) fn timed<R>(&mut self, reply_to: ReplyTo, work: impl FnOnce(&mut Engine) -> R) -> R {
        let began_us: u64 = self.node.cx.view.stopwatch.now_us();
        let result: R = work(self);
        self.report_execution(reply_to, self.node.cx.view.stopwatch.now_us().saturating_sub(began_us));
        result
    }
}

impl Admin<'_> {
    /// The waits of operations since the node's start. The reason `replication` stands for replies that a primary has held back.
    pub fn waits(&mut self) -> Waits {
        let Engine { lanes, node, .. } = &mut *self.engine;
        for lane in lanes.lanes_mut() {
            node.cx.waits.of("replication").merge(&std::mem::take(&mut lane.state.reply_waits));
        }
        node.cx.waits.clone()
    }
}
