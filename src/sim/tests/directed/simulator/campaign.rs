//! A campaign fails if one of its checkers has judged nothing.

use ringdove_sim::campaign::{Campaign, Report, SEEDS_FOR_ALL_CHECKERS};
use ringdove_sim::cases::Checker;

#[test]
fn a_checker_that_has_only_excused_its_cases_fails_a_large_campaign() {
    let mut report = Report { runs: SEEDS_FOR_ALL_CHECKERS, ..Report::default() };
    for checker in Checker::ALL {
        report.totals.cases.add(checker, u64::from(checker != Checker::Locks), 7);
    }
    report.silent = Campaign::default().silent_checkers(&report);
    assert_eq!(report.silent, [Checker::Locks]);
    assert!(!report.has_passed());
    assert!(report.to_string().contains("the checker Locks has judged no grants of locks"), "{report}");

    let drills = Campaign { only_drills: true, ..Campaign::default() };
    assert_eq!(drills.silent_checkers(&report), []);
    report.runs -= 1;
    assert_eq!(Campaign::default().silent_checkers(&report), []);
}
