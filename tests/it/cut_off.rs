//! What a node in cluster mode shows to a load balancer and its clients while the node lacks a majority.

use ringdove_testkit::cluster::{Cluster, HEAL_DEADLINE};
use ringdove_testkit::resp::Resp;
use ringdove_testkit::wait::eventually;
use std::time::{Duration, Instant};

fn is_master(client: &mut Resp) -> bool {
    client.send(b"INFO replication\r\n").unwrap();
    String::from_utf8_lossy(&client.reply_bytes().unwrap()).contains("role:master")
}

/// Two of four nodes are no majority. Only the second of those two has `--keep-refused-clients`.
#[test]
fn a_node_without_a_majority_sends_its_clients_away_unless_it_is_told_to_keep_them() {
    let mut cluster = Cluster::start(1);
    cluster.flags.push("--keep-refused-clients".to_owned());
    (0..3).for_each(|_| _ = cluster.add());
    cluster.steady_table_version();
    let [mut sent_away, mut kept, mut operator] = [0, 1, 0].map(|node| cluster.connect(node));
    assert!(is_master(&mut operator));
    cluster.nodes[2..].iter_mut().for_each(|node| _ = node.kill());

    eventually("the connection is closed", HEAL_DEADLINE, || match sent_away.words("SET a 1") {
        Ok(reply) => Err(format!("{reply:?}")),
        Err(_) => Ok(()),
    });
    cluster.nodes[0].lines.wait_for("closes the Redis connections whose commands it refuses");
    assert!(!is_master(&mut operator));

    let mut first_refusal: Option<Instant> = None;
    eventually("the other node has refused commands for long", HEAL_DEADLINE, || {
        let reply = kept.words("SET a 1").expect("the connection stays open");
        let is_refusal: bool = reply.error().is_some_and(|error| error.to_string().contains("No majority"));
        match is_refusal && first_refusal.get_or_insert_with(Instant::now).elapsed() > Duration::from_secs(2)
        {
            true => Ok(()),
            false => Err(format!("{reply:?}")),
        }
    });
    assert!(is_master(&mut kept));
}
