//! Runs one fault test: starts a cluster and its clients, injects the fault, and checks the results.

use super::checks::{self, Bounds, Findings};
use super::history::{self, Action, Load, Outcome, Record, Recorder};
use super::loads::{Loads, Pace};
use super::report::Report;
use super::rows::Row;
use super::timeline;
use crate::hosts::Hosts;
use crate::resp::Resp;
use crate::wait::wait;
use ringdove_core::ids::{PARTITION_COUNT_DEFAULT, Slot};
use ringdove_core::resp::Reply;
use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The number of keys in each pipeline of the final reads.
const READ_BATCH: usize = 500;
/// Allows for two rounds of digest comparison, which nodes run every 30 s.
const DIGESTS_DEADLINE: Duration = Duration::from_secs(75);

/// How long and thorough a run is.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Effort {
    /// The shortest run that is still meaningful: for CI.
    Smoke,
    /// The full run, whose results appear in `docs/faults.md`.
    Full,
}

/// Settings of all runs.
#[derive(Clone, Debug)]
pub struct Settings {
    pub effort: Effort,
    /// The directory for histories, drawings and the nodes' output, if any.
    pub folder: Option<PathBuf>,
    /// Duration of the random faults.
    pub random_for: Duration,
}

/// A cluster with clients, during one run.
pub struct Stage {
    // Declared before `nodes`, so that the clients stop first.
    loads: Option<Loads>,
    pub nodes: Hosts,
    pub recorder: Recorder,
    pub settings: Settings,
    pub report: Report,
    pace: Pace,
    /// Partitions with replicas on both faulty and healthy nodes.
    affected: BTreeSet<u16>,
    /// Partitions whose replicas are all on faulty nodes.
    swallowed: BTreeSet<u16>,
    /// From the first fault to the end of the last, in microseconds.
    trouble_us: Option<(u64, u64)>,
    healed_us: Option<u64>,
    /// How early or late a key may expire.
    pub expiry_allowed: Duration,
    /// Promotions of each node before the first fault.
    promotions_before: BTreeMap<String, u64>,
    /// The time at which the clients had warmed up.
    warm_us: u64,
    /// The lock file that is held while the clients run. See [`take_turn`].
    turn: Option<File>,
}

/// Takes a machine-wide lock, so that only one full run is under load at a time. Concurrent loads would
/// distort the measurements. A run releases the lock before it waits for digests, so several test programs
/// can still overlap. Returns `None` if the lock file cannot be used.
fn take_turn() -> Option<File> {
    let file = File::create(std::env::temp_dir().join("ringdove-chaos.lock")).ok()?;
    file.lock().is_ok().then_some(file)
}

/// Runs a fault test once. A panic is reported as a violation.
pub fn run(row: &'static Row, number: u32, settings: &Settings) -> Report {
    let run = std::panic::AssertUnwindSafe(|| run_unguarded(row, number, settings));
    std::panic::catch_unwind(run).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or(panic.downcast_ref::<&str>().copied()).unwrap_or("a panic");
        let mut report = Report::new(row, number);
        report.breaches.push(format!("the harness gave up: {text}"));
        report
    })
}

fn run_unguarded(row: &'static Row, number: u32, settings: &Settings) -> Report {
    let mut stage = Stage::set(row, number, settings);
    let started = Instant::now();
    let acted = stage.act(row);
    if let Err(reason) = acted {
        stage.report.breaches.push(reason);
    }
    let mut report = stage.finish();
    report.took_s = started.elapsed().as_secs_f64();
    report
}

