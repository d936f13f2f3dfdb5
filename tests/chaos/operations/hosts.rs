//! Hosts that start nodes with a fixed command line, as a supervisor does.

use crate::harness::http;
use crate::harness::process::{self, Lines};
use crate::rig::network::{ADMIN_PORT, Need, Network, QUIC_PORT, RESP_PORT, SECRET};
use ringdove_server::admin_http::{ClusterStatus, PartitionsStatus, Standing};
use rustix::process::{Pid, Signal, kill_process};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, ExitStatus, Stdio};
use std::time::{Duration, Instant};

/// The host name that resolves to nodes, in scenarios that have one.
pub const SERVICE: &str = "ringdove.svc";

/// A node's process, which is killed when this is dropped.
struct Running {
    child: Child,
    /// Kept open, because the node exits when its standard input is closed.
    _input: Option<ChildStdin>,
}

impl Drop for Running {
    fn drop(&mut self) {
        // The process may have ended by itself.
        let _gone = self.child.kill();
        let _status = self.child.wait();
    }
}

/// The arguments and environment of a host's node, except for its addresses. A scenario may change them
/// between starts.
#[derive(Clone, Default)]
pub struct CommandLine {
    /// The name of the node. It defaults to the name of the host.
    pub name: Option<String>,
    pub flags: Vec<String>,
    pub environment: Vec<(String, String)>,
}

/// Several hosts, each with its address and at most one node.
pub struct Hosts {
    // Declared before `network`, so that the processes are dropped first.
    nodes: Vec<Option<Running>>,
    pub network: Network,
    pub command_lines: Vec<CommandLine>,
    /// The output of the nodes of each host, one entry for each start.
    output: Vec<Vec<Lines>>,
    /// The program under test. `None` selects the current build.
    program: Option<PathBuf>,
}

impl Hosts {
    /// Creates `count` hosts without starting any nodes.
    pub fn new(count: usize, need: Need, program: Option<&Path>) -> Hosts {
        let network = Network::make(need, count);
        Hosts {
            nodes: (0..count).map(|_| None).collect(),
            network,
            command_lines: vec![CommandLine::default(); count],
            output: vec![Vec::new(); count],
            program: program.map(Path::to_owned),
        }
    }

    /// Adds flags to the command line of a host.
    pub fn add_flags(&mut self, host: usize, flags: &[&str]) {
        self.command_lines[host].flags.extend(flags.iter().map(|flag| (*flag).to_owned()));
    }

    /// Names the nodes of these hosts as seeds in the command line of `host`, in this order.
    pub fn add_seeds(&mut self, host: usize, seeds: &[usize]) {
        for &seed in seeds {
            let seed = self.network.seed(seed);
            self.add_flags(host, &["--seed", &seed]);
        }
    }

    /// Starts the node of a host, and doesn't wait for it.
    ///
    /// # Errors
    /// If the process cannot be started.
    pub fn start(&mut self, host: usize) -> Result<(), String> {
        self.start_with_output(host, None)
    }

    /// Starts a node that writes its output and its log to a pipe, if one is given.
    ///
    /// # Errors
    /// If the process cannot be started.
    pub fn start_with_output(
        &mut self,
        host: usize,
        pipe: Option<std::io::PipeWriter>,
    ) -> Result<(), String> {
        assert!(self.nodes[host].is_none(), "one node a host");
        let mut command = self.program();
        let CommandLine { name, flags, environment } = &self.command_lines[host];
        let name = name.clone().unwrap_or(format!("p{}", host + 1));
        command.args(["node", "--exit-with-stdin", "--name", &name]);
        command.args(self.network.flags(host)).args(flags);
        self.network.enter(host, &mut command);
        command.envs(environment.iter().cloned()).env("RUST_BACKTRACE", "0").env("NO_COLOR", "1");
        command.stdin(Stdio::piped());
        match &pipe {
            Some(pipe) => {
                let clone = || pipe.try_clone().map_err(|error| error.to_string());
                command.stdout(clone()?).stderr(clone()?);
            }
            None => {
                command.stdout(Stdio::piped()).stderr(Stdio::piped());
            }
        }
        let mut child = command.spawn().map_err(|error| format!("{command:?}: {error}"))?;
        let lines = Lines::default();
        if let Some(output) = child.stdout.take() {
            lines.collect(output);
        }
        if let Some(log) = child.stderr.take() {
            lines.collect(log);
        }
        self.output[host].push(lines);
        let input = child.stdin.take();
        self.nodes[host] = Some(Running { child, _input: input });
        Ok(())
    }

