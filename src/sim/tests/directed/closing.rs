//! Tests the blocked commands of connections that their node closes.

use ringdove_core::ids::NodeId;
use ringdove_core::table::{ClusterSettings, Survival};
use ringdove_sim::cluster::Cluster;
use ringdove_sim::testing::{SECOND_US, formed, seeds};
use ringdove_sim::workload::Connections;

const SETTINGS: ClusterSettings =
    ClusterSettings { partitions: 4, replicas: 2, min_copies: 2, survival: Survival::Auto };
/// Each pop, the write that serves it, and the read that shows whether the job is still there. The number of the case
/// replaces `#`.
const POPS: [[&str; 3]; 9] = [
    ["BRPOP q# 0", "RPUSH q# job", "LPOP q#"],
    ["BLPOP other# q# 0", "RPUSH q# job", "LPOP q#"],
    ["BLMPOP 0 2 other# q# LEFT", "RPUSH q# job", "LPOP q#"],
    ["BRPOPLPUSH q# {q#}taken 0", "RPUSH q# job", "LPOP q#"],
    ["BLMOVE q# taken# LEFT LEFT 0", "RPUSH q# job", "LPOP q#"],
    ["BZPOPMIN q# 0", "ZADD q# 1 job", "ZPOPMIN q#"],
    ["BZMPOP 0 2 other# q# MIN", "ZADD q# 1 job", "ZPOPMIN q#"],
    ["XREADGROUP GROUP g c BLOCK 0 STREAMS s# >", "XADD s# * a job", "XREADGROUP GROUP g d STREAMS s# >"],
    [
        "XREADGROUP GROUP g c BLOCK 0 STREAMS t# s# > >",
        "XADD s# * a job",
        "XREADGROUP GROUP g d STREAMS s# >",
    ],
];

/// Runs commands on a connection of their own, and returns the replies.
fn ask(cluster: &mut Cluster, connections: &mut Connections, node: NodeId, commands: &[String]) -> String {
    let id = connections.connect(cluster, node);
    commands.iter().for_each(|command| connections.send(cluster, id, command));
    connections.serve(cluster);
    connections.serve_for(cluster, SECOND_US / 20);
    let replies: Vec<String> = connections.take(id);
    assert_eq!(replies.len(), commands.len(), "{commands:?}");
    replies.concat()
}

/// The node begins to close at different times between the push and the reply.
#[test]
fn a_job_is_either_delivered_or_left_in_its_queue() {
    for seed in seeds(0..4) {
        let (mut cluster, nodes) = formed(seed, SETTINGS, 3);
        cluster.run(3 * SECOND_US);
        let (mut connections, mut number) = (Connections::default(), 0);
        for commands in POPS {
            let mut outcomes: Vec<bool> = Vec::new();
            for delay_us in (0..6_000).step_by(400).chain([50_000]) {
                number += 1;
                let named = |command: &str| command.replace('#', &number.to_string());
                let [pop, push, look] = commands.map(named);
                if pop.starts_with('X') {
                    let groups =
                        ["XGROUP CREATE s# g $ MKSTREAM", "XGROUP CREATE t# g $ MKSTREAM"].map(named);
                    ask(&mut cluster, &mut connections, nodes[1], &groups);
                }
                let [worker, producer] = [0, 1].map(|index| connections.connect(&cluster, nodes[index]));
                connections.send(&mut cluster, worker, &pop);
                connections.serve_for(&mut cluster, SECOND_US / 20);
                connections.send(&mut cluster, producer, &push);
                connections.serve_for(&mut cluster, delay_us);
                connections.wind_down(&mut cluster, worker);
                connections.serve(&mut cluster);
                connections.serve_for(&mut cluster, SECOND_US / 20);
                let received: String = connections.take(worker).concat();
                let is_left: bool = ask(&mut cluster, &mut connections, nodes[1], &[look]).contains("job");
                let case = format!("seed {seed}, {pop}, {delay_us} us: {received}");
                match is_left {
                    true => assert!(received.is_empty() && connections.is_closed(worker), "{case}"),
                    false => assert!(received.contains("job"), "{case}"),
                }
                outcomes.push(is_left);
            }
            assert!(outcomes.contains(&true) && outcomes.contains(&false), "{commands:?}: {outcomes:?}");
        }
    }
}

#[test]
fn a_pipeline_runs_up_to_its_first_command_that_may_block() {
    let (mut cluster, nodes) = formed(1, SETTINGS, 3);
    cluster.run(3 * SECOND_US);
    let mut connections = Connections::default();
    let worker = connections.connect(&cluster, nodes[0]);
    connections.wind_down(&mut cluster, worker);
    for command in ["RPUSH q 1 2", "XREAD STREAMS s 0", "MULTI", "BLPOP q 0", "EXEC", "BLPOP q 0", "DEL q"] {
        connections.send(&mut cluster, worker, command);
    }
    connections.serve_for(&mut cluster, SECOND_US);
    assert_eq!(connections.take(worker), [":2", "*-1", "+OK", "+QUEUED", "*1 *2 $1 q $1 1"]);
    assert!(connections.is_closed(worker));
    assert_eq!(ask(&mut cluster, &mut connections, nodes[1], &["LLEN q".to_owned()]), ":1");
}
