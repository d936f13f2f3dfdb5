//! Runs workers of RQ, Celery and BullMQ at one node, while the other nodes are killed and restarted.
//!
//! The programs are in `tests/clients`, and use the default settings of their libraries. A producer prints `enqueued N` for
//! each job, and `stopped` after SIGTERM. A worker prints `ran N` for each job. BullMQ's worker survives errors, and prints
//! `error …` for each.

use ringdove_core::ids::{PARTITION_COUNT_DEFAULT, Slot};
use ringdove_testkit::child::Child;
use ringdove_testkit::cluster::{Cluster, HEAL_DEADLINE};
use ringdove_testkit::permits::busy_permits;
use ringdove_testkit::wait::eventually;
use ringdove_testkit::{http, tools};
use std::path::Path;
use std::process::Command;

/// The jobs of each queue that have to run between two faults.
const JOBS_PER_STEP: usize = 5;

/// The worker and the producer of one library.
struct Queue {
    script: &'static str,
    worker: Child,
    producer: Child,
}

/// The rest of each line of `child` that begins with `event`.
fn events(child: &Child, event: &str) -> Vec<String> {
    child.lines.all().iter().filter_map(|line| line.strip_prefix(event).map(str::to_owned)).collect()
}

impl Queue {
    fn start(interpreter: &Path, script: &'static str, url: &str) -> Queue {
        let path = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/clients").join(script);
        let [worker, producer] = ["work", "enqueue"].map(|role| {
            Child::start(
                Command::new(interpreter).arg(&path).args([role, url]).env("PYTHONDONTWRITEBYTECODE", "1"),
            )
        });
        Queue { script, worker, producer }
    }

    fn enqueued(&self) -> usize {
        events(&self.producer, "enqueued ").len()
    }

    /// The numbers of the jobs that have run, in ascending order and with their repetitions.
    fn runs(&self) -> Vec<usize> {
        let mut runs: Vec<usize> =
            events(&self.worker, "ran ").iter().map(|it| it.parse().unwrap()).collect();
        runs.sort_unstable();
        runs
    }

    /// Waits until the first `count` jobs have run.
    fn await_jobs(&mut self, count: usize) {
        let script: &str = self.script;
        eventually(&format!("the jobs of {script} run"), HEAL_DEADLINE, || {
            assert!(self.worker.is_running(), "the worker of {script} has exited");
            let has_failed: bool = !self.producer.is_running() && self.enqueued() < count;
            assert!(!has_failed, "the producer of {script} has exited");
            let runs: Vec<usize> = self.runs();
            (0..count)
                .find(|job| !runs.contains(job))
                .map_or(Ok(()), |job| Err(format!("job {job} has not run")))
        });
    }
}

/// Waits until each queue has run some jobs that are enqueued from now on.
fn await_progress(queues: &mut [Queue]) {
    let goals: Vec<usize> = queues.iter().map(|queue| queue.enqueued() + JOBS_PER_STEP).collect();
    queues.iter_mut().zip(goals).for_each(|(queue, goal)| queue.await_jobs(goal));
}

/// The index of the node that is the primary of `key`.
fn primary_of(cluster: &Cluster, key: &str) -> usize {
    let partition = Slot::of(key.as_bytes()).partition(PARTITION_COUNT_DEFAULT);
    let table = http::partitions(cluster.nodes[0].admin).unwrap();
    let primary = table.partitions[partition.index()].primary.as_ref();
    cluster.nodes.iter().position(|node| Some(&node.node) == primary).expect("a primary")
}

#[test]
fn workers_do_not_notice_that_other_nodes_die() {
    let (Some(python), Some(node)) = (tools::find(&["python3"]), tools::find(&["node"])) else { return };
    if !Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/clients/node_modules/bullmq").is_dir() {
        return tools::missing("BullMQ is not installed; `npm ci` in tests/clients does it");
    }
    if !Command::new(&python)
        .args(["-c", "import celery, kombu.transport.redis, rq"])
        .output()
        .unwrap()
        .status
        .success()
    {
        return tools::missing("RQ or Celery is not installed; `pip install rq celery packaging` does it");
    }

    let _permits = busy_permits();
    let mut cluster = Cluster::with_flags(3, &["--key-groups", "none"]);
    // The queues of Celery and BullMQ must be on the nodes that die. Without its group, RQ has keys on all nodes.
    let holders: [usize; 2] = ["celery", "{bull}"].map(|key| primary_of(&cluster, key));
    let home: usize = (0..3).find(|index| !holders.contains(index)).expect("a third node");
    let url = format!("redis://{}", cluster.nodes[home].resp);
    let mut queues = [(&python, "rq_jobs.py"), (&python, "celery_jobs.py"), (&node, "bullmq_jobs.js")]
        .map(|(interpreter, script)| Queue::start(interpreter, script, &url));
    await_progress(&mut queues);

    for victim in (0..3).filter(|&index| index != home) {
        cluster.nodes[victim].kill();
        await_progress(&mut queues);
        cluster.restart(victim);
        cluster.settle();
        await_progress(&mut queues);
    }

    queues.iter_mut().for_each(|queue| queue.producer.stop(HEAL_DEADLINE));
    for queue in &mut queues {
        queue.producer.lines.wait_for("stopped");
        let count: usize = queue.enqueued();
        queue.await_jobs(count);
        assert_eq!(queue.runs(), Vec::from_iter(0..count), "the jobs of {}", queue.script);
        assert_eq!(events(&queue.worker, "error "), [""; 0], "the errors of {}", queue.script);
        println!("{}: {count} jobs ran once", queue.script);
    }
}
