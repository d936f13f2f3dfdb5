//! Keeps a full cluster under a mixed load, and checks that its memory, file descriptors and disk use stop growing.
//!
//! Run with `bash .ci/long soak`. `RINGDOVE_SOAK_SECONDS` sets the duration. A run of only a few minutes fails, because the journals
//! must reach their full size before the second half begins.
//!
//! [`workloads`] lists the clients, [`commands`] generates their data, and [`growth`] judges the samples.

mod commands;
mod growth;
mod workloads;

use growth::{RESOURCES, Sample};
use ringdove_server::admin_http::Standing;
use ringdove_testkit::bench::servers::cpu_us;
use ringdove_testkit::cluster::{Cluster, Fault, describe};
use ringdove_testkit::usage;
use ringdove_testkit::wait::wait;
use std::time::{Duration, Instant};
use workloads::Load;

const NODES: usize = 3;
const FLAGS: [&str; 4] = ["--max-memory", "64mb", "--eviction", "allkeys-lru"];
const SECONDS: u64 = 25 * 60;
/// How often the sizes rise and fall during the run. Each quarter has whole cycles, and thus the same load.
const CYCLES: u32 = 8;
const SAMPLES_PER_QUARTER: u32 = 300;
const SAMPLES_PER_LINE: u32 = 30;
/// The time limit for a node to close the connections of clients that have gone.
const CLOSE_DEADLINE: Duration = Duration::from_secs(40);

/// The samples of each node.
type Samples = [Vec<Sample>; NODES];

struct Run {
    cluster: Cluster,
    table_version: u64,
    start: Instant,
    length: Duration,
    /// The run continues after a fault, so that one run shows all faults.
    faults: Vec<String>,
}

impl Run {
    fn fail(&mut self, fault: String) {
        println!("{:5} s  FAULT: {fault}", self.start.elapsed().as_secs());
        self.faults.push(fault);
    }

    /// Samples the nodes during one quarter of the run.
    fn watch(&mut self, quarter: u32) -> Samples {
        let mut samples = Samples::default();
        let mut previous = (Instant::now(), self.cpu_us());
        for number in 1..=SAMPLES_PER_QUARTER {
            let due = self.length * (quarter * SAMPLES_PER_QUARTER + number) / (4 * SAMPLES_PER_QUARTER);
            std::thread::sleep(due.saturating_sub(self.start.elapsed()));
            let latest: [Sample; NODES] = std::array::from_fn(|index| {
                Sample::take(self.cluster.nodes[index].pid(), &self.cluster.directory(index))
                    .expect("the node runs")
            });
            samples.iter_mut().zip(latest).for_each(|(all, sample)| all.push(sample));
            if number.is_multiple_of(SAMPLES_PER_LINE) {
                let cores = (self.cpu_us() - previous.1) / previous.0.elapsed().as_micros() as f64;
                previous = (Instant::now(), self.cpu_us());
                let figures = RESOURCES.map(|resource| resource.describe(&latest)).join("  ");
                println!("{:5} s  {figures}  {cores:.2} cores", self.start.elapsed().as_secs());
                self.check_table();
            }
        }
        samples
    }

    /// The CPU time of the nodes and the clients.
    fn cpu_us(&self) -> f64 {
        cpu_us("self") + self.cluster.nodes.iter().map(|node| cpu_us(&node.pid().to_string())).sum::<f64>()
    }

    /// Checks that no member has failed. A change of the table alone is no fault, because the planner moves replicas to even out
    /// the memory as the sizes drift.
    fn check_table(&mut self) {
        let version: u64 = match self.cluster.nodes[0].status() {
            Ok(status)
                if status.under_replicated_partitions == 0
                    && status.members.iter().all(|member| member.status == Standing::Up) =>
            {
                status.table_version
            }
            other => {
                return self
                    .fail(format!("a member or a replica is missing: {:?}", other.map(|it| describe(&it))));
            }
        };
        if std::mem::replace(&mut self.table_version, version) != version {
            println!("the partition table has reached version {version}");
        }
    }

