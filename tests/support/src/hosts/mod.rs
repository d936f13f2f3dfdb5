//! Nodes on the hosts of a [`Network`]. A host is named by its index, has fixed addresses, and runs at most one node.
//!
//! This file starts and ends the nodes, and `reports` asks them about the cluster.

mod reports;

use crate::child::{Child, Lines};
use crate::network::{ADMIN_PORT, Need, Network, QUIC_PORT, RESP_PORT, SECRET};
use crate::process::{ListeningLine, add_node_arguments};
use crate::program::{self, without_settings};
use rustix::process::Signal;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::process::{Command, ExitStatus};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

/// The host name that resolves to nodes, in scenarios that have one.
pub const SERVICE: &str = "ringdove.svc";
/// The threads of a node of this build, unless `RINGDOVE_TEST_THREADS` says otherwise.
const THREADS: &str = "4";

/// The RESP address of each host, or `None` if clients should not use that host.
pub type Listeners = Arc<Mutex<Vec<Option<SocketAddr>>>>;

/// The arguments and environment of a host's node, except for its addresses. A test may change them between starts.
#[derive(Clone, Default)]
pub struct CommandLine {
    /// The name of the node. It defaults to the name of the host, such as `p1`.
    pub name: Option<String>,
    pub flags: Vec<String>,
    pub environment: Vec<(String, String)>,
}

/// Several hosts and their nodes.
pub struct Hosts {
    // Declared first, so that the processes end before their network and their directories are removed.
    nodes: Vec<Option<Child>>,
    pub network: Network,
    pub command_lines: Vec<CommandLine>,
    pub listeners: Listeners,
    /// The program that nodes are started with, if it isn't this build.
    pub program: Option<PathBuf>,
    /// Whether nodes of this build are told not to raise the cluster's feature level.
    pub holds_level: bool,
    /// The parent of the nodes' data directories, if the nodes have any.
    pub directories: Option<tempfile::TempDir>,
    /// The output of the nodes of each host, one entry for each start.
    output: Vec<Vec<Lines>>,
}

impl Hosts {
    /// Creates `count` hosts whose nodes will get `flags`.
    pub fn new(count: usize, need: Need, flags: &[&str]) -> Hosts {
        let flags: Vec<String> = flags.iter().map(|flag| (*flag).to_owned()).collect();
        Hosts {
            nodes: (0..count).map(|_| None).collect(),
            network: Network::make(need, count),
            command_lines: vec![CommandLine { flags, ..CommandLine::default() }; count],
            listeners: Arc::new(Mutex::new(vec![None; count])),
            program: None,
            holds_level: false,
            directories: None,
            output: vec![Vec::new(); count],
        }
    }

    /// Adds flags to the command line of a host.
    pub fn add_flags(&mut self, host: usize, flags: &[&str]) {
        self.command_lines[host].flags.extend(flags.iter().map(|flag| (*flag).to_owned()));
    }

    /// Names the nodes of these hosts as seeds in the command line of `host`, in this order.
    pub fn add_seeds(&mut self, host: usize, seeds: &[usize]) {
        for &seed in seeds {
            let seed: String = self.network.seed(seed);
            self.add_flags(host, &["--seed", &seed]);
        }
    }

    /// Starts a node with the host's command line, as a supervisor does, and doesn't wait for the node. If `output` is
    /// given, the node writes its output and its log there.
    pub fn launch(&mut self, host: usize, output: Option<OwnedFd>) {
        self.spawn(host, BTreeSet::new(), output);
    }

    /// Starts a node with the running nodes as its seeds, and waits until it listens. With data directories, the hosts
    /// of all earlier nodes are seeds too.
    pub fn start(&mut self, host: usize) {
        let is_seed = |&other: &usize| {
            self.nodes[other].is_some() || (self.directories.is_some() && !self.output[other].is_empty())
        };
        let seeds: BTreeSet<usize> = (0..self.nodes.len()).filter(is_seed).collect();
        ListeningLine::wait_for(self.spawn(host, seeds, None));
        self.set_listener(host, Some(self.resp(host)));
    }

    fn spawn(&mut self, host: usize, seeds: BTreeSet<usize>, output: Option<OwnedFd>) -> &mut Child {
        assert!(self.nodes[host].is_none(), "p{} already has a node", host + 1);
        let own: &CommandLine = &self.command_lines[host];
        let mut flags: Vec<String> = self.network.flags(host);
        flags.extend(["--name".to_owned(), own.name.clone().unwrap_or(format!("p{}", host + 1))]);
        flags.extend(seeds.into_iter().flat_map(|seed| ["--seed".to_owned(), self.network.seed(seed)]));
        if let Some(directory) = self.directory(host) {
            flags.extend(["--data".to_owned(), directory.display().to_string()]);
        }
        if self.holds_level && self.program.is_none() {
            flags.push("--hold-level".to_owned());
        }
        let flags: Vec<&str> = flags.iter().chain(&own.flags).map(String::as_str).collect();
        let mut command: Command = self.program();
        add_node_arguments(&mut command, &flags);
        self.network.enter(host, &mut command);
        command.envs(own.environment.iter().cloned()).env("NO_COLOR", "1");
        let node: Child = match output {
            Some(output) => Child::start_with_output(&mut command, output),
            None => Child::start(&mut command),
        };
        self.output[host].push(node.lines.clone());
        self.nodes[host].insert(node)
    }

