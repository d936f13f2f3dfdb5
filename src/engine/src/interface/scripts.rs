//! Gives paused scripts their turns, and kills scripts. `partition/primary/script.rs` explains how scripts pause.

use super::Engine;
use crate::lane::{LaneId, LaneInput};
use crate::message::Message;
use crate::node::{Node, Purpose};
use crate::partition::Partition;
use crate::partition::primary::{Executed, ScriptJob};
use ringdove_commands::op::Submitted;
use ringdove_core::ids::PartitionId;
use ringdove_core::outcome::RequestId;
use ringdove_core::script::Stopwatch;
use ringdove_core::time::Now;
use std::sync::Arc;

impl Engine {
    /// Sets the clock that measures how long scripts run. Call this before the first script runs.
    pub fn set_stopwatch(&mut self, stopwatch: Arc<dyn Stopwatch>) {
        self.node.cx.view.edit().stopwatch = stopwatch;
    }

    /// Whether the driver must call [`Engine::run_scripts`], after it has done its other pending work.
    #[inline]
    pub fn has_script_due(&self) -> bool {
        self.lanes.active_lanes().any(|lane| lane.state.scripts.wants_turn())
    }

    /// Gives one partition of each lane a turn. The partition resumes its paused script for one time slice, or else
    /// runs the operations that have waited.
    pub fn run_scripts(&mut self, now: Now) {
        self.input(now, |engine| engine.lanes.active().for_each(|lane| engine.run_scripts_of(lane)));
    }

    pub(super) fn run_scripts_of(&mut self, lane: LaneId) {
        if let Some(id) = self.lanes.lane_mut(lane).and_then(|lane| lane.state.scripts.next_turn()) {
            self.run_turn(id);
        }
    }

    fn run_turn(&mut self, id: PartitionId) {
        let script = self.lanes.get(id.index()).and_then(Partition::script_in_progress);
        let Some(reply_to) = script.map(|script| script.reply_to) else {
            return self.node.cx.queues.mark_runnable(id);
        };
        if self.config().bytes_max != 0 {
            self.lanes().divide_memory();
        }
        match self
            .timed(reply_to, |it| it.enter(id).and_then(|(partition, lane)| partition.continue_script(lane)))
        {
            None => {}
            Some(ScriptJob::Continue) => self.start_slice(id),
            Some(ScriptJob::Restart(parked)) => {
                let opened = parked.op.encoded().open(&self.node.cx.view.table.places);
                let started =
                    opened.map(|op| self.start_operation(&op.as_op(), parked.reply_to, parked.deadline_us));
                if !matches!(started, Some(Executed::Waiting(_))) {
                    self.node.ops.waiting.park_first(parked);
                }
            }
        }
    }

    /// Kills the running scripts on all reachable nodes, and undoes their writes. The reply is that of `SCRIPT KILL`, and
    /// arrives as for [`Engine::publish`].
    pub fn kill_scripts(&mut self, now: Now, request_id: RequestId, out: &mut Vec<u8>) -> Submitted {
        self.input(now, |engine| {
            let own = (Purpose::Kill(request_id), Some(engine.kill_local_scripts()));
            let Node { cx, ops, surveys, .. } = &mut engine.node;
            let number: u64 = ops.router.number();
            surveys.count_at_nodes(cx, number, own, |_, _| None, Message::KillScripts { number }, out)
        })
    }

    /// Kills the paused scripts on this node, and returns their number. A script in a busy lane is killed after its
    /// current command or when the job returns, unless it has ended by then.
    pub(super) fn kill_local_scripts(&mut self) -> u64 {
        let mut killed = 0;
        for (_, absence) in self.lanes.absences_mut().filter(|(_, absence)| !absence.scripts.is_empty()) {
            absence.kill_switch.iter().for_each(|kill_switch| kill_switch.set(true));
            absence.queue(LaneInput::KillScripts);
            killed += 1;
        }
        killed + self.lanes.available().map(|id| self.kill_scripts_of(id)).sum::<u64>()
    }

    /// Kills the paused scripts of one lane, and returns their number.
    pub(super) fn kill_scripts_of(&mut self, lane: LaneId) -> u64 {
        let partitions = self.lanes.lane(lane).into_iter().flat_map(|lane| lane.partitions());
        let paused = partitions.filter(|partition| partition.paused_script().is_some());
        let paused: Vec<PartitionId> = paused.map(|partition| partition.id).collect();
        for &id in &paused {
            if let Some((partition, _)) = self.enter(id) {
                partition.mark_script_killed();
            }
            self.run_turn(id);
        }
        paused.len() as u64
    }
}
