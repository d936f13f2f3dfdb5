//! A ringdove process.

use super::http;
use ringdove_server::admin_http::ClusterStatus;
use rustix::process::{Pid, Signal, kill_process};
use std::io::{BufRead, BufReader, Read};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use super::wait::eventually;

/// Time limit until a node listens, and until it serves, on a busy machine.
pub const START_DEADLINE: Duration = Duration::from_secs(40);
/// Time limit until an expected line of output has been collected. It includes the time until the reported event happens.
const OUTPUT_DEADLINE: Duration = Duration::from_secs(90);
/// Lines of a process's output shown when a test fails.
const TAIL_LINES: usize = 25;

/// The path of the program under test: `RINGDOVE_PROGRAM` if it is set, for instance to test another build.
/// Otherwise cargo provides the path to tests, and an example finds the program in the directory above its own.
fn program() -> PathBuf {
    if let Some(program) = std::env::var_os("RINGDOVE_PROGRAM") {
        return program.into();
    }
    if let Some(program) = option_env!("CARGO_BIN_EXE_ringdove") {
        return program.into();
    }
    let example = std::env::current_exe().expect("a program");
    let directory = example.parent().and_then(Path::parent).expect("target/*/examples");
    directory.join("ringdove")
}

/// Returns a command for the program under test, with `RINGDOVE_*` and `RUST_LOG` removed from its
/// environment. Nodes get the number of threads in `RINGDOVE_TEST_THREADS`, which is 4 by default in the chaos tests.
pub fn ringdove() -> Command {
    let mut command = without_settings(Command::new(program()));
    let default = (env!("CARGO_CRATE_NAME") == "chaos").then(|| "4".into());
    if let Some(threads) = std::env::var_os("RINGDOVE_TEST_THREADS").or(default) {
        command.env("RINGDOVE_THREADS", threads);
    }
    command
}

/// Removes `RINGDOVE_*` and `RUST_LOG` from the environment of a command.
pub fn without_settings(mut command: Command) -> Command {
    for (name, _) in std::env::vars_os() {
        if name.to_string_lossy().starts_with("RINGDOVE_") || name == "RUST_LOG" {
            command.env_remove(name);
        }
    }
    command
}

/// The output of a process, line by line.
#[derive(Clone, Default)]
pub struct Lines(Arc<Mutex<Vec<String>>>);

impl Lines {
    /// Collects the lines of `source` until it ends.
    pub fn collect(&self, source: impl Read + Send + 'static) {
        let lines = self.clone();
        std::thread::spawn(move || {
            for line in BufReader::new(source).split(b'\n') {
                let Ok(line) = line else { return };
                lines.0.lock().unwrap().push(String::from_utf8_lossy(&line).into_owned());
            }
        });
    }

    /// Waits until a line contains `part`, and returns all such lines. A line may arrive after the event that it reports,
    /// and even after the process has exited.
    #[track_caller]
    pub fn wait_for(&self, part: &str) -> Vec<String> {
        let (found, _) = eventually(part, OUTPUT_DEADLINE, || {
            let (found, others): (Vec<String>, Vec<String>) =
                self.all().into_iter().partition(|line| line.contains(part));
            if found.is_empty() { Err(others.join("\n")) } else { Ok(found) }
        });
        found
    }

    /// Returns all lines collected so far. To check that a line is present, use [`Lines::wait_for`].
    pub fn all(&self) -> Vec<String> {
        self.0.lock().unwrap().clone()
    }

    /// Applies `choose` to each line, and returns the first result that is not `None`.
    pub fn find<T>(&self, choose: impl Fn(&str) -> Option<T>) -> Option<T> {
        self.0.lock().unwrap().iter().find_map(|line| choose(line))
    }
}

/// A running node.
pub struct Process {
    child: Child,
    /// The exit status, once the process has been reaped.
    ended: Option<ExitStatus>,
    /// Standard output and standard error.
    pub lines: Lines,
    /// Its node id.
    pub node: String,
    /// The address for Redis clients.
    pub resp: SocketAddr,
    /// The address for other nodes and QUIC clients.
    pub quic: SocketAddr,
    /// The address of its admin server.
    pub admin: SocketAddr,
}

/// Starts a node on free ports of loopback, and waits until it listens.
pub fn start(flags: &[&str]) -> Process {
    start_with(flags, |_| ())
}

