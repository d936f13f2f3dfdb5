//! Runs several scenarios at once, as they mostly wait.

use super::scenarios::Scenario;
use super::trial::{self, Options, Verdict};
use std::collections::VecDeque;
use std::sync::{Mutex, PoisonError, mpsc};

/// Runs all of `runs`, at most `at_once` at the same time, and passes each verdict to `take` as
/// soon as it is known.
pub fn run(
    runs: Vec<(&'static Scenario, u32)>,
    at_once: usize,
    options: &Options,
    mut take: impl FnMut(Verdict),
) {
    let waiting = Mutex::new(VecDeque::from(runs));
    let next = || waiting.lock().unwrap_or_else(PoisonError::into_inner).pop_front();
    let (verdicts, results) = mpsc::channel();
    std::thread::scope(|scope| {
        for _ in 0..at_once.max(1) {
            let verdicts = verdicts.clone();
            scope.spawn(move || {
                while let Some((scenario, number)) = next() {
                    // The receiver lives until all senders are gone.
                    let _sent = verdicts.send(trial::run(scenario, number, options));
                }
            });
        }
        drop(verdicts);
        results.iter().for_each(&mut take);
    });
}
