//! Reads at a follower that is removed from the in-sync set without its knowledge.

use ringdove_core::resp::Reply;
use ringdove_testkit::hosts::Hosts;
use ringdove_testkit::network::Need;
use ringdove_testkit::permits::busy_permits;
use ringdove_testkit::resp::{Resp, encode};
use ringdove_testkit::wait::eventually;
use std::time::Duration;

const DEADLINE: Duration = Duration::from_secs(90);

#[test]
fn a_follower_that_is_paused_or_cut_off_and_then_removed_serves_no_stale_read() {
    let _permits = busy_permits();
    let mut nodes = Hosts::new(3, Need::Cuts, &["--partitions", "1", "--replicas", "3"]);
    (0..3).for_each(|host| nodes.start(host));
    for is_paused in [true, false] {
        nodes.settle(DEADLINE).unwrap();
        let owners = nodes.partitions(0).unwrap().partitions.remove(0);
        let primary = nodes.host_of(owners.primary.as_ref().unwrap()).unwrap();
        let follower = (primary + 1) % 3;
        let [mut writer, mut reader] =
            [primary, follower].map(|host| Resp::connect(nodes.resp(host)).unwrap());
        let mut write = |value: &str| {
            eventually("the write is acknowledged", DEADLINE, || {
                let reply = writer.call(&["SET", "k", value]).map_err(|error| error.to_string())?;
                reply.error().map_or(Ok(()), |error| Err(error.to_owned()))
            })
        };
        write("old");
        let before = nodes.counter("replica_reads");
        eventually("the follower answers", DEADLINE, || {
            reader.words("GET k").unwrap();
            if nodes.counter("replica_reads") > before { Ok(()) } else { Err("it forwards".to_owned()) }
        });

        nodes.network.cut(|a, b| a == follower || b == follower).unwrap();
        if is_paused {
            nodes.pause(follower);
        }
        // No write is acknowledged before the follower is removed.
        write("new");
        reader.send(&encode(&["GET", "k"])).unwrap();
        nodes.resume_all();
        let reply: Reply = reader.reply().unwrap();
        assert!(reply.error().is_some(), "paused: {is_paused}, {reply:?}");
        nodes.network.cut(|_, _| false).unwrap();
        eventually("the follower's node serves again", DEADLINE, || match reader.words("GET k").unwrap() {
            Reply::Error(error) => Err(error),
            value => {
                assert_eq!(value, Reply::Bulk("new".into()));
                Ok(())
            }
        });
    }
}
