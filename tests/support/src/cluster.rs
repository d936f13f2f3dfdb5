//! A cluster of node processes on free ports of loopback.

use crate::http;
use crate::permits::{Permits, permit};
use crate::process::{self, LISTENERS, Process};
use crate::resp::Resp;
use crate::wait::eventually;
use ringdove_server::admin_http::{ClusterStatus, Health, MemberView, Standing};
use ringdove_server::test_hooks::{self, UNSYNCED_IN_PROCESS};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// The time limit for all replicas to be complete after a membership change.
pub const HEAL_DEADLINE: Duration = Duration::from_secs(60);
/// How long the partition table must stay the same to count as steady.
const STEADY_FOR: Duration = Duration::from_secs(1);

/// What a kill does to a node with a data directory.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Fault {
    /// Only the process ends.
    Kill,
    /// The process ends, and unsynced bytes are lost.
    PowerCut,
}

/// The nodes of one cluster.
pub struct Cluster {
    pub nodes: Vec<Process>,
    /// The flags of each node that starts from now on.
    pub flags: Vec<String>,
    /// The environment variables of each node that starts from now on.
    pub environment: Vec<(&'static str, PathBuf)>,
    /// The parent of the nodes' data directories, if the nodes have any.
    disks: Option<(tempfile::TempDir, Fault)>,
    // Declared last, so that the permits return after the nodes have been killed.
    _permits: Permits<'static>,
}

impl Cluster {
    /// Starts `count` nodes, and waits until each is ready and reports that all replicas are complete.
    pub fn start(count: usize) -> Cluster {
        Cluster::with_flags(count, &[])
    }

    /// Like `start`, but passes additional flags to every node.
    pub fn with_flags(count: usize, flags: &[&str]) -> Cluster {
        let cluster = Cluster::launch(count, flags, None);
        cluster.settle();
        cluster.has_voters();
        cluster.nodes.iter().for_each(Process::serve);
        cluster
    }

    /// Waits until a cluster of three or more nodes has several voters. Replicas may be complete before that.
    fn has_voters(&self) {
        let count_at = |node: &Process| match node.status()?.voters.len() {
            count @ 0..3 if self.nodes.len() >= 3 => Err(format!("{count} voters")),
            _ => Ok(()),
        };
        eventually("enough members vote", HEAL_DEADLINE, || self.nodes.iter().try_for_each(count_at));
    }

    /// Starts `count` nodes with data directories, and waits until they [serve](Cluster::serves).
    pub fn with_directories(count: usize, flags: &[&str], fault: Fault) -> Cluster {
        let mut cluster =
            Cluster::launch(count, flags, Some((tempfile::tempdir().expect("a directory"), fault)));
        cluster.serves();
        cluster
    }

    fn launch(count: usize, flags: &[&str], disks: Option<(tempfile::TempDir, Fault)>) -> Cluster {
        let flags: Vec<String> = flags.iter().map(|flag| (*flag).to_owned()).collect();
        let mut cluster =
            Cluster { nodes: Vec::new(), flags, environment: Vec::new(), disks, _permits: permit() };
        for _ in 0..count {
            cluster.add();
        }
        cluster
    }

    /// Starts one more node, and returns its index. It may not serve yet.
    pub fn add(&mut self) -> usize {
        let index: usize = self.nodes.len();
        self.nodes.push(self.start_node(index));
        index
    }

    /// Starts a node that has ended again, at the same addresses.
    pub fn restart(&mut self, index: usize) {
        self.nodes[index] = self.start_node(index);
    }

    /// Starts a node whose seed is the first other node. With data directories, all other nodes are seeds.
    fn start_node(&self, index: usize) -> Process {
        let mut flags: Vec<String> = self.flags.clone();
        if !flags.iter().any(|flag| flag == "--name") {
            flags.extend(["--name".to_owned(), format!("dove-{}", index + 1)]);
        }
        if let Some(earlier) = self.nodes.get(index) {
            for (listener, address) in LISTENERS.into_iter().zip([earlier.resp, earlier.quic, earlier.admin])
            {
                flags.extend([listener.to_owned(), address.to_string()]);
            }
        }
        if self.disks.is_some() {
            flags.extend(["--data".to_owned(), self.directory(index).display().to_string()]);
        }
        let others = self.nodes.iter().enumerate().filter(|&(other, _)| other != index);
        for (_, seed) in others.take(if self.disks.is_some() { usize::MAX } else { 1 }) {
            flags.extend(["--seed".to_owned(), seed.quic.to_string()]);
        }
        let flags: Vec<&str> = flags.iter().map(String::as_str).collect();
        process::start_with(&flags, |command| {
            command.envs(self.environment.iter().cloned());
            if matches!(self.disks, Some((_, Fault::PowerCut))) {
                if !test_hooks::ENABLED {
                    panic!("a release build needs the feature `chaos` to simulate power cuts");
                }
                command.env(UNSYNCED_IN_PROCESS, "1");
            }
        })
    }

    /// The temporary directory that contains the data directories.
    pub fn root(&self) -> &Path {
        self.disks.as_ref().expect("a cluster with data directories").0.path()
    }

