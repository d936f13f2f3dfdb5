//! Blocking pops and moves on keys of several slots.

use super::{HOP_US, Stage};
use crate::mutants::catches;
use ringdove_core::clients::ConnectionId;
use ringdove_core::mutants::{Mutant, Mutation};
use ringdove_sim::testing::SECOND_US;

/// Each command waits for `$b`. After it has been served, `$a` has this length.
const POPS: [(&str, &str); 2] = [("BLPOP $a $b 0", ":0"), ("BLMOVE $b $a LEFT RIGHT 0", ":1")];

#[test]
fn a_pop_keeps_waiting_across_a_failover_and_takes_one_element() {
    for ((pop, moved), kills_source) in POPS.into_iter().flat_map(|pop| [(pop, false), (pop, true)]) {
        let mut stage = Stage::new(1, Mutation::default());
        let client: ConnectionId = stage.cluster.send(stage.entry, pop);
        stage.cluster.pass(SECOND_US);
        stage.cluster.crash(if kills_source { stage.b.primary } else { stage.a.primary });
        stage.finish_transactions();
        assert_eq!(stage.cluster.last_reply(client), None, "{pop}");
        assert_eq!(stage.ask("RPUSH $b x y"), ":2");
        let reply: String = stage.cluster.wait_last(client);
        assert!(reply.ends_with("$1 x"), "{pop}: {reply}");
        stage.finish_transactions();
        assert_eq!(
            (stage.ask("LRANGE $b 0 -1"), stage.ask("LLEN $a")),
            ("*1 $1 y".into(), moved.into()),
            "{pop}"
        );
    }
}

#[test]
fn nothing_is_popped_for_a_client_that_has_gone() {
    for ((pop, _), kills_node) in POPS.into_iter().flat_map(|pop| [(pop, false), (pop, true)]) {
        let mut stage = Stage::new(1, Mutation::default());
        let client: ConnectionId = stage.cluster.send(stage.entry, pop);
        stage.cluster.pass(SECOND_US);
        match kills_node {
            true => stage.cluster.crash(stage.entry),
            false => stage.cluster.close(client),
        }
        stage.entry = stage.b.primary;
        assert_eq!(stage.ask("RPUSH $b x"), ":1");
        stage.cluster.pass(SECOND_US);
        stage.finish_transactions();
        assert_eq!((stage.ask("LLEN $b"), stage.ask("LLEN $a")), (":1".into(), ":0".into()), "{pop}");
    }
}

#[test]
fn a_pop_is_served_as_soon_as_its_key_is_unlocked() {
    catches(Mutant::AbortWakesNoPop, pop_locked_key);
}

/// For some delay, a transaction locks the key after the push and before the pop's node has confirmed that its client
/// still waits. The transaction has no effects, so it ends with ABORT or RELEASE.
fn pop_locked_key(seed: u64, mutation: Mutation) -> bool {
    let mut stage = Stage::new(seed, mutation);
    for (delay, command) in (0..10).flat_map(|delay| [(delay, "LPOP"), (delay, "LLEN")]) {
        let client: ConnectionId = stage.cluster.send(stage.entry, "BLPOP $b 0");
        stage.cluster.pass(SECOND_US);
        stage.cluster.send(stage.entry, &format!("MULTI; {command} $a; LLEN $b; EXEC"));
        stage.cluster.pass(delay * HOP_US / 2);
        stage.cluster.send(stage.b.primary, "RPUSH $b x");
        stage.cluster.pass(30 * HOP_US);
        let Some(reply) = stage.cluster.last_reply(client) else { return false };
        assert!(reply.ends_with("$1 x"), "{reply} after {delay} half hops");
    }
    true
}