impl Stage {
    /// Starts the nodes and waits until they are one cluster.
    fn set(row: &'static Row, number: u32, settings: &Settings) -> Stage {
        let turn = if settings.effort == Effort::Full { take_turn() } else { None };
        let recorder = Recorder::default();
        let nodes = Hosts::new(row.places, row.network, row.flags);
        let mut report = Report::new(row, number);
        report.network = nodes.network.kind();
        let full = settings.effort == Effort::Full;
        let pace = Pace {
            every: if full { row.pace } else { row.pace * 2 },
            probed: if full { 128 } else { 64 },
            probe_every: Duration::from_millis(if full { 200 } else { 250 }),
        };
        Stage {
            loads: None,
            nodes,
            recorder,
            settings: settings.clone(),
            report,
            pace,
            affected: BTreeSet::new(),
            swallowed: BTreeSet::new(),
            trouble_us: None,
            healed_us: None,
            expiry_allowed: Duration::ZERO,
            promotions_before: BTreeMap::new(),
            warm_us: 0,
            turn,
        }
    }

    fn act(&mut self, row: &Row) -> Result<(), String> {
        (row.prepare)(self);
        for place in 0..row.nodes {
            self.nodes.start(place);
        }
        self.nodes.settle(Duration::from_secs(90))?;
        self.rest()?;
        self.promotions_before = self.nodes.counters("promotions");
        let homes: Vec<usize> = (0..row.nodes).collect();
        let seeds = homes.iter().map(|&place| self.nodes.network.seed(place)).collect();
        self.loads = Some(Loads::start(&self.recorder, &self.nodes.listeners, &homes, seeds, self.pace));
        self.work(200)?;
        self.warm_us = self.recorder.now_us();
        self.pause_for(self.either(Duration::from_secs(1), Duration::from_secs(5)));
        (row.fault)(self)?;
        if self.healed_us.is_none() {
            self.heal()?;
        }
        self.pause_for(self.either(Duration::from_secs(1), Duration::from_secs(5)));
        Ok(())
    }

    /// Waits until the primaries are balanced, so that no handover disturbs the measurement.
    pub fn rest(&self) -> Result<(), String> {
        let first = *self.nodes.running().first().ok_or("no node")?;
        let shares = || {
            let status = self.nodes.status(first)?;
            let shares: Vec<u32> = status.members.iter().map(|member| member.primaries).collect();
            let (least, most) = (shares.iter().min().copied(), shares.iter().max().copied());
            match most.unwrap_or(0) - least.unwrap_or(0) <= 1 && status.migrations.is_empty() {
                true => Ok(()),
                false => Err(format!("primaries {shares:?}")),
            }
        };
        wait("fair shares", Duration::from_secs(60), shares).map(drop)
    }

    /// Returns `smoke` in a smoke run, and `full` in a full run.
    pub fn either<T>(&self, smoke: T, full: T) -> T {
        match self.settings.effort {
            Effort::Smoke => smoke,
            Effort::Full => full,
        }
    }

    /// Lets the clients work for a while.
    pub fn pause_for(&self, time: Duration) {
        std::thread::sleep(time);
    }

    /// Waits until the clients have received `count` more replies.
    ///
    /// # Errors
    /// If the replies do not arrive in time.
    pub fn work(&self, count: usize) -> Result<(), String> {
        let until = self.recorder.answered() + count;
        let look = || match self.recorder.answered() {
            done if done >= until => Ok(()),
            done => Err(format!("{done} of {until} answers")),
        };
        wait("the clients get answers", Duration::from_secs(60), look).map(drop)
    }

    /// Records an event, which is drawn into the timeline.
    pub fn mark(&mut self, what: &str) {
        let at_us = self.recorder.now_us();
        self.report.marks.push((at_us, what.to_owned()));
    }

    /// Records the start of a fault that affects the partitions with a replica on these hosts.
    ///
    /// # Errors
    /// If no node returns the partition table.
    pub fn trouble(&mut self, what: &str, places: &[usize]) -> Result<(), String> {
        let healthy = self.nodes.running().into_iter().find(|place| !places.contains(place));
        let witness = healthy.or(places.first().copied()).ok_or("no node")?;
        let ids: Vec<String> = places.iter().map(|&place| self.nodes.id(place)).collect();
        let table = self.nodes.partitions(witness)?;
        for (number, partition) in table.partitions.iter().enumerate() {
            let holders = partition.primary.iter().chain(&partition.backups);
            let (inside, outside): (Vec<_>, Vec<_>) = holders.partition(|holder| ids.contains(holder));
            match (inside.is_empty(), outside.is_empty()) {
                (true, _) => continue,
                (false, false) => self.affected.insert(number as u16),
                (false, true) => self.swallowed.insert(number as u16),
            };
        }
        self.mark(what);
        let now_us = self.recorder.now_us();
        self.trouble_us.get_or_insert((now_us, now_us));
        Ok(())
    }

