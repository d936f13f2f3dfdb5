//! An eviction explains one missing value of its own key, and nothing else.

use ringdove_sim::linearizability::{History, Op, Outcome};

/// Whether these reads of a field of the key `hash`, after a write at time 10, are linearizable with these evictions.
fn explains(reads: &[(u64, Option<&'static str>)], evicted: &str, times_us: &[u64]) -> bool {
    let mut history = History::default();
    let write = history.invoke(1, "hash at field".into(), Op::Set("v".into()), 10);
    history.answered(write, Outcome::Done, 11);
    for &(at_us, value) in reads {
        let read = history.invoke(1, "hash at field".into(), Op::Get, at_us);
        history.answered(read, Outcome::Value(value.map(Into::into)), at_us + 1);
    }
    history.add_evictions(&|key| if key == evicted { times_us.to_vec() } else { Vec::new() });
    history.check(1_000).is_ok()
}

#[test]
fn an_eviction_explains_no_loss_of_a_later_write() {
    let is_explained = |evicted_us: u64| {
        let mut history = History::default();
        for (at_us, value) in [(10, "first"), (40, "second")] {
            let write = history.invoke(1, "key".into(), Op::Set(value.into()), at_us);
            history.answered(write, Outcome::Done, at_us + 5);
        }
        let read = history.invoke(1, "key".into(), Op::Get, 50);
        history.answered(read, Outcome::Value(None), 51);
        history.add_evictions(&|_| vec![evicted_us]);
        history.check(1_000).is_ok()
    };
    assert!(!is_explained(30));
    assert!(is_explained(42));
}

#[test]
fn an_eviction_is_a_delete_in_doubt() {
    assert!(explains(&[(20, Some("v")), (40, None)], "hash", &[30]));
    assert!(explains(&[(40, Some("v"))], "hash", &[30]), "a failover may undo the eviction");
    assert!(!explains(&[(40, None)], "other", &[30]));
    assert!(!explains(&[(20, None)], "hash", &[30]), "the key is missing before its eviction");
    assert!(!explains(&[(40, None)], "hash", &[5]), "the eviction precedes the write");
    assert!(!explains(&[(40, None), (50, Some("v"))], "hash", &[30]), "the evicted value returns");
}