/// Starts a node; `adjust` may change the command first.
pub fn start_with(flags: &[&str], adjust: impl FnOnce(&mut Command)) -> Process {
    start_from(ringdove(), flags, adjust)
}

/// Starts a node of the released program, if there is one to test with.
pub fn start_released(flags: &[&str]) -> Option<Process> {
    let program = std::env::var_os("RINGDOVE_RELEASED").map(PathBuf::from).filter(|path| path.is_file())?;
    Some(start_from(without_settings(Command::new(program)), flags, |_| ()))
}

/// Starts a node with `command`, which is either ringdove or a wrapper that passes its arguments on to
/// ringdove.
pub fn start_from(mut command: Command, flags: &[&str], adjust: impl FnOnce(&mut Command)) -> Process {
    command.args(["node", "--exit-with-stdin", "--log-format", "plain"]);
    for listener in ["--resp", "--quic", "--admin"] {
        if !flags.contains(&listener) {
            command.args([listener, "127.0.0.1:0"]);
        }
    }
    command.args(flags);
    adjust(&mut command);
    command.env("RUST_BACKTRACE", "0");
    command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped());
    let mut child = command.spawn().expect("the program starts");
    let lines = Lines::default();
    lines.collect(child.stdout.take().expect("piped"));
    lines.collect(child.stderr.take().expect("piped"));
    let (fields, _) = eventually("a node listens", START_DEADLINE, || {
        if let Some(fields) = lines.find(|line| line.strip_prefix("ringdove listening ").map(str::to_owned)) {
            return Ok(fields);
        }
        match child.try_wait() {
            Ok(Some(status)) => panic!("the node ended ({status}):\n{}", lines.all().join("\n")),
            _ => Err(lines.all().join("\n")),
        }
    });
    let field = |key: &str| {
        let mut pairs = fields.split(' ').filter_map(|field| field.split_once('='));
        pairs.find(|(name, _)| *name == key).map(|(_, value)| value.to_owned()).expect(key)
    };
    let address = |key: &str| field(key).parse().expect(key);
    Process {
        child,
        ended: None,
        lines,
        node: field("node"),
        resp: address("resp"),
        quic: address("quic"),
        admin: address("admin"),
    }
}

impl Process {
    /// Waits until the node prints `ringdove ready`.
    pub fn serve(&self) {
        eventually("a node serves", START_DEADLINE, || {
            self.lines.find(|line| line.starts_with("ringdove ready ").then_some(())).ok_or(String::new())
        });
    }

    /// The process's id.
    pub fn pid(&self) -> u32 {
        self.child.id()
    }

    /// Sends a signal.
    pub fn signal(&self, signal: Signal) {
        assert!(self.ended.is_none(), "it has ended");
        let pid = Pid::from_raw(self.child.id() as i32).expect("a process");
        kill_process(pid, signal).expect("our own child");
    }

    /// Kills the process with SIGKILL, and returns the time of the signal.
    pub fn kill(&mut self) -> Instant {
        self.signal(Signal::KILL);
        let at = Instant::now();
        self.ended = Some(self.child.wait().expect("our own child"));
        at
    }

    /// Waits for the process to exit.
    pub fn wait(&mut self, deadline: Duration) -> ExitStatus {
        let (status, _) = eventually("the process ends", deadline, || match self.child.try_wait() {
            Ok(Some(status)) => Ok(status),
            other => Err(format!("{other:?}")),
        });
        self.ended = Some(status);
        status
    }

    /// Sends SIGTERM, and asserts that the process exits successfully before the deadline.
    pub fn stop(&mut self, deadline: Duration) {
        self.signal(Signal::TERM);
        let status = self.wait(deadline);
        assert!(status.success(), "left with {status}");
    }

    /// Whether the process is still running.
    pub fn is_running(&mut self) -> bool {
        self.ended.is_none() && matches!(self.child.try_wait(), Ok(None))
    }

    /// Fetches the cluster status from this node.
    pub fn status(&self) -> Result<ClusterStatus, String> {
        http::cluster(self.admin)
    }
}

impl Drop for Process {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let lines = self.lines.all();
            eprintln!("--- node {} ({}), the end of its output:", self.node, self.resp);
            for line in &lines[lines.len().saturating_sub(TAIL_LINES)..] {
                eprintln!("    {line}");
            }
        }
        if self.ended.is_none() {
            // The process may have exited already.
            let _gone = self.child.kill();
            let _status = self.child.wait();
        }
    }
}
