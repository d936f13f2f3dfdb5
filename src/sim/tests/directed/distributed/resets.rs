//! Tests scripts that list the keys of all slots and delete them.

use super::Stage;
use crate::mutants::catches;
use ringdove_core::ids::Level;
use ringdove_core::mutants::{Mutant, Mutation};
use ringdove_sim::testing::{FrontEnd, SECOND_US, at_level};

/// Deletes the keys that match each of its arguments, and returns their number. Tabs stand for spaces.
const RESET: &str = "EVAL local\tn=0\tfor\t_,p\tin\tipairs(ARGV)do\tfor\t_,k\tin\tipairs(redis.call('KEYS',p))do\tn=n+redis.call('DEL',k)end\tend\treturn\tn";

fn fill(stage: &mut Stage) {
    let pairs: String = (0..60).map(|number| format!(" limit:{number} {number} lock:{number} 1")).collect();
    assert_eq!(stage.ask(&format!("MSET kept 1{pairs}")), "+OK");
}

#[test]
fn a_script_deletes_the_keys_that_it_has_listed() {
    let mut stage = Stage::new(1, Mutation::default());
    stage.cluster.front_end = FrontEnd::Calls;
    // Some of these nodes run the script themselves, and the others forward it.
    for (node, keys) in stage.cluster.live().into_iter().flat_map(|node| [(node, "0"), (node, "1 limit:*")]) {
        fill(&mut stage);
        assert_eq!(stage.cluster.ask(node, &format!("{RESET} {keys} limit:* none* lock:1?")), ":70");
        assert_eq!(stage.cluster.call(node, &format!("{RESET} {keys} lock:*")), ":50");
        assert_eq!(stage.ask("KEYS *"), "*1 $4 kept");
    }
    stage.cluster.pass(SECOND_US);
    assert!(stage.cluster.live().iter().all(|&node| stage.cluster.engine(node).misfits().is_empty()));
    stage.finish_transactions();
}

#[test]
fn a_reset_copies_the_values_only_if_its_script_reads_them() {
    let mut stage = Stage::new(1, Mutation::default());
    fill(&mut stage);
    let script = "EVAL for\t_,k\tin\tipairs(redis.call('KEYS','limit:*'))do\tif\tredis.call('GET',k)+0>9\tthen\tredis.call('UNLINK',k)end\tend\treturn#redis.call('KEYS','limit:*') 0";
    assert_eq!(stage.ask(script), ":10");
    (0..20)
        .for_each(|number| assert_eq!(stage.ask(&format!("SETRANGE large:{number} 1048575 x")), ":1048576"));
    assert_eq!(stage.ask(&format!("{RESET} 0 large:*")), ":20");
}

#[test]
fn a_script_that_lists_all_slots_may_write_nothing_else() {
    catches(Mutant::CommitAnyReset, |seed, mutation| {
        let mut stage = Stage::new(seed, mutation);
        fill(&mut stage);
        let writes = ["'SET',KEYS[1],2", "'DEL',KEYS[1]", "'EXPIRE','limit:1',9"];
        writes.into_iter().all(|write| {
            let script =
                format!("EVAL redis.call('DEL',redis.call('KEYS','limit:*')[1])redis.call({write}) 1 kept");
            stage.ask(&script).starts_with("-CROSSSLOT")
        }) && stage.ask("DBSIZE") == ":121"
    });
}

#[test]
fn a_reset_keeps_its_place_among_the_commands_of_its_connection() {
    let mut stage = Stage::new(1, Mutation::default());
    let pipeline: String = format!("SET limit:1 1; {RESET} 1 $b limit:*; SET limit:2 1");
    // The partition refuses the script at once, so the later command waits.
    assert_eq!(stage.cluster.ask_all(stage.b.primary, &pipeline), ["+OK", ":1", "+OK"]);
    // At another node, the later command has begun before the refusal arrives.
    assert!(stage.cluster.ask_all(stage.a.primary, &pipeline)[1].starts_with("-CROSSSLOT"));
    assert_eq!(stage.ask("DBSIZE"), ":2");
}

#[test]
fn no_script_lists_all_slots_at_level_7() {
    let mut stage = Stage::configured(1, at_level(Level::OLDEST), |_| {});
    assert!(stage.ask(&format!("{RESET} 0 limit:*")).starts_with("-CROSSSLOT"));
}