    fn program(&self) -> Command {
        let mut command =
            without_settings(Command::new(self.program.clone().unwrap_or_else(program::current)));
        // A released program keeps its defaults.
        if self.program.is_none() {
            command.env(program::IN_MEMORY, "true").env("RINGDOVE_PROTECTED_MODE", "no");
            command
                .env("RINGDOVE_THREADS", std::env::var_os("RINGDOVE_TEST_THREADS").unwrap_or(THREADS.into()));
        }
        command
    }

    /// Runs a command such as `accept-loss` against the node of a host, and returns its output.
    ///
    /// # Errors
    /// If the command fails. The error contains its output.
    pub fn command(&self, host: usize, words: &[&str]) -> Result<String, String> {
        let mut command = self.program();
        command.args(words).args(["--quic", &self.quic(host).to_string()]).env("RINGDOVE_SECRET", SECRET);
        let output = command.output().map_err(|error| error.to_string())?;
        let text = [output.stdout, output.stderr].concat();
        let text = String::from_utf8_lossy(&text).trim().to_owned();
        if output.status.success() { Ok(text) } else { Err(format!("{}: {text}", words.join(" "))) }
    }

    /// Sets the address at which clients reach a host. With `None`, clients connect to other hosts.
    fn set_listener(&self, host: usize, listener: Option<SocketAddr>) {
        self.listeners.lock().unwrap_or_else(PoisonError::into_inner)[host] = listener;
    }

    /// The node of a host.
    ///
    /// # Panics
    /// If the host has no node.
    #[track_caller]
    pub fn at(&self, host: usize) -> &Child {
        self.nodes[host].as_ref().expect("a node at that host")
    }

    /// Stops tracking the node of a host without killing the node, which may be paused.
    #[track_caller]
    pub fn take(&mut self, host: usize) -> Child {
        self.set_listener(host, None);
        self.nodes[host].take().expect("a node at that host")
    }

    /// Kills the node of a host with SIGKILL.
    #[track_caller]
    pub fn kill(&mut self, host: usize) {
        drop(self.take(host));
    }

    /// Sends SIGTERM to a node, and waits for it to exit.
    ///
    /// # Errors
    /// If the node exits with an error, or not in time.
    pub fn stop(&mut self, host: usize, deadline: Duration) -> Result<(), String> {
        self.set_listener(host, None);
        self.at(host).signal(Signal::TERM);
        let status: ExitStatus = self.wait_for_end(host, deadline)?;
        if status.success() { Ok(()) } else { Err(format!("p{} left with {status}", host + 1)) }
    }

    /// Waits until the node of a host has ended.
    ///
    /// # Errors
    /// If the node does not exit in time. It is left running.
    pub fn wait_for_end(&mut self, host: usize, deadline: Duration) -> Result<ExitStatus, String> {
        let status: ExitStatus =
            self.nodes[host].as_mut().ok_or("no node at that host")?.try_wait(deadline)?;
        self.take(host);
        Ok(status)
    }

    /// Pauses a node with SIGSTOP.
    pub fn pause(&self, host: usize) {
        self.at(host).signal(Signal::STOP);
    }

    /// Continues a paused node.
    pub fn resume(&self, host: usize) {
        self.at(host).signal(Signal::CONT);
    }

    /// Continues all paused nodes.
    pub fn resume_all(&mut self) {
        for node in self.nodes.iter_mut().flatten() {
            if node.is_running() {
                node.signal(Signal::CONT);
            }
        }
    }

    /// The hosts with a node, in ascending order.
    pub fn running(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|&host| self.nodes[host].is_some()).collect()
    }

    /// The data directory of a host, if the nodes have any.
    pub fn directory(&self, host: usize) -> Option<PathBuf> {
        Some(self.directories.as_ref()?.path().join(host.to_string()))
    }

    /// The address for Redis clients.
    pub fn resp(&self, host: usize) -> SocketAddr {
        self.network.socket(host, RESP_PORT)
    }

    /// The address for other nodes and QUIC clients.
    pub fn quic(&self, host: usize) -> SocketAddr {
        self.network.socket(host, QUIC_PORT)
    }

    /// The address of a node's admin server.
    pub fn admin(&self, host: usize) -> SocketAddr {
        self.network.socket(host, ADMIN_PORT)
    }
}
