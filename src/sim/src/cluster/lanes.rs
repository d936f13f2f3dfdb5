//! The part of the simulated driver that stands in for threads. It keeps each node's lanes in a store, from which
//! clients enter them directly, and it runs jobs after a random delay.

use super::{Cluster, Event, SimNode};
use ringdove_commands::op::{Op, Submitted};
use ringdove_core::ids::{NodeId, PartitionId};
use ringdove_core::outcome::RequestId;
use ringdove_core::time::Now;
use ringdove_engine::interface::Engine;
use ringdove_engine::lane::{Lane, LaneId, LaneSet, LaneStore};
use ringdove_engine::partition::Partition;
use std::collections::BTreeMap;
use std::sync::Mutex;

/// The usual duration of a job, and that of a slow job.
const JOB_US: u64 = 3_000;
const SLOW_JOB_US: u64 = 200_000;

/// The lanes of one node that its engine has released.
#[derive(Default)]
pub(super) struct Store(Mutex<(BTreeMap<LaneId, Box<Lane>>, LaneSet)>);

impl LaneStore for Store {
    fn take(&self, id: LaneId) -> Box<Lane> {
        self.0.lock().expect("no panic").0.remove(&id).expect("the store has the lane")
    }

    fn put(&self, id: LaneId, lane: Box<Lane>) {
        let (lanes, needing_node) = &mut *self.0.lock().expect("no panic");
        *needing_node = if lane.needs_node() { needing_node.with(id) } else { needing_node.without(id) };
        lanes.insert(id, lane);
    }

    fn needing_node(&self) -> LaneSet {
        self.0.lock().expect("no panic").1
    }
}

/// Runs an operation as a thread of a server does: directly in its lane. Returns `None` if the operation needs the
/// engine.
pub fn submit_in_lane(
    engine: &mut Engine,
    now: Now,
    request_id: RequestId,
    op: &Op<'_>,
    out: &mut Vec<u8>,
) -> Option<Submitted> {
    let store = engine.view().partitions().store()?.clone();
    let id = engine
        .summary()
        .led_lane(op.partition)
        .filter(|_| !engine.view().partitions().is_busy(op.partition))?;
    engine.release_lanes();
    let mut lane = store.take(id);
    let submitted = lane.submit(engine.view().machine_time(now), request_id, op, out);
    store.put(id, lane);
    submitted
}

impl SimNode {
    /// One of the node's partitions, even if its lane is lent to a job.
    pub fn partition(&self, id: PartitionId) -> Option<&Partition> {
        let in_job = || self.jobs.values().find_map(|job| Some(job.lane().get_with_state(id)?.0));
        self.engine.view().partitions().get(id.index()).or_else(in_job)
    }
}

impl Cluster {
    /// Takes the jobs that a node's engine has created, and schedules their ends.
    pub(super) fn schedule_jobs(&mut self, node: NodeId) {
        while let Some(sim) = self.nodes.get_mut(&node)
            && let Some(job) = sim.engine.take_job()
        {
            let number = self.next_event;
            sim.jobs.insert(number, job);
            let us_max = match self.random.below(1_000) {
                0..3 => self.long_job_us,
                3..30 => self.long_job_us.min(SLOW_JOB_US),
                _ => 0,
            };
            let duration_us = self.job_us.unwrap_or_else(|| self.random.between(1, us_max.max(JOB_US)));
            self.after(duration_us, Event::JobDone(node, number));
        }
    }

    pub(super) fn finish_job(&mut self, node: NodeId, number: u64) {
        let Some(mut job) = self.nodes.get_mut(&node).and_then(|sim| sim.jobs.remove(&number)) else {
            return;
        };
        job.run();
        self.input(node, |engine, now| engine.finish_job(now, job));
    }
}