    /// Checks that no node has warned of anything but a busy disk. Every failover causes a warning.
    fn check_logs(&mut self) {
        let lines: Vec<String> = self.cluster.nodes.iter().flat_map(|node| node.lines.all()).collect();
        lines.iter().filter(|line| line.contains("rebalancing")).for_each(|line| println!("{line}"));
        let is_fault = |line: &String| {
            ["WARN", "ERROR"].iter().any(|it| line.contains(it)) && !line.contains("falls behind")
        };
        lines.into_iter().filter(is_fault).for_each(|line| self.fail(line));
    }

    /// Checks that the first half has brought a node into the state that the second half is meant to test.
    fn check_is_warm(&mut self, index: usize) {
        let status = self.cluster.nodes[index].status().expect("a status");
        let compacted = ("rewritten_bytes", status.data_folder.expect("a directory").rewritten_bytes);
        let events = ["keys_expired", "fields_expired"].map(|name| (name, status.counters[name]));
        for (name, _) in events.into_iter().chain([compacted]).filter(|&(_, count)| count == 0) {
            self.fail(format!("node {}: {name} is 0 after the first half; is the run too short?", index + 1));
        }
    }

    fn check_is_flat(&mut self, index: usize, third: &[Sample], fourth: &[Sample]) {
        for resource in RESOURCES {
            match resource.compare(third, fourth) {
                Ok(figures) => println!("node {}: {figures}", index + 1),
                Err(figures) => self.fail(format!("node {} grows: {figures}", index + 1)),
            }
        }
    }

    /// Checks a node whose clients have gone.
    fn check_is_clean(&mut self, index: usize) {
        let node = &self.cluster.nodes[index];
        let mut client = node.connect();
        let closed = wait("only the asking client is connected", CLOSE_DEADLINE, || {
            client.send(b"INFO clients\r\n").expect("a connection");
            let info = String::from_utf8(client.reply_bytes().expect("a reply")).expect("text");
            let has = |line: &str| info.lines().any(|other| other == line);
            if has("connected_clients:1") && has("blocked_clients:0") { Ok(()) } else { Err(info) }
        });
        let peak_mib = usage::peak_bytes(node.pid()).expect("the node runs") >> 20;
        println!("node {}: the peak of resident memory was {peak_mib} MiB", index + 1);
        let counters = node.status().expect("a status").counters;
        let alarms = ["digest_mismatches", "frames_broken", "invariant_alarms"].into_iter();
        let alarms =
            alarms.filter(|&name| counters[name] > 0).map(|name| format!("{name} is {}", counters[name]));
        for fault in alarms.chain(closed.err()) {
            self.fail(format!("node {}: {fault}", index + 1));
        }
    }
}

#[test]
fn a_full_cluster_does_not_grow_under_a_mixed_load() {
    let seconds =
        std::env::var("RINGDOVE_SOAK_SECONDS").map_or(SECONDS, |text| text.parse().expect("seconds"));
    let length = Duration::from_secs(seconds);
    let cluster = Cluster::with_directories(NODES, &FLAGS, Fault::Kill);
    let table_version = cluster.steady_table_version();
    workloads::fill(&cluster);
    let load = Load::start(&cluster, length / CYCLES);
    let mut run = Run { cluster, table_version, start: Instant::now(), length, faults: Vec::new() };

    run.watch(0);
    run.watch(1);
    (0..NODES).for_each(|index| run.check_is_warm(index));
    let (third, fourth) = (run.watch(2), run.watch(3));
    load.finish(length / 4).into_iter().for_each(|fault| run.fail(fault));
    for (index, (third, fourth)) in third.iter().zip(&fourth).enumerate() {
        run.check_is_flat(index, third, fourth);
        run.check_is_clean(index);
    }
    run.check_table();
    run.check_logs();
    assert!(run.faults.is_empty(), "{}", run.faults.join("\n"));
}
