//! The Lua interpreter of a lane, and the schedule by which the lane's scripts share the thread with other work.

use super::NodeView;
use ringdove_core::ids::PartitionId;
use ringdove_script::Interpreter;
use std::collections::VecDeque;

/// How long scripts may run in total between two turns. Further scripts wait for a turn. The driver does its other work
/// before each turn, so that even thousands of short scripts cannot delay heartbeats.
const BUDGET_US: u64 = 20_000;

/// The state that the scripts of a lane share.
#[derive(Default)]
pub struct Scripts {
    /// `None` before the first script, and while a script runs.
    interpreter: Option<Box<Interpreter>>,
    /// How long scripts have run since the last turn began.
    used_us: u64,
    /// The partitions that wait for a turn, to resume a paused script or to run the operations that are parked.
    waiting: VecDeque<PartitionId>,
    /// The partition whose paused script may run now.
    turn: Option<PartitionId>,
}

impl Scripts {
    /// Whether the driver should give the scripts a turn.
    #[inline]
    pub fn wants_turn(&self) -> bool {
        !self.waiting.is_empty() || self.used_us >= BUDGET_US / 2
    }

    /// The memory of the interpreter, in bytes.
    pub fn used_memory(&self) -> usize {
        self.interpreter.as_ref().map_or(0, |interpreter| interpreter.used_memory())
    }

    /// Whether another script may start before the next turn.
    pub(crate) fn may_start(&self) -> bool {
        self.used_us < BUDGET_US
    }

    /// Queues a partition for a turn.
    pub(crate) fn request_turn(&mut self, partition: PartitionId) {
        if !self.waiting.contains(&partition) {
            self.waiting.push_back(partition);
        }
    }

    /// Renews the budget, and returns the partition that has waited longest.
    pub(crate) fn next_turn(&mut self) -> Option<PartitionId> {
        self.used_us = 0;
        self.waiting.pop_front()
    }

    /// Lets the paused script of `partition` run one time slice.
    pub(crate) fn grant_turn(&mut self, partition: PartitionId) {
        self.turn = Some(partition);
    }

    /// Uses up the turn of `partition`. Returns false if that partition has no turn.
    pub(crate) fn take_turn(&mut self, partition: PartitionId) -> bool {
        self.turn.take_if(|turn| *turn == partition).is_some()
    }

    /// Lends the interpreter to a time slice.
    pub(crate) fn take_interpreter(&mut self, view: &NodeView) -> Box<Interpreter> {
        self.interpreter.take().unwrap_or_else(|| Box::new(Interpreter::new(view.stopwatch.clone())))
    }

    /// Takes the interpreter back after a time slice of `used_us`.
    pub(crate) fn return_interpreter(&mut self, interpreter: Box<Interpreter>, used_us: u64) {
        self.interpreter = Some(interpreter);
        self.used_us += used_us;
    }

    /// Clears the queue. Call it before the partitions are replaced.
    pub(super) fn forget_partitions(&mut self) {
        self.waiting.clear();
    }
}
