//! Real processes on links with little bandwidth.

use ringdove_core::resp::Reply;
use ringdove_testkit::hosts::Hosts;
use ringdove_testkit::network::Need;
use ringdove_testkit::permits::busy_permits;
use ringdove_testkit::resp::Resp;
use std::time::Duration;

/// The value takes at least 6 s to replicate, which is longer than a silent replica may lag.
#[test]
fn a_large_value_on_a_slow_link_removes_no_replica() {
    let _permits = busy_permits();
    let mut nodes = Hosts::new(3, Need::Relays, &["--standalone", "--op-timeout", "60s"]);
    (0..3).for_each(|host| nodes.start(host));
    nodes.settle(Duration::from_secs(90)).unwrap();
    let owners = |nodes: &Hosts| nodes.partitions(0).unwrap().partitions.remove(0);
    let before = owners(&nodes);
    let primary: usize = nodes.host_of(before.primary.as_ref().unwrap()).unwrap();
    nodes.network.relay(|rules| rules.bytes_per_s = 1_000_000);
    let mut client = Resp::connect(nodes.resp(primary)).unwrap();
    let reply: Reply = client.words(&format!("SET large {}", "x".repeat(6_000_000))).unwrap();
    assert_eq!(reply.error(), None);
    assert_eq!(owners(&nodes).backups, before.backups);
    assert_eq!(nodes.counter("records_resent"), 0);
}
