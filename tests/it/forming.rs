//! Tests how clusters of one, two and three nodes form.

use ringdove_core::ids::PARTITION_COUNT_DEFAULT;
use ringdove_core::resp::Reply;
use ringdove_server::admin_http::{Health, Standing};
use ringdove_testkit::cluster::{Cluster, HEAL_DEADLINE};
use ringdove_testkit::http;
use ringdove_testkit::load::touch_everything;
use ringdove_testkit::ports::free_port;
use ringdove_testkit::wait::eventually;
use std::time::Duration;

const PARTITIONS: u32 = PARTITION_COUNT_DEFAULT as u32;

#[test]
fn one_node_serves_and_says_that_it_is_alone() {
    let cluster = Cluster::start(1);
    let mut resp = cluster.connect(0);
    assert_eq!(resp.words("SET greeting hello").unwrap(), Reply::Simple("OK".to_owned()));
    assert_eq!(resp.words("GET greeting").unwrap(), Reply::Bulk(b"hello".to_vec()));
    assert_eq!(cluster.status().health, Health::FewerCopies);
    assert_eq!(http::get(cluster.nodes[0].admin, "/readyz").unwrap().status, 200);
    assert_eq!(http::get(cluster.nodes[0].admin, "/healthz").unwrap().status, 200);
    touch_everything("alone", cluster.nodes[0].resp);
}

#[test]
fn either_node_of_a_pair_can_continue_alone() {
    for victim in [0, 1] {
        let mut cluster = Cluster::start(2);
        touch_everything("before", cluster.nodes[0].resp);
        cluster.nodes.remove(victim).kill();
        let survivor = &cluster.nodes[0];
        eventually("the survivor serves everything alone", HEAL_DEADLINE, || {
            let status = survivor.status()?;
            let member = status.member(&survivor.node).ok_or("it isn't a member")?;
            let is_alone = member.primaries == PARTITIONS && member.status == Standing::Up;
            if is_alone && status.unavailable_partitions == 0 { Ok(()) } else { Err(format!("{member:?}")) }
        });
        let took = touch_everything("after", survivor.resp);
        assert!(took < Duration::from_secs(10), "{took:?}");
        assert_eq!(cluster.connect(0).words("DBSIZE").unwrap(), Reply::Integer(6_000));
    }
}

#[test]
fn a_node_without_its_seed_waits_and_then_joins() {
    let mut cluster = Cluster::start(1);
    let nobody = format!("127.0.0.1:{}", free_port());
    let seed = cluster.nodes[0].quic.to_string();
    let node = ringdove_testkit::process::start(&["--seed", &nobody, "--seed", &seed]);
    cluster.nodes.push(node);
    cluster.settle();
    cluster.nodes[1].serve();
}

#[test]
fn nodes_started_at_once_form_one_cluster_whatever_seeds_they_name() {
    let sockets: Vec<String> = (0..2).map(|_| format!("127.0.0.1:{}", free_port())).collect();
    let (a, b) = (sockets[0].as_str(), sockets[1].as_str());
    // First both nodes have the same list, then each names only the other. (The simulator covers
    // several clusters that form at once.)
    for seeds in [[vec![a, b], vec![a, b]], [vec![b], vec![a]]] {
        let mut cluster = Cluster::start(0);
        for (own, seeds) in [a, b].into_iter().zip(&seeds) {
            let flags = seeds.iter().flat_map(|seed| ["--seed", seed]);
            let flags: Vec<&str> = ["--quic", own].into_iter().chain(flags).collect();
            cluster.nodes.push(ringdove_testkit::process::start(&flags));
        }
        cluster.settle();
        touch_everything("together", cluster.nodes[1].resp);
        assert_eq!(cluster.connect(0).words("DBSIZE").unwrap(), Reply::Integer(3_000), "{seeds:?}");
    }
}

#[test]
fn the_first_node_rejoins_after_a_restart_without_seeds() {
    let mut cluster = Cluster::start(3);
    touch_everything("kept", cluster.nodes[0].resp);
    let mut first = cluster.nodes.remove(0);
    let quic = first.quic.to_string();
    first.kill();
    let again = ringdove_testkit::process::start(&["--quic", &quic]);
    cluster.nodes.push(again);
    cluster.settle();
    let mut resp = cluster.connect(2);
    assert_eq!(resp.words("DBSIZE").unwrap(), Reply::Integer(3_000));
}

#[test]
fn seeds_that_restart_together_rejoin_the_nodes_that_have_them_as_seeds() {
    for count in [1, 2] {
        let addresses: Vec<String> = (0..count).map(|_| format!("127.0.0.1:{}", free_port())).collect();
        let seeds: String = addresses.join(",");
        let start_seed = |own: &String| ringdove_testkit::process::start(&["--quic", own, "--seed", &seeds]);
        let mut cluster = Cluster::start(0);
        cluster.nodes.extend(addresses.iter().map(start_seed));
        cluster.nodes.push(ringdove_testkit::process::start(&["--seed", &seeds]));
        cluster.settle();
        touch_everything("kept", cluster.nodes[count].resp);
        // The survivor no longer dials the seeds as members once they have left.
        cluster.nodes.drain(..count).for_each(|mut seed| seed.stop(HEAL_DEADLINE));
        cluster.nodes.extend(addresses.iter().map(start_seed));
        cluster.nodes[1].serve();
        // On a busy machine, the survivor may be too late to prevent an empty cluster, which then gives way.
        eventually("the seeds rejoin", HEAL_DEADLINE, || match cluster.connect(1).words("DBSIZE") {
            Ok(Reply::Integer(3_000)) => Ok(()),
            reply => Err(format!("{count} seeds: {reply:?}")),
        });
    }
}