    fn program(&self) -> Command {
        match &self.program {
            Some(program) => Command::new(program),
            None => process::ringdove(),
        }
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

    /// Kills a node with SIGKILL.
    pub fn kill(&mut self, host: usize) {
        self.nodes[host] = None;
    }

    /// Sends a signal to a node.
    ///
    /// # Errors
    /// If the host has no node.
    pub fn signal(&self, host: usize, signal: Signal) -> Result<(), String> {
        let node = self.nodes[host].as_ref().ok_or("no node at that host")?;
        let pid = Pid::from_raw(node.child.id() as i32).ok_or("no process")?;
        kill_process(pid, signal).map_err(|error| format!("p{}: {error}", host + 1))
    }

    /// Waits until the node of a host has ended.
    ///
    /// # Errors
    /// If the node does not exit in time. It is left running.
    pub fn wait_for_end(&mut self, host: usize, deadline: Duration) -> Result<ExitStatus, String> {
        let node = self.nodes[host].as_mut().ok_or("no node at that host")?;
        let start = Instant::now();
        loop {
            if let Some(status) = node.child.try_wait().map_err(|error| error.to_string())? {
                self.nodes[host] = None;
                return Ok(status);
            }
            if start.elapsed() > deadline {
                return Err(format!("p{} still runs {deadline:.0?} after it was asked to stop", host + 1));
            }
            std::thread::sleep(Duration::from_millis(10));
        }
    }

    /// The hosts with a node, in order.
    pub fn running(&self) -> Vec<usize> {
        (0..self.nodes.len()).filter(|&host| self.nodes[host].is_some()).collect()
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

    /// Checks that the node of a host has printed `ringdove listening`.
    ///
    /// # Errors
    /// If the line has not appeared yet.
    pub fn listens(&self, host: usize) -> Result<(), String> {
        let listens = self.log(host).iter().any(|line| line.starts_with("ringdove listening"));
        listens.then_some(()).ok_or(format!("p{} doesn't listen yet", host + 1))
    }

    /// The status of the cluster that a node reports.
    ///
    /// # Errors
    /// If the node does not answer.
    pub fn status(&self, host: usize) -> Result<ClusterStatus, String> {
        http::cluster(self.admin(host))
    }

    /// The partition table that a node holds.
    ///
    /// # Errors
    /// If the node does not answer.
    pub fn partitions(&self, host: usize) -> Result<PartitionsStatus, String> {
        http::partitions(self.admin(host))
    }

    /// Checks that `/readyz` succeeds on a node.
    ///
    /// # Errors
    /// If the node is not ready. The error contains the response body.
    pub fn is_ready(&self, host: usize) -> Result<(), String> {
        let answer = http::get(self.admin(host), "/readyz")?;
        match answer.status {
            200 => Ok(()),
            _ => Err(format!("p{}: {}", host + 1, answer.body.trim())),
        }
    }

    /// Checks that the nodes of these hosts are ready, and members of one cluster that has no other live
    /// members.
    ///
    /// # Errors
    /// If a node is not ready, or reports a different cluster or number of members.
    pub fn are_one_cluster(&self, hosts: &[usize]) -> Result<(), String> {
        let mut clusters = Vec::new();
        for &host in hosts {
            self.is_ready(host)?;
            let status = self.status(host)?;
            let up = status.members.iter().filter(|member| member.status == Standing::Up).count();
            clusters.push((status.incarnation, up));
        }
        match clusters.iter().all(|&(incarnation, up)| incarnation == clusters[0].0 && up == hosts.len()) {
            true => Ok(()),
            false => {
                let told = |(&host, (incarnation, up)): (&usize, &(u64, usize))| {
                    format!("p{} in cluster {incarnation:016x} of {up}", host + 1)
                };
                let told: Vec<String> = hosts.iter().zip(&clusters).map(told).collect();
                Err(format!("all ready, but {}", told.join(", ")))
            }
        }
    }

    /// Returns the output of every process as `(host, index of the start, lines)`.
    pub fn output(&self) -> impl Iterator<Item = (usize, usize, Vec<String>)> {
        let of = |(host, starts): (usize, &Vec<Lines>)| {
            let all: Vec<_> =
                starts.iter().enumerate().map(|(start, lines)| (host, start, lines.all())).collect();
            all
        };
        self.output.iter().enumerate().flat_map(of)
    }

    /// The output of the node that was started last at a host.
    pub fn log(&self, host: usize) -> Vec<String> {
        self.output[host].last().map(Lines::all).unwrap_or_default()
    }
}
