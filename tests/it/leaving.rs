//! `ringdove leave` with a node that doesn't finish its handover.

use crate::harness::process::{Lines, ringdove};
use crate::returning::{Fault, Group};
use rustix::process::Signal;
use std::process::Stdio;

#[test]
fn a_node_that_only_stops_answering_has_not_left() {
    for signal in [Signal::KILL, Signal::TERM, Signal::STOP] {
        let flags = ["--replicas", "1", "--partitions", "8", "--copy-rate", "100kb"];
        let group = Group::start(2, &flags, Fault::Kill);
        // The first node has most partitions. It would take minutes to hand them over.
        let mut client = group.client(0);
        for key in 0..400 {
            assert!(client.words(&format!("SETRANGE key{key} 100000 x")).unwrap().error().is_none());
        }
        let mut command = ringdove();
        command.args(["leave", "--timeout", "3s", "--quic", &group.nodes[0].quic.to_string()]);
        let mut leave = command.stderr(Stdio::piped()).spawn().expect("the program starts");
        let lines = Lines::default();
        lines.collect(leave.stderr.take().expect("piped"));
        lines.wait_for("partitions to hand over");
        group.nodes[0].signal(signal);
        lines.wait_for("Keep its data directory");
        assert_eq!(leave.wait().expect("our own child").code(), Some(1), "{signal:?}");
    }
}
