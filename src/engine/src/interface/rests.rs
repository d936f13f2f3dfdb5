//! Gives a lane time for its background work between two long operations.
//!
//! **Invariant:** no series of long operations starves background work. Timers and the driver's tasks skip a busy lane, and
//! clients can keep a lane busy without a gap. A lane that returns from a job therefore makes up the tick that it has missed.
//! Once the job's operation has ended, the lane also *rests*: no operation starts a job or a script until expired keys are
//! deleted, and the driver has freed memory, sent snapshot chunks and compacted the journal. The lane's scripts then get a turn.
//!
//! A rest ends when no such work is left, and lasts at most as long as the jobs before it. The records of other primaries do
//! not wait for a rest, because those primaries rest themselves.

use super::Engine;
use crate::lane::LaneId;
use ringdove_core::time::Now;

impl Engine {
    /// Takes a step of expiry in each resting lane, and ends the rests that are over. `has_work` says whether the driver has
    /// further background work. Returns whether a lane is still resting.
    ///
    /// After [`Engine::finish_job`], the driver alternates steps of its background work with this call, until the result is false.
    pub fn continue_rests(&mut self, now: Now, has_work: bool) -> bool {
        self.input(now, |engine| {
            engine.lanes.available().fold(false, |rests, id| rests | engine.continue_rest(id, now, has_work))
        })
    }

    fn continue_rest(&mut self, id: LaneId, now: Now, has_work: bool) -> bool {
        let Some(lane) = self.lane(id).filter(|lane| lane.state.rest.is_resting) else { return false };
        let has_work: bool = lane.sweep_overdue() || has_work;
        if !lane.state.rest.end_if_over(now.mono_us, has_work) {
            return true;
        }
        // The short scripts that have waited run before the next job.
        let jobs_from_us: u64 = std::mem::replace(&mut lane.state.rest.jobs_from_us, u64::MAX);
        self.run_parked_of(id);
        self.postpone_jobs(id, jobs_from_us);
        self.run_scripts_of(id);
        self.run_parked_of(id);
        false
    }
}
