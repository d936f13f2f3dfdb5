//! Runs several scenarios at once, as they mostly wait.

use crate::faults::report::Report;
use crate::faults::rows::Row;
use crate::faults::stage::{self, Settings};
use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError, mpsc};

/// Runs all of `runs`, at most `at_once` at the same time, and passes each report to `take` as
/// soon as it is known.
pub fn run(
    runs: Vec<(&'static Row, u32)>,
    at_once: usize,
    settings: &Settings,
    mut take: impl FnMut(Report),
) {
    let waiting = Mutex::new(VecDeque::from(runs));
    let next = || waiting.lock().unwrap_or_else(PoisonError::into_inner).pop_front();
    let (reports, results) = mpsc::channel();
    std::thread::scope(|scope| {
        for _ in 0..at_once.max(1) {
            let reports = reports.clone();
            scope.spawn(move || {
                while let Some((scenario, number)) = next() {
                    // The receiver lives until all senders are gone.
                    let _sent = reports.send(stage::run(scenario, number, settings));
                }
            });
        }
        drop(reports);
        results.iter().for_each(&mut take);
    });
}