    /// Records that a fault begins now, for all partitions.
    pub fn trouble_everywhere(&mut self, what: &str) {
        self.affected.extend(0..PARTITION_COUNT_DEFAULT);
        self.mark(what);
        let now_us = self.recorder.now_us();
        self.trouble_us.get_or_insert((now_us, now_us));
    }

    /// Whether all replicas of a key are on faulty nodes.
    pub fn is_swallowed(&self, key: &str) -> bool {
        self.swallowed.contains(&Slot::of(key.as_bytes()).partition(PARTITION_COUNT_DEFAULT).0)
    }

    /// Records that the last fault has just ended.
    pub fn calm(&mut self, what: &str) {
        self.mark(what);
        let now_us = self.recorder.now_us();
        if let Some((_, to_us)) = &mut self.trouble_us {
            *to_us = now_us;
        }
    }

    /// Returns the number of promotions on the running nodes since the first fault.
    pub fn promotions(&self) -> u64 {
        let before = |node| self.promotions_before.get(node).copied().unwrap_or(0);
        self.nodes.counters("promotions").iter().map(|(node, count)| count - before(node)).sum()
    }

    /// Waits until the running members have fully replicated all partitions again.
    ///
    /// # Errors
    /// If that takes too long.
    pub fn heal(&mut self) -> Result<(), String> {
        let settled = self.nodes.settle(Duration::from_secs(90))?;
        self.mark("healed");
        self.healed_us = Some(self.recorder.now_us());
        self.report.healed_s = settled.as_secs_f64();
        Ok(())
    }

    /// Ends the load, reads everything back, and runs the checks.
    fn finish(mut self) -> Report {
        let end_us = self.recorder.now_us();
        if let Some(mut loads) = self.loads.take() {
            loads.stop();
        }
        let mut report = std::mem::replace(&mut self.report, Report::new(&super::rows::NONE, 0));
        if report.row.keeps_all
            && let Err(reason) = self.read_back()
        {
            report.breaches.push(reason);
        }
        drop(self.turn.take());
        if self.settings.effort == Effort::Full
            && let Err(reason) = self.compare_digests()
        {
            report.breaches.push(reason);
        }
        report.digests_equal = self.nodes.counter("digests_equal");
        for alarm in ["digest_mismatches", "invariant_alarms", "snapshot_mismatches"] {
            let count = self.nodes.counter(alarm);
            if count > 0 {
                report.breaches.push(format!("{alarm}: {count}"));
            }
        }
        report.promotions = self.promotions();
        report.breaches.extend(self.nodes.complaints());
        let records = self.recorder.all();
        let (from_us, calm_us) = self.trouble_us.unwrap_or((end_us, end_us));
        // Requests that were in flight when the fault ended may still end in doubt.
        let to_us = self.healed_us.unwrap_or(calm_us).max(calm_us) + 10_000_000;
        let bounds =
            Bounds { expiry_us: self.expiry_allowed.as_micros() as u64, trouble_us: (from_us, to_us) };
        self.measure(&mut report, &records, end_us);
        if report.row.keeps_all {
            report.take(checks::check(&records, &bounds));
        }
        (report.row.goals)(&mut report);
        if !report.breaches.is_empty() && self.settings.folder.is_none() {
            self.nodes.print_output();
        }
        if let Some(folder) = &self.settings.folder
            && let Err(error) = self.save(&report, &records, folder)
        {
            eprintln!("can't write to {}: {error}", folder.display());
        }
        report
    }

