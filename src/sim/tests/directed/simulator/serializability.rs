//! Strictly serializable histories are accepted, and others are rejected.

use ringdove_sim::serializability::{Access, Accesses, Element, History, TransactionId};

fn read(key: &str, elements: &[Element]) -> (String, Access) {
    (key.to_owned(), Access::Read(elements.to_vec()))
}

fn append(key: &str, element: Element, at: impl Into<Option<usize>>) -> (String, Access) {
    (key.to_owned(), Access::Append(element, at.into()))
}

/// Adds transactions that overlap in time, and commit.
fn overlap<const N: usize>(history: &mut History, all: [Accesses; N]) {
    let begun = all.map(|accesses| (history.invoke(Vec::new(), None, 0), accesses));
    begun.into_iter().for_each(|(id, accesses)| history.committed(id, accesses));
}

fn concurrent<const N: usize>(all: [Accesses; N]) -> Result<(), String> {
    let mut history = History::default();
    overlap(&mut history, all);
    history.check()
}

/// Checks transactions that run one after the other, after one with these appends that stays in doubt.
fn serial<const N: usize>(in_doubt: Accesses, all: [Accesses; N]) -> Result<(), String> {
    let mut history = History::default();
    history.invoke(in_doubt, None, 0);
    all.into_iter().for_each(|accesses| overlap(&mut history, [accesses]));
    history.check()
}

#[track_caller]
fn fails_with(result: Result<(), String>, text: &str) {
    assert!(result.as_ref().is_err_and(|error| error.contains(text)), "{result:?}");
}

#[test]
fn cycles_of_reads_and_writes_are_found() {
    let both = || vec![append("a", 1, 0), append("b", 2, 0)];
    assert_eq!(concurrent([both(), vec![read("a", &[1]), read("b", &[2])], vec![read("a", &[])]]), Ok(()));
    fails_with(concurrent([both(), vec![read("a", &[1]), read("b", &[])]]), "WriteRead");
    let crossed = [vec![append("a", 1, 0), append("b", 2, 1)], vec![append("a", 3, 1), append("b", 4, 0)]];
    fails_with(concurrent(crossed), "WriteWrite");
    let skewed = [vec![read("a", &[]), append("b", 1, 0)], vec![read("b", &[]), append("a", 2, 0)]];
    fails_with(concurrent(skewed), "ReadWrite");
}

#[test]
fn a_stale_read_violates_only_real_time() {
    let all = || [vec![append("a", 1, 0)], vec![read("b", &[])], vec![read("a", &[])]];
    assert_eq!(concurrent(all()), Ok(()));
    fails_with(serial(Vec::new(), all()), "RealTime");
}

#[test]
fn a_transaction_in_doubt_takes_effect_wholly_at_any_time_or_never() {
    let doubt = || vec![append("a", 1, None), append("b", 2, None)];
    let reads = |a: &[Element], b: &[Element]| [vec![read("a", a)], vec![read("b", b)]];
    assert_eq!(serial(doubt(), reads(&[], &[])), Ok(()));
    assert_eq!(serial(doubt(), reads(&[], &[2])), Ok(()));
    fails_with(serial(doubt(), reads(&[1], &[])), "cycle");
}

#[test]
fn lost_doubled_and_refused_appends_are_found() {
    fails_with(concurrent([vec![append("a", 1, 0)], vec![append("a", 2, 0)]]), "both 1 and 2");
    fails_with(concurrent([vec![append("a", 1, 0)], vec![read("a", &[1, 1])]]), "two indexes");
    let mut history = History::default();
    let id: TransactionId = history.invoke(vec![append("a", 1, None)], None, 0);
    overlap(&mut history, [vec![read("a", &[1])]]);
    assert_eq!(history.check(), Ok(()));
    history.refused(id);
    fails_with(history.check(), "refused");
}

#[test]
fn a_pipeline_keeps_its_order() {
    let mut history = History::default();
    let first: TransactionId = history.invoke(Vec::new(), None, 0);
    let second: TransactionId = history.invoke(Vec::new(), Some(first), 0);
    history.committed(first, vec![append("a", 1, 0)]);
    history.committed(second, vec![read("a", &[])]);
    fails_with(history.check(), "Pipeline");
}
