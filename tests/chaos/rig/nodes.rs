//! Starts, stops and queries the nodes of a test cluster.
//!
//! A *place* is the index of a host in the test network. It has fixed addresses and runs at most one node.

use super::history::Recorder;
use super::network::Network;
use crate::harness::cluster::describe;
use crate::harness::http;
use crate::harness::process::{self, Process};
use ringdove_server::admin_http::{ClusterStatus, Health, PartitionsStatus, Standing};
use rustix::process::{Pid, Signal, kill_process};
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

/// Pause between two checks of the cluster.
const LOOK_EVERY: Duration = Duration::from_millis(50);

/// The RESP address of each host, or `None` if clients should not use that host.
pub type Listeners = Arc<Mutex<Vec<Option<SocketAddr>>>>;

/// The node processes of a test cluster, and their network.
pub struct Nodes {
    // Declared before `network`, so that the processes are dropped first.
    places: Vec<Option<Process>>,
    /// The host index and the output of each node that has exited.
    past: Vec<(usize, Vec<String>)>,
    pub network: Network,
    pub listeners: Listeners,
    flags: Vec<String>,
    /// The program that nodes are started with, if it isn't this build.
    pub program: Option<PathBuf>,
    /// Whether nodes of this build are told not to raise the cluster's feature level.
    pub holds_level: bool,
    /// The parent of the nodes' data directories, if any. Declared after `places`, so that it outlives the
    /// processes.
    pub directories: Option<tempfile::TempDir>,
    /// Additional environment variables for each host.
    environment: Vec<Vec<(String, String)>>,
    /// Provides the timestamps that `kill` returns.
    recorder: Recorder,
}

impl Nodes {
    /// Prepares `places` hosts without starting any nodes.
    pub fn new(network: Network, places: usize, flags: &[&str], recorder: Recorder) -> Nodes {
        Nodes {
            places: (0..places).map(|_| None).collect(),
            past: Vec::new(),
            network,
            listeners: Arc::new(Mutex::new(vec![None; places])),
            flags: flags.iter().map(|flag| (*flag).to_owned()).collect(),
            program: None,
            holds_level: false,
            directories: None,
            environment: vec![Vec::new(); places],
            recorder,
        }
    }

    /// Sets additional environment variables for the nodes that start on a host.
    pub fn set_environment(&mut self, place: usize, variables: Vec<(String, String)>) {
        self.environment[place] = variables;
    }

    /// Starts a node with the running nodes as its seeds. With data directories, the hosts of all earlier
    /// nodes are seeds too.
    pub fn start(&mut self, place: usize) {
        let mut flags = self.network.flags(place);
        flags.extend(["--name".to_owned(), format!("dove-{}", place + 1)]);
        let mut seeds = BTreeSet::from_iter(self.running());
        if let Some(parent) = &self.directories {
            flags.extend(["--data".to_owned(), parent.path().join(place.to_string()).display().to_string()]);
            seeds.extend(self.past.iter().map(|(place, _)| *place));
        }
        for seed in seeds {
            flags.extend(["--seed".to_owned(), self.network.seed(seed)]);
        }
        flags.extend(self.flags.iter().cloned());
        if self.holds_level && self.program.is_none() {
            flags.push("--hold-level".to_owned());
        }
        let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
        let (network, environment, program) = (&self.network, &self.environment[place], &self.program);
        let process = process::start_with(&flags, |command: &mut Command| {
            // Switch to the log format that has timestamps.
            let own = command.get_program().to_owned();
            let mut timed = Command::new(program.as_deref().map_or(own.as_os_str(), Path::as_os_str));
            timed.args(
                command
                    .get_args()
                    .map(|argument| if argument == "plain" { "text".as_ref() } else { argument }),
            );
            for (name, value) in command.get_envs() {
                match value {
                    Some(value) => timed.env(name, value),
                    None => timed.env_remove(name),
                };
            }
            if program.is_some() {
                // A released program does not know this setting.
                timed.env_remove("RINGDOVE_THREADS");
            }
            *command = timed;
            command.envs(environment.iter().cloned());
            network.enter(place, command);
        });
        self.set_listener(place, Some(process.resp));
        self.places[place] = Some(process);
    }

    /// Sets the address at which clients reach a host. With `None`, clients connect to other hosts.
    pub fn set_listener(&self, place: usize, listener: Option<SocketAddr>) {
        self.listeners.lock().unwrap_or_else(PoisonError::into_inner)[place] = listener;
    }

    /// Returns the indexes of the hosts that run a node, in ascending order.
    pub fn running(&self) -> Vec<usize> {
        (0..self.places.len()).filter(|&place| self.places[place].is_some()).collect()
    }

    /// Returns the node on a host.
    ///
    /// # Panics
    /// If the host has no node.
    pub fn at(&self, place: usize) -> &Process {
        self.places[place].as_ref().expect("a node at that place")
    }

    fn take(&mut self, place: usize) -> Process {
        self.set_listener(place, None);
        self.places[place].take().expect("a node at that place")
    }

    /// Kills a node with SIGKILL, and returns the time.
    pub fn kill(&mut self, place: usize) -> u64 {
        let mut node = self.take(place);
        let at_us = self.recorder.now_us();
        node.kill();
        self.past.push((place, node.lines.all()));
        at_us
    }

