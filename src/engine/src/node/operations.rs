//! The operations that the node has accepted and not answered. `routing.rs` and `forwarding.rs` move them on.

use super::Context;
use super::abandoned::Abandoned;
use super::doubts::Doubts;
use crate::context::Deadline;
use crate::router::Router;
use crate::waiting::{Parked, WaitReason, Waiting};
use ringdove_core::ids::NodeId;

/// The places at which an operation can be while no lane has it.
#[derive(Default)]
pub(crate) struct Operations {
    /// Operations that were forwarded to other nodes, or are queued until they can run.
    pub router: Router,
    /// The operations that have not run yet.
    pub waiting: Waiting,
    /// The replies that report writes as in doubt, and are not due yet.
    pub doubts: Doubts,
    /// The writes that reads at followers must not overtake.
    pub(super) abandoned: Abandoned,
}

impl Operations {
    /// Holds back an operation from `node` until that node has received earlier replies.
    pub(crate) fn hold(&mut self, cx: &mut Context, node: NodeId, parked: Parked) {
        if !self.has_room_to_wait(cx) {
            return self.expire_parked(cx, &parked, WaitReason::Overload);
        }
        cx.stats.parked += 1;
        self.waiting.hold(node, parked);
    }

    /// The number of operations that are in flight to another node, or have not run yet.
    pub(crate) fn pending(&self) -> usize {
        self.router.pending() + self.router.combiner.len() + self.waiting.len() + self.doubts.len()
    }

    /// Whether one more operation may wait.
    pub(crate) fn has_room_to_wait(&self, cx: &Context) -> bool {
        self.pending() < cx.view.config.waiting_max
    }

    pub(crate) fn deadline(&self) -> Deadline {
        Deadline::NextTick.when(self.pending() > 0).min(Deadline::Soon.when(self.router.put_backs.len() > 0))
    }
}
