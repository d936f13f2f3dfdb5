//! Runs a scenario once, and records its steps and its failed expectations.

use super::allowance::{FACTOR_MAX, allowance};
use super::clients::{self, Clients, Outcome, Request};
use super::keys::{Kept, Keys};
use super::scenarios::Scenario;
use crate::hosts::Hosts;
use crate::wait::LOOK_EVERY;
use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The result of a step: an error ends the scenario.
pub type Done = Result<(), String>;

/// Maximum time from the last fault until a cluster is ready again.
pub const RECOVERY: Duration = Duration::from_secs(15);

/// Settings of all runs.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The program under test. `None` selects the current build.
    pub program: Option<PathBuf>,
    /// The directory for steps and logs, if any.
    pub folder: Option<PathBuf>,
    /// Whether to run the short variants, as CI does.
    pub short: bool,
}

/// The result of a run.
#[derive(Clone, Debug)]
pub struct Verdict {
    pub scenario: &'static str,
    pub run: u32,
    /// Expectations that were not met.
    pub faults: Vec<String>,
    pub figures: BTreeMap<&'static str, f64>,
    pub took: Duration,
}

impl Verdict {
    /// Formats the verdict as a summary line, followed by one line for each failed expectation.
    pub fn line(&self) -> String {
        let result = if self.faults.is_empty() { "passed" } else { "FAILED" };
        let figures: Vec<String> =
            self.figures.iter().map(|(name, value)| format!("{name} {value:.1}")).collect();
        let mut line = format!(
            "{:<20} #{:<2} {result} after {:5.1} s · {}",
            self.scenario,
            self.run,
            self.took.as_secs_f64(),
            figures.join(" · ")
        );
        for fault in &self.faults {
            line += &format!("\n    {fault}");
        }
        line
    }
}

/// A scenario while it runs.
pub struct Trial {
    pub hosts: Hosts,
    /// The number of the run, for scenarios that vary.
    pub run: u32,
    pub options: Options,
    /// The keys that were written before the faults.
    pub keys: Keys,
    /// Which keys must still have their values.
    pub kept: Kept,
    faults: Vec<String>,
    figures: BTreeMap<&'static str, f64>,
    steps: Vec<String>,
    started: Instant,
}

/// Runs a scenario once. A panic is reported as a failed expectation.
pub fn run(scenario: &'static Scenario, run: u32, options: &Options) -> Verdict {
    let started = Instant::now();
    let perform = std::panic::AssertUnwindSafe(|| {
        let mut trial = Trial::new(scenario, run, options);
        if let Err(reason) = (scenario.act)(&mut trial) {
            trial.fault(reason);
        }
        trial.finish(scenario)
    });
    let (faults, figures) = std::panic::catch_unwind(perform).unwrap_or_else(|panic| {
        let text = panic.downcast_ref::<String>().map(String::as_str);
        let text = text.or(panic.downcast_ref::<&str>().copied()).unwrap_or("a panic");
        (vec![format!("the harness panicked: {text}")], BTreeMap::new())
    });
    Verdict { scenario: scenario.name, run, faults, figures, took: started.elapsed() }
}

impl Trial {
    fn new(scenario: &Scenario, run: u32, options: &Options) -> Trial {
        let mut hosts = Hosts::new(scenario.hosts, scenario.needs.network(), &[]);
        hosts.program.clone_from(&options.program);
        Trial {
            hosts,
            run,
            options: options.clone(),
            keys: Keys { count: 0, value_bytes: 0 },
            kept: Kept::default(),
            faults: Vec::new(),
            figures: BTreeMap::new(),
            steps: Vec::new(),
            started: Instant::now(),
        }
    }

    /// Returns `short` in the short variant of a scenario, and `long` otherwise.
    pub fn either<T>(&self, short: T, long: T) -> T {
        if self.options.short { short } else { long }
    }

    /// Records a step.
    pub fn step(&mut self, what: impl std::fmt::Display) {
        let wall = std::time::SystemTime::now().duration_since(std::time::UNIX_EPOCH).unwrap_or_default();
        let (minute, second) = (wall.as_secs() / 60 % 60, wall.as_secs_f64() % 60.0);
        let since = self.started.elapsed().as_secs_f64();
        self.steps.push(format!("{since:8.3} s  (xx:{minute:02}:{second:06.3})  {what}"));
    }

    /// Records an expectation that was not met.
    pub fn fault(&mut self, what: impl Into<String>) {
        let what = what.into();
        self.step(format_args!("FAULT: {what}"));
        self.faults.push(what);
    }

