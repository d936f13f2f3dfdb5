//! Commands that are split into parts.

use crate::testing::{TestNode, script_on, sent};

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
