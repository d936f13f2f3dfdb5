//! Gives paused scripts their turns, and kills scripts. `partition/primary/script.rs` explains how scripts pause.

use super::Engine;
use crate::lane::{LaneId, LaneInput, ScriptInProgress};
use crate::partition::Partition;
use crate::waiting::Parked;
use ringdove_commands::command::CrossSlotScript;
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
        if let Some(mut parked) = self.node.waiting.take_parked(id, reply_to)
            && let Some(reason) = self.try_run(&mut parked)
        {
            parked.reason = reason;
            self.node.waiting.park_first(parked);
        }
        let Some((partition, lane)) = self.enter(id) else { return };
        if lane.scripts.take_turn(id) {
            // The turn is unused, for example because the operation was refused.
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

    fn scripts_in_progress(&self) -> impl Iterator<Item = &ScriptInProgress> {
        let in_busy_lanes = self.lanes.absences().flat_map(|(_, absence)| &absence.scripts);
        self.lanes.iter().filter_map(Partition::script_in_progress).chain(in_busy_lanes)
    }

    /// Whether a parked operation is that of a paused script. Such an operation does not expire, because the client must
    /// not be told to retry a script that has run out of time. The script's own time limit ends it instead.
    pub(super) fn is_paused_script(&self, parked: &Parked) -> bool {
        let id = parked.op.encoded().partition();
        let is_own = |script: &ScriptInProgress| script.reply_to == parked.reply_to;
        match self.lanes.get(id.index()) {
            Some(partition) => partition.script_in_progress().is_some_and(is_own),
            None => self.lanes.absences().any(|(_, absence)| absence.scripts.iter().any(is_own)),
        }
    }

    /// The script that has been running on this node for the longest time.
    pub fn running_script(&self) -> Option<RunningScript> {
        let script = self.scripts_in_progress().min_by_key(|script| script.started_us)?;
        Some(RunningScript {
            command: script.command.to_vec(),
            duration_ms: self.node.view.now.mono_us.saturating_sub(script.started_us) / 1_000,
        })
    }

    /// The last script that has failed with `CROSSSLOT` on this node, and the time of that on the boot-time clock.
    pub fn last_cross_slot_script(&self) -> Option<&(CrossSlotScript, u64)> {
        self.node.cross_slot_scripts.latest.as_ref()
    }

    /// The memory of this node's Lua interpreters, in bytes.
    pub fn script_memory(&self) -> u64 {
        self.lanes.sum(|lane| lane.state.scripts.used_memory() as u64)
    }
}