    /// Records a figure. If a name has several values, the highest one counts.
    pub fn figure(&mut self, name: &'static str, value: f64) {
        let highest = self.figures.entry(name).or_insert(value);
        *highest = highest.max(value);
    }

    /// Sleeps for a delay that the scenario prescribes.
    pub fn pause(&self, time: Duration) {
        std::thread::sleep(time);
    }

    /// Calls `look` until it succeeds, and returns the elapsed time. Its errors are recorded as steps. The
    /// time limit is `promised`, extended by [`allowance`]. Short variants always get the largest extension,
    /// because other tests run at the same time.
    ///
    /// # Errors
    /// If the time limit passes. The error includes that of the last attempt.
    pub fn wait(
        &mut self,
        what: &str,
        promised: Duration,
        mut look: impl FnMut(&Hosts) -> Done,
    ) -> Result<Duration, String> {
        let start = Instant::now();
        let mut last = String::new();
        loop {
            let Err(reason) = look(&self.hosts) else { return Ok(start.elapsed()) };
            let allowed = self.either(promised.mul_f64(FACTOR_MAX), allowance(promised));
            if start.elapsed() > allowed {
                return Err(format!("{what}: not after {:.1} s: {reason}", start.elapsed().as_secs_f64()));
            }
            if reason != last {
                self.step(format_args!("not yet: {reason}"));
                last = reason;
            }
            std::thread::sleep(LOOK_EVERY);
        }
    }

    /// Starts `at_each` clients for each host. Each client pauses for `every` between requests.
    pub fn clients(&self, hosts: &[usize], at_each: usize, every: Duration) -> Clients {
        let nodes = hosts.iter().map(|&host| (host, self.hosts.resp(host)));
        let nodes: Vec<_> = nodes.flat_map(|node| std::iter::repeat_n(node, at_each)).collect();
        Clients::start(&nodes, every, self.keys)
    }

    /// Starts the nodes of these hosts in order, with a delay of `apart` between them.
    pub fn start(&mut self, hosts: impl IntoIterator<Item = usize>, apart: Duration) {
        for (number, host) in hosts.into_iter().enumerate() {
            if number > 0 {
                self.pause(apart);
            }
            self.step(format_args!("start p{}", host + 1));
            self.hosts.launch(host, None);
        }
    }

    /// Starts `count` nodes with the same seed list, which names all of them. Waits until they form one fully
    /// replicated cluster.
    ///
    /// # Errors
    /// If the cluster does not form in time.
    pub fn form(&mut self, count: usize) -> Done {
        let all: Vec<usize> = (0..count).collect();
        for host in 0..count {
            self.hosts.add_seeds(host, &all);
        }
        self.start(0..count, Duration::ZERO);
        self.settle()
    }

    /// Waits until the running nodes form one fully replicated cluster.
    ///
    /// # Errors
    /// If that takes too long. The limit is generous, because this step only prepares a scenario.
    pub fn settle(&mut self) -> Done {
        let look = |hosts: &Hosts| {
            let running = hosts.running();
            hosts.are_one_cluster(&running)?;
            let status = hosts.status(running[0])?;
            match (status.under_replicated_partitions, status.migrations.len(), status.moves_wanted) {
                (0, 0, 0) => Ok(()),
                other => Err(format!("partitions short of copies, migrations, moves: {other:?}")),
            }
        };
        let took = self.wait("all copies complete", Duration::from_secs(60), look)?;
        self.step(format_args!("all copies complete after {:.1} s", took.as_secs_f64()));
        Ok(())
    }

    /// Writes keys through the first node that runs.
    ///
    /// # Errors
    /// If a write is not acknowledged.
    pub fn write_keys(&mut self, count: usize, value_bytes: usize) -> Done {
        self.keys = Keys { count, value_bytes };
        let first = *self.hosts.running().first().ok_or("no node")?;
        self.keys.write(self.hosts.resp(first), &[])?;
        self.step(format_args!("{count} keys written"));
        Ok(())
    }

