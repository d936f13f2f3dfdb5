//! Tests the commands that libraries send when they connect, at nodes that do not serve.

use crate::disks::{cluster, empty_cluster, node_spec};
use ringdove_commands::command::parse_acl_file;
use ringdove_core::clients::ConnectionId;
use ringdove_core::ids::{Level, NodeId};
use ringdove_core::mutants::Mutation;
use ringdove_sim::cluster::Cluster;
use ringdove_sim::testing::{SECOND_US, whole};
use ringdove_sim::workload::Connections;

/// Each of these commands has one reply.
const HANDSHAKE: [&str; 18] = [
    "HELLO 3",
    "CLIENT SETNAME worker",
    "CLIENT SETINFO LIB-NAME test",
    "CLIENT NO-EVICT on",
    "CLIENT NO-TOUCH on",
    "CLIENT ID",
    "READONLY",
    "CONFIG GET maxmemory",
    "COMMAND INFO get",
    "INFO server",
    "SELECT 1",
    "CLIENT TRACKING on",
    "SUBSCRIBE news",
    "PSUBSCRIBE news*",
    "SSUBSCRIBE news",
    "MULTI",
    "DISCARD",
    "UNWATCH",
];

struct Stage {
    cluster: Cluster,
    connections: Connections,
}

impl Stage {
    fn new(cluster: Cluster) -> Stage {
        Stage { cluster, connections: Connections::default() }
    }

    /// Connects a client, which sends these commands at once.
    fn client(&mut self, node: NodeId, commands: &[&str]) -> ConnectionId {
        let id = self.connections.connect(&self.cluster, node);
        commands.iter().for_each(|command| self.connections.send(&mut self.cluster, id, command));
        id
    }

    /// Sends further commands, and returns the replies that arrive within three seconds.
    fn ask(&mut self, id: ConnectionId, commands: &[&str]) -> Vec<String> {
        self.connections.follow_users(&mut self.cluster);
        commands.iter().for_each(|command| self.connections.send(&mut self.cluster, id, command));
        self.connections.serve(&mut self.cluster);
        self.connections.serve_for(&mut self.cluster, 3 * SECOND_US);
        let mut replies: Vec<String> = self.connections.take(id);
        // A node that joins invalidates all keys.
        replies.retain(|reply| reply != ">2 $10 invalidate _");
        replies
    }

    fn expect_handshake(&mut self, id: ConnectionId) {
        let replies = self.ask(id, &[]);
        assert!(replies.iter().all(|reply| !reply.starts_with('-')), "{replies:?}");
        assert_eq!(replies.len(), HANDSHAKE.len(), "{replies:?}");
    }

    fn settle(&mut self) {
        assert!(self.cluster.run_until(60 * SECOND_US, whole), "{:?}", self.cluster.agreed());
        self.cluster.run(3 * SECOND_US);
    }
}

/// A pair of which only one node has returned from a power cut, after `commands` have run.
fn lone_returner(commands: &[&str]) -> (Stage, NodeId) {
    let (cluster, nodes) = cluster(1, 2);
    let mut stage = Stage::new(cluster);
    stage.settle();
    let admin = stage.client(nodes[0], &[]);
    assert_eq!(stage.ask(admin, commands), vec!["+OK"; commands.len()]);
    stage.connections.close(&mut stage.cluster, admin);
    nodes.iter().for_each(|&node| stage.cluster.cut_power(node));
    let node = stage.cluster.start_on(node_spec(0));
    stage.cluster.run(SECOND_US);
    assert_eq!(stage.cluster.engine(node).table().incarnation.0, 0);
    (stage, node)
}

