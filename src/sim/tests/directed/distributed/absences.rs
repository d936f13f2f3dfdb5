//! Tests that WATCH notices a missing key that is created and deleted again.

use super::Stage;
use crate::mutants::catches;
use ringdove_core::mutants::{Mutant, Mutation};
use ringdove_sim::testing::SECOND_US;

/// Transactions on one slot, with a script, and on several slots.
const TRANSACTIONS: [&str; 3] = [
    "MULTI; INCR {$b}n; EXEC",
    "MULTI; EVAL return(redis.call('INCR',KEYS[1])) 1 {$b}n; EXEC",
    "MULTI; INCR $a; EXEC",
];

/// Watches `$b`, lets `meanwhile` act, and returns whether the transaction has run.
fn runs_after(stage: &mut Stage, transaction: &str, meanwhile: impl FnOnce(&mut Stage)) -> bool {
    let client = stage.cluster.open(stage.a.primary);
    assert_eq!(stage.cluster.ask_on(client, "WATCH $b; EXISTS $b"), ["+OK", ":0"]);
    meanwhile(stage);
    let reply: String = stage.cluster.ask_on(client, transaction).pop().expect("a reply");
    assert!(reply == "*-1" || reply.starts_with("*1 :"), "{reply}");
    reply != "*-1"
}

#[test]
fn a_key_that_came_and_went_aborts_the_transaction() {
    catches(Mutant::KeepAbsence, |seed, mutation| {
        let mut stage = Stage::new(seed, mutation);
        let changes = [
            "SET $b 1; DEL $b",
            "SET $b 1 PX 10",
            "MSET $b 1 other 1; DEL other $b",
            "RPUSH $b 1; FLUSHALL",
            "EVAL redis.call('SET',KEYS[1],1)redis.call('DEL',KEYS[1]) 1 $b",
            "SET $b 1; DEL $b; WATCH $b",
        ];
        changes.into_iter().zip(TRANSACTIONS.into_iter().cycle()).all(|(change, transaction)| {
            !runs_after(&mut stage, transaction, |stage| {
                stage.ask(change);
                stage.cluster.pass(SECOND_US / 10);
            })
        })
    });
}

#[test]
fn other_keys_and_other_watchers_abort_nothing() {
    let mut stage = Stage::new(1, Mutation::default());
    let others: String =
        (0..500).map(|number| format!("SET {{$b}}{number} 1; DEL {{$b}}{number}; ")).collect();
    for transaction in TRANSACTIONS {
        // WATCH itself deletes the key, which has just expired.
        stage.cluster.ask(stage.b.primary, "SET $b 1 PX 3");
        assert!(runs_after(&mut stage, transaction, |stage| drop(
            stage.ask(&format!("{others}DEL $b; WATCH $b"))
        )));
    }
}

#[test]
fn a_new_primary_does_not_know_that_the_key_has_stayed_missing() {
    let mut stage = Stage::new(1, Mutation::default());
    assert!(!runs_after(&mut stage, TRANSACTIONS[0], |stage| {
        stage.hand_over_b();
        stage.cluster.ask(stage.a.primary, "SET $b 1; DEL $b");
    }));
    assert!(runs_after(&mut stage, TRANSACTIONS[0], |_| {}));
}