    /// Sends SIGTERM to a node, and waits for it to exit.
    ///
    /// # Errors
    /// If the node exits with an error.
    pub fn stop(&mut self, place: usize, deadline: Duration) -> Result<(), String> {
        let mut node = self.take(place);
        node.signal(Signal::TERM);
        let status = node.wait(deadline);
        self.past.push((place, node.lines.all()));
        if status.success() { Ok(()) } else { Err(format!("node {} left with {status}", place + 1)) }
    }

    /// Stops tracking a node without killing it, and returns its process, which may be paused.
    pub fn set_aside(&mut self, place: usize) -> Process {
        self.take(place)
    }

    /// Pauses a node with SIGSTOP.
    pub fn pause(&self, place: usize) {
        self.at(place).signal(Signal::STOP);
    }

    /// Continues a paused node.
    pub fn resume(&self, place: usize) {
        self.at(place).signal(Signal::CONT);
    }

    /// Continues a node that may be paused, or may have ended.
    pub fn resume_quietly(&self, place: usize) {
        let pid = Pid::from_raw(self.at(place).pid() as i32);
        let _gone = pid.is_none_or(|pid| kill_process(pid, Signal::CONT).is_err());
    }

    /// The status of the cluster that a node reports.
    ///
    /// # Errors
    /// If the node does not answer.
    pub fn status(&self, place: usize) -> Result<ClusterStatus, String> {
        self.at(place).status()
    }

    /// The partition table that a node reports.
    ///
    /// # Errors
    /// If the node does not answer.
    pub fn partitions(&self, place: usize) -> Result<PartitionsStatus, String> {
        http::partitions(self.at(place).admin)
    }

    /// Returns the host index of the node with this id.
    pub fn place_of(&self, node: &str) -> Option<usize> {
        self.places.iter().position(|here| here.as_ref().is_some_and(|process| process.node == node))
    }

    /// Returns the host index of the Raft leader.
    ///
    /// # Errors
    /// If no leader is known in time.
    pub fn leader(&self) -> Result<usize, String> {
        let find = || {
            let first = *self.running().first().ok_or("no node")?;
            let leader = self.status(first)?.leader.ok_or("no leader")?;
            self.place_of(&leader).ok_or(format!("{leader} is not ours"))
        };
        Ok(wait("a leader", Duration::from_secs(20), find)?.0)
    }

    /// Waits until every node reports that exactly the running nodes are up and that all replicas are
    /// complete. Returns the time that this took.
    ///
    /// # Errors
    /// If the deadline passes. The error describes the last status.
    pub fn settle(&self, deadline: Duration) -> Result<Duration, String> {
        let running = self.running();
        let look = |&place: &usize| {
            let status = self.status(place)?;
            let up = status.members.iter().filter(|member| member.status == Standing::Up).count();
            let there = running.iter().all(|&other| {
                status.member(&self.at(other).node).is_some_and(|member| member.status == Standing::Up)
            });
            let full = matches!(status.health, Health::Healthy | Health::FewerCopies);
            match up == running.len() && there && full {
                true => Ok(()),
                false => Err(format!("node {} says {}", place + 1, describe(&status))),
            }
        };
        let all = || running.iter().try_for_each(look);
        Ok(wait("all members with full copies", deadline, all)?.1)
    }

    /// The sum of a counter over all running nodes.
    pub fn counter(&self, name: &str) -> u64 {
        self.counters(name).values().sum()
    }

    /// Returns the value of a counter on each running node, by node id.
    pub fn counters(&self, name: &str) -> BTreeMap<String, u64> {
        let of = |place: usize| {
            let count = self.status(place).ok()?.counters.get(name).copied()?;
            Some((self.at(place).node.clone(), count))
        };
        self.running().into_iter().filter_map(of).collect()
    }

    /// Reports panics and invariant alarms in the logs, and nodes that exited unexpectedly.
    pub fn complaints(&mut self) -> Vec<String> {
        let mut found = Vec::new();
        let ended = |process: &mut Process| !process.is_running();
        for place in self.running() {
            if self.places[place].as_mut().is_some_and(ended) {
                found.push(format!("node {} ended by itself", place + 1));
            }
        }
        for (place, lines) in self.output() {
            let bad = |line: &&String| line.contains("panicked at") || line.contains("invariant");
            found.extend(lines.iter().filter(bad).map(|line| format!("node {}: {line}", place + 1)));
        }
        found
    }

    fn output(&self) -> Vec<(usize, Vec<String>)> {
        let mut all = self.past.clone();
        all.extend(self.running().into_iter().map(|place| (place, self.at(place).lines.all())));
        all
    }

    /// Writes the output of every node into a directory.
    ///
    /// # Errors
    /// If a file operation fails.
    pub fn save_output(&self, folder: &Path) -> std::io::Result<()> {
        for (number, (place, lines)) in self.output().into_iter().enumerate() {
            std::fs::write(folder.join(format!("node-{}-{number}.log", place + 1)), lines.join("\n") + "\n")?;
        }
        Ok(())
    }
}

/// Calls `look` until it succeeds, and returns its value and the elapsed time.
///
/// # Errors
/// If the deadline passes. The error includes that of the last attempt.
pub fn wait<T>(
    what: &str,
    deadline: Duration,
    mut look: impl FnMut() -> Result<T, String>,
) -> Result<(T, Duration), String> {
    let start = Instant::now();
    loop {
        match look() {
            Ok(found) => return Ok((found, start.elapsed())),
            Err(reason) if start.elapsed() > deadline => {
                return Err(format!("not within {deadline:?}: {what}; the last look: {reason}"));
            }
            Err(_) => std::thread::sleep(LOOK_EVERY),
        }
    }
}
