//! Gives paused scripts their turns, and kills scripts. `partition/primary/script.rs` explains how scripts pause.

use super::Engine;
use crate::lane::{LaneId, LaneInput};
use crate::partition::Partition;
use ringdove_commands::command::wrapped_command;
use ringdove_commands::op::Submitted;
use ringdove_core::ids::PartitionId;
use ringdove_core::outcome::RequestId;
use ringdove_core::script::{RunningScript, Stopwatch};
use ringdove_core::time::Now;
use std::sync::Arc;

impl Engine {
    /// Sets the clock that measures how long scripts run. Call this before the first script runs.
    pub fn set_stopwatch(&mut self, stopwatch: Arc<dyn Stopwatch>) {
        self.node.view.edit().stopwatch = stopwatch;
    }

    /// Whether the driver must call [`Engine::run_scripts`], after it has done its other pending work.
    #[inline]
    pub fn has_script_due(&self) -> bool {
        self.lanes.active_lanes().any(|lane| lane.state.scripts.wants_turn())
    }

    /// Gives one partition of each lane a turn. The partition resumes its paused script for one time slice, or else
    /// runs the operations that have waited.
    pub fn run_scripts(&mut self, now: Now) {
        self.node.view.set_now(now);
        for lane in self.lanes.active() {
            if let Some(id) = self.lanes.lane_mut(lane).and_then(|lane| lane.state.scripts.next_turn()) {
                self.run_turn(id);
            }
        }
        self.settle();
    }

    fn run_turn(&mut self, id: PartitionId) {
        let Some((reply_to, _)) = self.lanes.get(id.index()).and_then(Partition::paused_script) else {
            return self.node.queues.mark_runnable(id);
        };
        self.lanes.lane_of(id).state.scripts.grant_turn(id);
        if let Some(mut parked) = self.node.router.take_parked(id, reply_to) {
            if self.node.view.now.mono_us >= parked.deadline_us {
                self.node.expire(reply_to, parked.op.encoded(), parked.reason);
            } else if let Some(reason) = self.try_run(&mut parked) {
                parked.reason = reason;
                self.node.router.park_first(parked);
            }
        }
        let Some((partition, lane)) = self.enter(id) else { return };
        if lane.scripts.take_turn(id) {
            // The turn is unused, for example because the operation has timed out.
            partition.undo_script(lane);
        }
        // If the script has ended, the parked operations run in the next turn. Compaction can use the gap.
        lane.scripts.request_turn(id);
    }

    /// Kills the running scripts on all reachable nodes, and undoes their writes. The reply is that of `SCRIPT KILL`, and
    /// arrives as for [`Engine::publish`].
    pub fn kill_scripts(&mut self, now: Now, request_id: RequestId, out: &mut Vec<u8>) -> Submitted {
        self.node.view.set_now(now);
        let killed = self.kill_local_scripts();
        self.node.broadcast_kill(request_id, killed, out)
    }

    /// Kills the paused scripts on this node, and returns their number. A script in a busy lane is killed when the job
    /// returns, unless it has ended by then.
    pub(super) fn kill_local_scripts(&mut self) -> u64 {
        let mut killed = 0;
        for (_, absence) in self.lanes.absences_mut().filter(|(_, absence)| absence.has_script) {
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

    /// The script that has been running on this node for the longest time.
    pub fn running_script(&self) -> Option<RunningScript> {
        let paused =
            self.lanes.iter().filter_map(|partition| Some((partition.id, partition.paused_script()?)));
        let (id, (reply_to, started)) = paused.min_by_key(|(_, (_, started))| started.mono_us)?;
        let opened =
            self.node.router.find_parked(id, reply_to)?.op.encoded().open(&self.node.view.table.places)?;
        Some(RunningScript {
            command: wrapped_command(opened.as_op().args).iter().map(|word| word.to_vec()).collect(),
            duration_ms: self.node.view.now.mono_us.saturating_sub(started.mono_us) / 1_000,
        })
    }

    /// The memory of this node's Lua interpreters, in bytes.
    pub fn script_memory(&self) -> u64 {
        self.lanes.sum(|lane| lane.state.scripts.used_memory() as u64)
    }
}