    /// Kills several nodes at once, and records which partitions lose their last complete replica.
    pub fn kill(&mut self, victims: &[usize]) {
        let running = self.hosts.running();
        let mut alive = Vec::new();
        let mut table = None;
        for &host in &running {
            let (Ok(status), Ok(partitions)) = (self.hosts.status(host), self.hosts.partitions(host)) else {
                continue;
            };
            // Ignore a table that does not list its own node, because it may belong to a cluster that no
            // longer exists.
            let is_newer = table.as_ref().is_none_or(|(version, _)| status.table_version > *version);
            if status.member(&status.node).is_some() && is_newer {
                table = Some((status.table_version, partitions));
            }
            if !victims.contains(&host) {
                alive.push(status.node);
            }
        }
        for &victim in victims {
            self.hosts.kill(victim);
        }
        match &table {
            Some((_, table)) => self.kept.strike(table, &alive),
            None => self.kept.strike_all(),
        }
        let names: Vec<String> = victims.iter().map(|victim| format!("p{}", victim + 1)).collect();
        let kept = self.kept.count();
        self.step(format_args!("killed {}; {kept} partitions still have a complete copy", names.join(", ")));
    }

    /// Waits until all running nodes are ready and form one cluster, and records how long that took.
    ///
    /// # Errors
    /// If recovery takes longer than [`RECOVERY`], extended for the load on the machine.
    pub fn recover(&mut self) -> Done {
        let look = |hosts: &Hosts| hosts.are_one_cluster(&hosts.running());
        let took = self.wait("one cluster, every node ready", RECOVERY, look)?.as_secs_f64();
        self.step(format_args!("all ready after {took:.1} s"));
        self.figure("ready s", took);
        Ok(())
    }

    /// Checks that no key has lost its last complete replica so far.
    pub fn check_all_kept(&mut self) {
        let lost = (0..self.keys.count).filter(|&number| !self.kept.has(&Keys::name(number))).count();
        if lost > 0 {
            self.fault(format!("{lost} keys had their last complete copy on a node that was killed"));
        }
    }

    /// Checks that every running node can read all keys that still have a complete replica.
    ///
    /// # Errors
    /// If a connection breaks.
    pub fn check_keys(&mut self) -> Done {
        let kept: Vec<usize> =
            (0..self.keys.count).filter(|&number| self.kept.has(&Keys::name(number))).collect();
        for host in self.hosts.running() {
            let found = self.keys.read(self.hosts.resp(host), &kept)?;
            if found.right < kept.len() {
                let (missing, refused) = (found.missing.len(), found.refused.len());
                self.fault(format!(
                    "p{}: of {} keys with a complete copy {missing} are missing and {refused} refused {}",
                    host + 1,
                    kept.len(),
                    found.reason
                ));
            }
        }
        self.figure("keys kept", kept.len() as f64);
        Ok(())
    }

    /// Checks that reads of existing keys returned their values, and that every node can read every
    /// acknowledged write.
    ///
    /// # Errors
    /// If a connection breaks.
    pub fn check_requests(&mut self, requests: &[Request]) -> Done {
        let is_wrong =
            |request: &&Request| request.outcome == Outcome::Missing && self.kept.has(&request.key);
        let wrong = requests.iter().filter(is_wrong).count();
        if wrong > 0 {
            self.fault(format!("{wrong} reads of existing keys returned no value"));
        }
        let mut written = clients::acknowledged(requests);
        written.retain(|key| self.kept.has(key));
        for host in self.hosts.running() {
            let missing = clients::missing(self.hosts.resp(host), &written)?;
            if let Some(first) = missing.first() {
                let (count, of) = (missing.len(), written.len());
                self.fault(format!(
                    "p{}: {count} of {of} acknowledged writes are missing, such as {first}",
                    host + 1
                ));
            }
        }
        self.figure("acknowledged", written.len() as f64);
        Ok(())
    }

    /// Looks for panics, and writes steps and logs into the directory.
    fn finish(mut self, scenario: &Scenario) -> (Vec<String>, BTreeMap<&'static str, f64>) {
        self.hosts.lines_with("panicked at").into_iter().for_each(|panic| self.fault(panic));
        if !self.faults.is_empty() && self.options.folder.is_none() {
            eprintln!("{}", self.steps.join("\n"));
            self.hosts.print_output();
        }
        if let Some(folder) = self.options.folder.clone()
            && let Err(error) = self.save(&folder.join(format!("{}-{}", scenario.name, self.run)))
        {
            eprintln!("{}: {error}", folder.display());
        }
        (self.faults, self.figures)
    }

    fn save(&self, folder: &Path) -> std::io::Result<()> {
        std::fs::create_dir_all(folder)?;
        std::fs::write(folder.join("steps.txt"), self.steps.join("\n") + "\n")?;
        self.hosts.save_output(folder)
    }
}
