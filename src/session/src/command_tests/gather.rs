//! Commands that are split into parts.

use crate::testing::{TestNode, script_on, sent};
use std::collections::BTreeSet;

#[test]
fn commands_without_keys_ask_only_the_partition_of_a_database_that_is_kept_together() {
    let mut node = TestNode::new(16);
    let mut connection = node.connect();
    script_on(
        &mut node,
        &mut connection,
        "
        SET k 0 => +OK
        SELECT 3 => +OK
        SET k 1 => +OK
        RANDOMKEY => $1 k
        DBSIZE => :1
        ",
    );
    for (command, asked) in [("DBSIZE", 1), ("KEYS *", 1), ("SCAN 0 COUNT 100", 1), ("FLUSHDB", 1)] {
        node.deferring = true;
        connection.receive(format!("{command}\r\n").as_bytes(), &mut node);
        assert_eq!(node.waiting.len(), asked, "{command}");
        node.deferring = false;
        (0..asked).for_each(|_| node.release(0, &mut connection));
        assert!(!sent(&mut connection).starts_with('-'));
    }
    script_on(
        &mut node,
        &mut connection,
        "
        DBSIZE => :0
        SELECT 0 => +OK
        DBSIZE => :1
        SELECT 3 => +OK
        SET k 1 => +OK
        FLUSHALL => +OK
        DBSIZE => :0
        SELECT 0 => +OK
        DBSIZE => :0
        ",
    );
}

/// A node with the default number of partitions, and with the keys `k0`, `k1` and so on.
fn node_with(keys: usize) -> TestNode {
    let mut node = TestNode::new(256);
    add_keys(&mut node, "k", keys);
    node
}

fn add_keys(node: &mut TestNode, prefix: &str, count: usize) {
    let mut connection = node.connect();
    for number in 0..count {
        script_on(node, &mut connection, &format!("SET {prefix}{number} v => +OK"));
    }
}

/// What commands cost if all partitions are at other nodes.
#[derive(Debug, Default)]
struct Cost {
    commands: usize,
    round_trips: usize,
    parts: usize,
    /// The keys in the replies of the parts.
    fetched: usize,
}

impl Cost {
    /// Runs a command, and returns its reply.
    fn add(&mut self, node: &mut TestNode, command: &str) -> String {
        let mut connection = node.connect();
        node.deferring = true;
        connection.receive(format!("{command}\r\n").as_bytes(), node);
        self.commands += 1;
        while !node.waiting.is_empty() {
            self.round_trips += 1;
            for (op_id, reply) in std::mem::take(&mut node.waiting).into_iter().rev() {
                self.parts += 1;
                self.fetched += reply.iter().filter(|&&byte| byte == b'k').count();
                connection.complete(op_id, &reply, node);
            }
        }
        node.deferring = false;
        sent(&mut connection)
    }
}

/// Scans to the end, and checks that this finds `keys` keys once each, in bounded pages. Returns the highest cursor too.
fn full_scan(node: &mut TestNode, count: usize, pattern: &str, keys: usize) -> (Cost, u64) {
    let (mut cost, mut found, mut cursor, mut highest) = (Cost::default(), BTreeSet::new(), 0, 0);
    while cursor != 0 || cost.commands == 0 {
        let reply: String = cost.add(node, &format!("SCAN {cursor} MATCH {pattern} COUNT {count}"));
        cursor = reply.split(' ').nth(2).and_then(|word| word.parse().ok()).expect("a cursor");
        highest = highest.max(cursor);
        let page: Vec<&str> = reply.split(' ').filter(|word| word.contains('k')).collect();
        assert!(page.len() < 2 * count && (page.len() >= count || cursor == 0 || pattern != "*"), "{reply}");
        assert!(page.into_iter().all(|key| found.insert(key.to_owned())));
    }
    assert_eq!(found.len(), keys);
    (cost, highest)
}

#[test]
fn a_page_of_a_scan_takes_about_one_round_trip_and_wastes_little_work() {
    for keys in [0, 20, 300, 2_000, 20_000] {
        let mut node: TestNode = node_with(keys);
        for count in [10, 100, 1_000, 100_000] {
            let (cost, _) = full_scan(&mut node, count, "*", keys);
            let case: String = format!("{keys} keys with COUNT {count}: {cost:?}");
            assert!(cost.round_trips <= keys / count * 6 / 5 + 3, "{case}");
            assert!(cost.fetched <= 2 * keys && cost.parts <= 3 * 256 + 2 * cost.commands, "{case}");
        }
    }
    let (cost, _) = full_scan(&mut node_with(2_000), 1_000, "k1*", 1_111);
    assert!(cost.round_trips <= 4, "{cost:?}");
}

/// Each of the 31 partitions that are fuller than expected may cost further round trips.
#[test]
fn a_scan_adapts_to_partitions_of_very_different_sizes() {
    let mut node: TestNode = node_with(200);
    add_keys(&mut node, "{group}k", 5_000);
    (0..30).for_each(|tag| add_keys(&mut node, &format!("{{{tag}}}k"), 100));
    for count in [10, 100, 1_000] {
        let (cost, _) = full_scan(&mut node, count, "*", 8_200);
        assert!(cost.round_trips <= 8_200 / count + 2 * 31 && cost.fetched <= 2 * 8_200, "{count}: {cost:?}");
    }
}

#[test]
fn randomkey_searches_a_sparse_keyspace_in_few_round_trips() {
    for (keys, reply, round_trips_max) in [(0, "$-1", 3), (1, "$2 k0", 3), (3_000, "$", 1)] {
        let mut cost = Cost::default();
        assert!(cost.add(&mut node_with(keys), "RANDOMKEY").starts_with(reply));
        assert!(cost.round_trips <= round_trips_max, "{keys} keys: {cost:?}");
    }
    let mut cost = Cost::default();
    cost.add(&mut node_with(0), "SELECT 1\r\nRANDOMKEY\r\nRANDOMKEY\r\nRANDOMKEY");
    assert_eq!(cost.round_trips, 1, "one partition holds the database");
}
