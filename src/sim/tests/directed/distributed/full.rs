//! Tests that full memory and full disks refuse the same commands on several slots as on one.

use super::Stage;
use ringdove_core::ids::NodeId;
use ringdove_core::mutants::Mutation;
use ringdove_sim::testing::SECOND_US;
use ringdove_store::EvictionPolicy;

const POP_THEN_ADD: &str = "EVAL return(redis.call('sadd',KEYS[2],redis.call('spop',KEYS[1]))) 2 FROM TO";
const ADD_THEN_POP: &str = "EVAL redis.call('sadd',KEYS[2],'z')redis.call('spop',KEYS[1]) 2 FROM TO";

/// Runs each command with a destination in the slot of its source, and with one in another slot, while `fill` applies to the
/// primary of the destination. Both keys take both roles, so the destination is once at the executor and once lent.
fn compare(fill: fn(&mut Stage, NodeId, bool), cases: &[(&str, &str)]) {
    let mut stage = Stage::new(1, Mutation::default());
    for (to, other, node) in [("$a", "$b", stage.a.primary), ("$b", "$a", stage.b.primary)] {
        for from in [other, &format!("{{{to}}}near")] {
            for &(command, expected) in cases {
                assert_eq!(stage.ask(&format!("DEL {from} {to}; SADD {from} x y")), ":2");
                fill(&mut stage, node, true);
                let command: String = command.replace("FROM", from).replace("TO", to);
                let reply: String = stage.ask(&command);
                assert!(reply.starts_with(expected), "{command}: {reply}");
                assert_eq!(stage.ask(&format!("EXISTS {to}")) == ":0", reply.starts_with('-'), "{command}");
                fill(&mut stage, node, false);
            }
        }
    }
}

#[test]
fn a_full_store_runs_the_commands_that_only_move_data() {
    let fill = |stage: &mut Stage, node: NodeId, is_full: bool| {
        stage.cluster.input(node, |engine, now| {
            engine.admin(now).configure(|config| {
                (config.bytes_max, config.eviction) = (is_full.into(), EvictionPolicy::NoEviction);
            });
        });
    };
    compare(
        fill,
        &[
            ("SMOVE FROM TO x", ":1"),
            ("RENAME FROM TO", "+OK"),
            ("RENAMENX FROM TO", ":1"),
            ("MULTI; SMOVE FROM TO x; SREM FROM y; EXEC", "*2 :1 :1"),
            (POP_THEN_ADD, ":1"),
            (ADD_THEN_POP, "-OOM"),
            ("COPY FROM TO", "-OOM"),
            ("MULTI; SMOVE FROM TO x; SADD TO z; EXEC", "-OOM"),
        ],
    );
}

#[test]
fn a_full_disk_refuses_a_script_that_adds_data() {
    let fill = |stage: &mut Stage, node: NodeId, is_full: bool| {
        stage.cluster.input(node, |engine, _| engine.journal().set_disk_full(is_full));
        stage.cluster.pass(SECOND_US);
    };
    compare(fill, &[("SMOVE FROM TO x", ":1"), (POP_THEN_ADD, "-MISCONF"), ("COPY FROM TO", "-MISCONF")]);
}
