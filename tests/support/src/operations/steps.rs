//! The actions of an operator, from which the scenarios are made.

use super::allowance::{FACTOR_MAX, allowance};
use crate::faults::history::Load;
use crate::faults::keys::Keys;
use crate::faults::loads::Loads;
use crate::faults::stage::{Done, Stage};
use crate::hosts::{Hosts, Listeners, SERVICE};
use crate::wait::LOOK_EVERY;
use rustix::process::Signal;
use std::process::ExitStatus;
use std::sync::Mutex;
use std::time::{Duration, Instant};

/// Maximum time from the last fault until a cluster is ready again.
pub const RECOVERY: Duration = Duration::from_secs(15);
/// The pause between two requests of the clients that every host of a scenario gets.
const OTHER_LOADS_EVERY: Duration = Duration::from_millis(80);

impl Stage {
    /// Calls `look` until it succeeds, and returns the elapsed time. Its errors are recorded as events. The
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
                self.mark(format_args!("not yet: {reason}"));
                last = reason;
            }
            std::thread::sleep(LOOK_EVERY);
        }
    }

    /// Starts clients that stay with one of these hosts each, whether or not a node runs there. On each host, `at_each`
    /// clients write new keys and read the stage's keys, with pauses of `every`. Slower clients add the other Redis loads.
    #[must_use = "the clients end when they are dropped"]
    pub fn clients(&self, hosts: &[usize], at_each: usize, every: Duration) -> Loads {
        let mut loads = Loads::new(&self.recorder, self.keys);
        for &host in hosts {
            let only = (0..=host).map(|other| (other == host).then(|| self.hosts.resp(host)));
            let listeners = Listeners::new(Mutex::new(only.collect()));
            (0..at_each).for_each(|_| loads.add(Load::Unique, &listeners, host, every));
            for load in [Load::Counter, Load::Register, Load::Expiry, Load::Delete] {
                loads.add(load, &listeners, host, OTHER_LOADS_EVERY);
            }
        }
        loads
    }

    /// Makes one host name the seed of `host`. For that host, the name leads to the hosts in `to`.
    ///
    /// # Errors
    /// If the network has no names.
    pub fn seed_by_name(&mut self, host: usize, to: &[usize]) -> Done {
        self.hosts.add_flags(host, &["--seed", &format!("{SERVICE}:7379")]);
        self.hosts.network.resolve(host, SERVICE, to)
    }

    /// Sends SIGTERM to a node, and waits for its end.
    ///
    /// # Errors
    /// If the node runs for longer than `promised`, extended by [`allowance`].
    pub fn stop(&mut self, host: usize, promised: Duration) -> Result<ExitStatus, String> {
        self.mark(format_args!("SIGTERM of p{}", host + 1));
        self.hosts.at(host).signal(Signal::TERM);
        let status: ExitStatus = self.hosts.wait_for_end(host, allowance(promised))?;
        self.mark(format_args!("p{} ended with {status}", host + 1));
        Ok(status)
    }

    /// Starts the nodes of these hosts in order, with a delay of `apart` between them.
    pub fn start(&mut self, hosts: impl IntoIterator<Item = usize>, apart: Duration) {
        for (number, host) in hosts.into_iter().enumerate() {
            if number > 0 {
                self.pause_for(apart);
            }
            self.mark(format_args!("start p{}", host + 1));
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
        self.mark(format_args!("all copies complete after {:.1} s", took.as_secs_f64()));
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
        self.mark(format_args!("{count} keys written"));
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
        self.mark(format_args!("killed {}; {kept} partitions still have a complete copy", names.join(", ")));
    }

    /// Waits until all running nodes are ready and form one cluster, and records how long that took.
    ///
    /// # Errors
    /// If recovery takes longer than [`RECOVERY`], extended for the load on the machine.
    pub fn recover(&mut self) -> Done {
        let look = |hosts: &Hosts| hosts.are_one_cluster(&hosts.running());
        let took = self.wait("one cluster, every node ready", RECOVERY, look)?.as_secs_f64();
        self.mark(format_args!("all ready after {took:.1} s"));
        self.report.figure("ready s", took);
        Ok(())
    }

    /// Checks that no key has lost its last complete replica so far.
    pub fn check_all_kept(&mut self) {
        let lost = (0..self.keys.count).filter(|&number| !self.kept.has(&Keys::name(number))).count();
        if lost > 0 {
            self.breach(format!("{lost} keys had their last complete copy on a node that was killed"));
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
            self.check_keys_at(host, self.keys, &kept)?;
        }
        self.report.figure("keys kept", kept.len() as f64);
        Ok(())
    }
}
