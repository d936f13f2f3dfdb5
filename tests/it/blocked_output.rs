//! Nodes whose output isn't read, or can't be written.

use crate::harness::cluster::Cluster;
use crate::harness::process::{START_DEADLINE, ringdove};
use crate::harness::resp::Resp;
use crate::harness::wait::eventually;
use ringdove_core::resp::Reply;
use rustix::process::{Pid, Signal, kill_process};
use std::fs::File;
use std::io::{PipeReader, Write};
use std::net::SocketAddr;
use std::os::fd::OwnedFd;
use std::process::{Child, Stdio};
use std::time::Duration;

/// A process that is killed when this is dropped.
struct Ended(Child);

impl Drop for Ended {
    fn drop(&mut self) {
        // The process may have exited already.
        let _gone = self.0.kill();
        let _status = self.0.wait();
    }
}

/// Returns both ends of a full pipe. Writes block as long as the caller keeps the reader open.
fn full_pipe() -> (OwnedFd, PipeReader) {
    let (reader, mut writer) = std::io::pipe().expect("a pipe");
    rustix::io::ioctl_fionbio(&writer, true).expect("a pipe can do so");
    for piece in [4_096, 1] {
        while writer.write(&vec![b'.'; piece]).is_ok() {}
    }
    rustix::io::ioctl_fionbio(&writer, false).expect("a pipe can do so");
    (writer.into(), reader)
}

#[test]
fn a_node_serves_and_leaves_when_its_output_is_unwritable() {
    let cluster = Cluster::start(1);
    let seed = cluster.nodes[0].quic.to_string();
    let (unread, _reader) = full_pipe();
    let (closed, reader) = std::io::pipe().expect("a pipe");
    drop(reader);
    let full_disk = File::options().write(true).open("/dev/full").expect("Linux has it");
    for (name, output) in [("unread", unread), ("closed", closed.into()), ("full-disk", full_disk.into())] {
        let mut command = ringdove();
        command.args(["node", "--exit-with-stdin", "--name", name, "--seed", &seed, "--log", "debug"]);
        command.args(["--resp", "127.0.0.1:0", "--quic", "127.0.0.1:0", "--admin", "127.0.0.1:0"]);
        command.stdin(Stdio::piped()).stdout(output.try_clone().expect("a descriptor")).stderr(output);
        let mut node = Ended(command.spawn().expect("the program starts"));
        // The node cannot print its addresses, so get them from the cluster status.
        let (resp, _): (SocketAddr, _) = eventually(&format!("{name} joins"), START_DEADLINE, || {
            let status = cluster.nodes[0].status()?;
            let member = status.members.iter().find(|member| member.name == name);
            let member = member.ok_or("not a member")?;
            member.resp.parse().map_err(|error| format!("{error}"))
        });
        let mut resp = Resp::connect(resp).expect("it accepts");
        assert_eq!(resp.call(&["SET", name, "served"]).unwrap(), Reply::Simple("OK".to_owned()));
        assert_eq!(resp.call(&["GET", name]).unwrap(), Reply::Bulk(b"served".to_vec()));
        let pid = Pid::from_raw(node.0.id() as i32).expect("a process");
        kill_process(pid, Signal::TERM).expect("our own child");
        let (status, _) = eventually(&format!("{name} leaves"), Duration::from_secs(60), || {
            node.0.try_wait().ok().flatten().ok_or("it still runs".to_owned())
        });
        assert!(status.success(), "{name} left with {status}");
    }
}
