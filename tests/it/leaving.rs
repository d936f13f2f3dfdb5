//! `ringdove leave` with a node that doesn't finish its handover.

use ringdove_testkit::child::Child;
use ringdove_testkit::cluster::{Cluster, Fault, HEAL_DEADLINE};
use ringdove_testkit::program::ringdove;
use rustix::process::Signal;

#[test]
fn a_node_that_only_stops_answering_has_not_left() {
    for signal in [Signal::KILL, Signal::TERM, Signal::STOP] {
        let flags = ["--replicas", "1", "--partitions", "8", "--copy-rate", "100kb"];
        let cluster = Cluster::with_directories(2, &flags, Fault::Kill);
        // The first node has most partitions. It would take minutes to hand them over.
        let mut client = cluster.connect(0);
        for key in 0..400 {
            assert!(client.words(&format!("SETRANGE key{key} 100000 x")).unwrap().error().is_none());
        }
        let mut command = ringdove();
        command.args(["leave", "--timeout", "3s", "--quic", &cluster.nodes[0].quic.to_string()]);
        let mut leave = Child::start(&mut command);
        leave.lines.wait_for("partitions to hand over");
        cluster.nodes[0].signal(signal);
        leave.lines.wait_for("Keep its data directory");
        assert_eq!(leave.wait(HEAL_DEADLINE).code(), Some(1), "{signal:?}");
    }
}