    fn measure(&self, report: &mut Report, records: &[Record], end_us: u64) {
        let Some((from_us, _)) = self.trouble_us else { return };
        let pause_us = self.pace.probe_every.as_micros() as u64;
        let healed_us = self.healed_us.unwrap_or(end_us);
        let window_us = (from_us, healed_us.max(from_us + 1));
        report.unavailable_s = checks::unavailable_s(records, &self.affected, window_us, pause_us);
        let other = |partition| !self.affected.contains(&partition) && !self.swallowed.contains(&partition);
        report.p99_before_ms =
            checks::quantile(&checks::probe_ms(records, (self.warm_us, from_us), |_| true), 0.99);
        report.others_p99_ms = checks::quantile(&checks::probe_ms(records, window_us, other), 0.99);
        let all = checks::probe_ms(records, window_us, |_| true);
        report.all_ms = [0.5, 0.99, 1.0].map(|share| checks::quantile(&all, share));
    }

    /// Reads every key whose final value a check needs, from one node after the other.
    fn read_back(&mut self) -> Result<(), String> {
        let mut keys = BTreeSet::new();
        for record in self.recorder.all() {
            let ended = match record.load {
                Load::Unique | Load::Probe => record.outcome == Outcome::Done,
                Load::Counter | Load::NumberedCounter | Load::Delete => true,
                Load::Register | Load::Expiry | Load::Lock => false,
            };
            if ended {
                keys.insert((record.load, record.key));
            }
        }
        let keys: Vec<_> = keys.into_iter().collect();
        let places = self.nodes.running();
        for (number, batch) in keys.chunks(READ_BATCH).enumerate() {
            let place = places[number % places.len()];
            let mut resp = Resp::connect(self.nodes.resp(place)).map_err(|error| error.to_string())?;
            let commands: Vec<_> =
                batch.iter().map(|(_, key)| vec![b"GET".to_vec(), key.clone().into_bytes()]).collect();
            let invoke_us = self.recorder.now_us();
            let replies = resp.pipeline(&commands).map_err(|error| format!("reading back: {error}"))?;
            let return_us = self.recorder.now_us();
            for ((load, key), reply) in batch.iter().zip(replies) {
                let outcome = match reply {
                    Reply::Null => Outcome::Value(None),
                    Reply::Bulk(value) => Outcome::Value(Some(String::from_utf8_lossy(&value).into_owned())),
                    other => Outcome::Refused(format!("{other:?}")),
                };
                self.recorder.add(Record {
                    load: *load,
                    client: u16::MAX,
                    node: Some(place),
                    key: key.clone(),
                    action: Action::Get,
                    invoke_us,
                    return_us,
                    outcome,
                });
            }
        }
        Ok(())
    }

    /// Waits until the digest of every replica has been compared with its primary's digest once more.
    fn compare_digests(&self) -> Result<(), String> {
        let begin = self.nodes.counter("digests_equal");
        let status = self.nodes.status(*self.nodes.running().first().ok_or("no node")?)?;
        let copies =
            u64::from(status.copies_wanted.saturating_sub(1)) * u64::from(status.settings.partitions);
        let look = || match self.nodes.counter("digests_equal") - begin {
            done if done >= copies => Ok(()),
            done => Err(format!("{done} of {copies} digests were compared equal")),
        };
        wait("all digests compared", DIGESTS_DEADLINE, look).map(drop)
    }

    fn save(
        &self,
        report: &Report,
        records: &[Record],
        folder: &Path,
    ) -> Result<(), Box<dyn std::error::Error>> {
        let folder = folder.join(format!("{}-{}", report.row.name, report.run));
        std::fs::create_dir_all(&folder)?;
        history::save(records, &folder.join("history.jsonl"))?;
        self.nodes.save_output(&folder)?;
        std::fs::write(folder.join("report.txt"), report.story() + &report.line())?;
        timeline::draw(report, records, &folder.join("timeline.svg"))?;
        Ok(())
    }
}

impl Drop for Stage {
    fn drop(&mut self) {
        // A paused node would keep its clients waiting.
        self.nodes.resume_all();
    }
}

impl Report {
    fn take(&mut self, findings: Findings) {
        self.breaches.extend(findings.breaches.iter().cloned());
        self.findings = findings;
    }
}