    /// Makes nodes start with the data directories in `root` from now on, and returns the previous root.
    pub fn replace_root(&mut self, root: tempfile::TempDir) -> tempfile::TempDir {
        std::mem::replace(&mut self.disks.as_mut().expect("a cluster with data directories").0, root)
    }

    /// The data directory of a node, which the node creates itself.
    pub fn directory(&self, index: usize) -> PathBuf {
        self.root().join(format!("new/{index}"))
    }

    /// Kills all nodes with SIGKILL.
    pub fn kill_all(&mut self) {
        for node in &mut self.nodes {
            node.kill();
        }
    }

    /// Waits until every node reports that exactly these nodes are up and that all replicas are complete.
    pub fn settle(&self) -> Duration {
        let ids: Vec<String> = self.nodes.iter().map(|node| node.node.clone()).collect();
        let all = || self.nodes.iter().try_for_each(|node| is_settled(&node.status()?, &ids));
        eventually(&format!("{} members with full copies", ids.len()), HEAL_DEADLINE, all).1
    }

    /// Waits until each running node reads and writes keys of many partitions.
    pub fn serves(&mut self) {
        for node in &mut self.nodes {
            if !node.is_running() {
                continue;
            }
            eventually("all partitions are served", HEAL_DEADLINE, || {
                let mut client = Resp::connect(node.resp).map_err(|error| error.to_string())?;
                (0..30).try_for_each(|number| {
                    let reply = client
                        .words(&format!("APPEND probe{number} x"))
                        .map_err(|error| error.to_string())?;
                    reply.error().map_or(Ok(()), |error| Err(error.to_string()))
                })
            });
        }
    }

    /// Waits until each node reports that all partitions are fully replicated.
    pub fn has_all_copies(&self) {
        for node in &self.nodes {
            eventually("all copies are there", HEAL_DEADLINE, || {
                http::succeeds(node.admin, "/readyz?cluster=1")
            });
        }
    }

    /// The newest version of the partition table that any node holds.
    pub fn table_version(&self) -> Result<u64, String> {
        self.nodes.iter().try_fold(0, |newest, node| Ok(node.status()?.table_version.max(newest)))
    }

    /// Waits until the cluster is balanced and its partition table has stopped changing, and returns the table's version.
    pub fn steady_table_version(&self) -> u64 {
        self.settle();
        self.has_voters();
        let (mut version, mut since) = (0, Instant::now());
        let look = || {
            let status: ClusterStatus = self.nodes[0].status()?;
            if status.table_version != version || status.moves_wanted > 0 || !status.migrations.is_empty() {
                (version, since) = (status.table_version, Instant::now());
            }
            if since.elapsed() > STEADY_FOR { Ok(version) } else { Err(describe(&status)) }
        };
        eventually("the partition table is steady", HEAL_DEADLINE, look).0
    }

    /// The status that the first node reports.
    pub fn status(&self) -> ClusterStatus {
        self.nodes[0].status().expect("the first node answers")
    }

    /// The index of the first node whose entry in the cluster's status is `wanted`.
    pub fn find(&self, wanted: impl Fn(&MemberView) -> bool) -> usize {
        // The search goes through the running nodes, because the status may still list a killed node as a voter.
        let status = self.status();
        let is_wanted = |node: &str| status.members.iter().any(|it| it.node == node && wanted(it));
        self.nodes.iter().position(|node| is_wanted(&node.node)).expect("such a member")
    }

    /// The index of the Raft leader.
    pub fn leader(&self) -> usize {
        let find = || {
            let leader = self.nodes[0].status()?.leader.ok_or("no leader")?;
            self.nodes.iter().position(|node| node.node == leader).ok_or(format!("{leader} is not ours"))
        };
        eventually("a leader", HEAL_DEADLINE, find).0
    }

    /// The addresses for Redis clients.
    pub fn resp(&self) -> Vec<SocketAddr> {
        self.nodes.iter().map(|node| node.resp).collect()
    }

    /// A connection to one of the nodes.
    #[track_caller]
    pub fn connect(&self, index: usize) -> Resp {
        self.nodes[index].connect()
    }
}

/// Checks that exactly the nodes with these ids are up, and that all replicas are complete.
///
/// # Errors
/// A description of the status.
pub fn is_settled(status: &ClusterStatus, ids: &[String]) -> Result<(), String> {
    let up: usize = status.members.iter().filter(|member| member.status == Standing::Up).count();
    let are_up: bool =
        ids.iter().all(|id| status.member(id).is_some_and(|member| member.status == Standing::Up));
    let is_full: bool = matches!(status.health, Health::Healthy | Health::FewerCopies);
    if up == ids.len() && are_up && is_full { Ok(()) } else { Err(describe(status)) }
}

/// The parts of a status that show why a cluster isn't settled.
pub fn describe(status: &ClusterStatus) -> String {
    let members: Vec<String> = status
        .members
        .iter()
        .map(|m| format!("{} {} {}+{}+{}", m.name, m.status.as_str(), m.primaries, m.backups, m.learners))
        .collect();
    format!(
        "{}, {} migrations, {} short, {} unavailable, members [{}]",
        status.health.as_str(),
        status.migrations.len(),
        status.under_replicated_partitions,
        status.unavailable_partitions,
        members.join(", ")
    )
}