#[test]
fn a_handshake_succeeds_at_a_node_that_waits_for_its_cluster() {
    let (mut stage, node) = lone_returner(&[]);
    let client = stage.client(node, &HANDSHAKE);
    stage.expect_handshake(client);
    let planned = ["MULTI", "SELECT 2", "SET b 2", "EXEC"];
    let (planner, watcher) = (stage.client(node, &planned), stage.client(node, &["WATCH a b"]));
    let refusal = stage.ask(client, &["SET a 1"]);
    assert!(refusal[0].starts_with("-LOADING"), "{refusal:?}");

    let other = stage.cluster.start_on(node_spec(1));
    stage.settle();
    assert_eq!(stage.ask(client, &["SET a 1"]), ["+OK"]);
    assert_eq!(stage.ask(client, &["GET a"]), ["$1 1"]);
    assert_eq!(stage.ask(planner, &[]), ["+OK", "+QUEUED", "+QUEUED", "*2 +OK +OK"]);
    assert_eq!(stage.ask(watcher, &[]), ["+OK"]);
    let reader = stage.client(other, &[]);
    let replies =
        stage.ask(reader, &["EXISTS a b", "SELECT 2", "GET b", "SELECT 1", "DEL a", "PUBLISH news 1"]);
    assert_eq!(replies, [":0", "+OK", "$1 2", "+OK", ":1", ":2"]);
    let pushes = stage.ask(client, &[]);
    assert!(pushes.iter().any(|push| push.contains("invalidate")), "{pushes:?}");
}

#[test]
fn a_handshake_succeeds_at_a_node_that_is_cut_off() {
    let (mut cluster, nodes) = cluster(2, 3);
    nodes[1..].iter().for_each(|&node| cluster.crash(node));
    cluster.run(10 * SECOND_US);
    let mut stage = Stage::new(cluster);
    let client = stage.client(nodes[0], &HANDSHAKE);
    stage.expect_handshake(client);
}

#[test]
fn a_login_waits_for_the_users() {
    let (mut stage, node) = lone_returner(&["ACL SETUSER app on >pw ~* &* +@all"]);
    let pipelines: [&[&str]; 3] = [
        &["AUTH app pw", "SELECT 1", "SET a 1", "ACL WHOAMI"],
        &["HELLO 2 AUTH app pw SETNAME early", "ACL WHOAMI"],
        &["AUTH app wrong"],
    ];
    let clients = pipelines.map(|commands| stage.client(node, commands));
    let anonymous = stage.client(node, &HANDSHAKE);
    assert!(clients.iter().all(|&client| stage.ask(client, &[]).is_empty()));

    stage.cluster.start_on(node_spec(1));
    stage.settle();
    assert_eq!(stage.ask(clients[0], &[]), ["+OK", "+OK", "+OK", "$3 app"]);
    assert_eq!(stage.ask(clients[1], &["EXISTS a"])[1..], ["$3 app", ":0"]);
    assert!(stage.ask(clients[2], &[])[0].starts_with("-WRONGPASS"));
    stage.expect_handshake(anonymous);
}

#[test]
fn an_early_select_does_not_evade_the_permissions() {
    let only = |database| format!("user default on nopass ~* +@all -select +select|{database}");
    let none = "user default on nopass ~* +@all -select";
    for (default, is_allowed) in
        [("user default off", false), (none, false), (&only(5), false), (&only(1), true)]
    {
        let mut stage = Stage::new(empty_cluster(3, 2, Mutation::default()));
        let node = stage.cluster.start_on(node_spec(0));
        let users = parse_acl_file(default.as_bytes()).unwrap();
        stage.cluster.input(node, |engine, now| engine.admin(now).set_acl_file(users));
        let client = stage.client(node, &["SELECT 1"]);
        assert_eq!(stage.connections.take(client), ["+OK"]);
        stage.settle();
        assert_eq!(stage.ask(client, &["GET a"]).len(), usize::from(is_allowed), "{default}");
        assert_eq!(stage.connections.is_closed(client), !is_allowed, "{default}");
    }
}

#[test]
fn no_write_reaches_database_0_in_a_cluster_without_databases() {
    let mut stage = Stage::new(empty_cluster(4, 2, Mutation::default()));
    stage.cluster.level_max = Level::FIRST;
    stage.cluster.start_on(node_spec(0));
    stage.settle();
    stage.cluster.level_max = Level::NEWEST;
    let node = stage.cluster.start_on(node_spec(1));
    let early = stage.client(node, &["SELECT 1"]);
    stage.settle();
    let late = stage.client(node, &["SELECT 1"]);
    let refusal = "-ERR database 0 is the only one until all nodes have been upgraded";
    for client in [early, late] {
        let replies = stage.ask(client, &["SET a 1", "MULTI", "SET a 1", "DISCARD", "SELECT 0", "EXISTS a"]);
        assert_eq!(replies, ["+OK", refusal, "+OK", refusal, "+OK", "+OK", ":0"]);
    }
}
