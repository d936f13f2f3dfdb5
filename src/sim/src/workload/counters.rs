//! Counters: every acknowledged increment counts once, and every increment in doubt at most once.
//!
//! An increment is *in doubt* if its client never learned the outcome.

use crate::branches::Mark;
use ringdove_core::ids::Incarnation;
use std::collections::BTreeSet;

/// A counter's increments.
#[derive(Debug, Default)]
pub(super) struct Counter {
    pub(super) acknowledged: Vec<Mark>,
    pub(super) in_doubt: u64,
    seen: BTreeSet<(Incarnation, i64)>,
}

impl Counter {
    /// Records an acknowledged increment. Fails if another increment returned the same `value` in the same incarnation
    /// (generation) of the cluster.
    pub(super) fn acknowledged(&mut self, key: &str, value: i64, mark: Mark) -> Result<(), String> {
        self.acknowledged.push(mark);
        match self.seen.insert((mark.incarnation, value)) {
            true => Ok(()),
            false => Err(format!("{key} was incremented to {value} twice")),
        }
    }

    /// Checks the final value of the counter. It must include every acknowledged increment for which `counts` returns
    /// true, and may include the other increments.
    pub(super) fn check(&self, key: &str, value: u64, counts: impl Fn(&Mark) -> bool) -> Result<(), String> {
        let acknowledged = self.acknowledged.iter().filter(|mark| counts(mark)).count() as u64;
        let in_doubt = self.in_doubt + self.acknowledged.len() as u64 - acknowledged;
        match (acknowledged..=acknowledged + in_doubt).contains(&value) {
            true => Ok(()),
            false => Err(format!("{key} is {value}; acknowledged {acknowledged}, in doubt {in_doubt}")),
        }
    }
}
