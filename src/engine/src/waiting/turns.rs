//! Decides which parked operations may pass those that wait for the locks of distributed transactions.
//!
//! Each operation has a *turn*, and only waits for the earlier turns whose [footprints](Footprint) overlap with its own. A `PREPARE` takes
//! its turn by the rank of its transaction. Any other operation follows the operations that are parked when it arrives, and the transactions
//! that hold locks then.
//!
//! **Invariant:** the turns of a partition have one order, and all partitions agree on the order of two transactions. An operation whose
//! turn has come makes every later transaction give way. Every lasting wait is therefore a wait for an earlier turn, so nothing deadlocks
//! or starves.

use super::footprint::Footprint;
use super::queue::Place;
use crate::partition::primary::Rank;
use ringdove_core::ids::TableVersion;
use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;

/// The position of an operation among those of its partition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Turn {
    pub rank: Rank,
    /// Whether the operation follows the transaction of that rank, instead of belonging to it.
    follows: bool,
    pub(super) place: Place,
}

impl Turn {
    /// The earliest turn with this rank.
    fn first_of(rank: Rank) -> Turn {
        Turn { rank, follows: false, place: Place(0) }
    }
}

/// A list of operations in the order of their turns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum List {
    /// The operations that use keys.
    Keys,
    /// The operations that may use any key.
    AnyKey,
    /// The operations with this key or in this series.
    Of(u64),
}

/// An operation that has a turn.
#[derive(Debug)]
pub(crate) struct Waiter {
    pub turn: Turn,
    pub footprint: Footprint,
    /// The partition table under which the operation has last found a key locked.
    pub locked_under: Option<TableVersion>,
}

impl Waiter {
    /// The lists in which the operation has to be the first.
    fn own_lists(&self) -> impl Iterator<Item = List> {
        let Footprint { keys, series, .. } = &self.footprint;
        keys.iter().flatten().chain(series).map(|&hash| List::Of(hash))
    }

    /// The general lists that contain the operation, and the one in which no operation may precede it.
    fn general_lists(&self) -> (&'static [List], Option<List>) {
        match &self.footprint.keys {
            None => (&[List::Keys, List::AnyKey], Some(List::Keys)),
            Some(keys) if keys.is_empty() => (&[], None),
            Some(_) => (&[List::Keys], Some(List::AnyKey)),
        }
    }

    fn lists(&self) -> impl Iterator<Item = List> {
        self.own_lists().chain(self.general_lists().0.iter().copied())
    }
}

/// The turns of the operations in one queue.
#[derive(Debug, Default)]
pub(crate) struct Turns {
    waiters: BTreeMap<Place, Waiter>,
    lists: BTreeSet<(List, Turn)>,
    /// Includes every operation whose turn has come. The others are not visited, however many they are.
    candidates: BTreeSet<Turn>,
    /// The latest rank of a turn or of a lock.
    latest: Rank,
}

impl Turns {
    /// The place of the last operation that has a turn.
    pub(super) fn last_place(&self) -> Option<Place> {
        self.waiters.keys().next_back().copied()
    }

    /// Gives a turn to the operation behind the [last one](Turns::last_place). `holder` is the latest rank that holds a lock. Returns
    /// the place of an earlier `PREPARE` of the same transaction, whose attempt has ended.
    pub(super) fn insert(&mut self, place: Place, footprint: Footprint, holder: Rank) -> Option<Place> {
        self.latest = self.latest.max(holder).max(footprint.rank.unwrap_or_default());
        let turn =
            Turn { rank: footprint.rank.unwrap_or(self.latest), follows: footprint.rank.is_none(), place };
        let outdated: Option<Turn> = footprint
            .rank
            .and_then(|rank| self.from(List::Keys, Turn::first_of(rank)).next())
            .filter(|other| other.rank == turn.rank && !other.follows);
        let waiter = Waiter { turn, footprint, locked_under: None };
        self.lists.extend(waiter.lists().map(|list| (list, turn)));
        self.candidates.insert(turn);
        self.waiters.insert(place, waiter);
        outdated.map(|other| other.place)
    }

    /// Ends the turn of an operation, if it has one.
    pub(super) fn remove(&mut self, place: Place) {
        let Some(waiter) = self.waiters.remove(&place) else { return };
        waiter.lists().for_each(|list| _ = self.lists.remove(&(list, waiter.turn)));
        self.candidates.remove(&waiter.turn);
        let mut freed: Vec<Turn> = waiter.lists().filter_map(|list| self.first(list)).collect();
        let next_barrier: Option<Turn> = self.first(List::AnyKey);
        if waiter.footprint.keys.is_none() {
            let is_ahead = |turn: &Turn| next_barrier.is_none_or(|barrier| *turn < barrier);
            freed.extend(self.from(List::Keys, waiter.turn).take_while(is_ahead));
        }
        self.candidates.extend(freed);
    }

    /// The operations of a list from `turn` on.
    fn from(&self, list: List, turn: Turn) -> impl Iterator<Item = Turn> {
        self.lists.range((list, turn)..).take_while(move |(of, _)| *of == list).map(|&(_, turn)| turn)
    }

    fn first(&self, list: List) -> Option<Turn> {
        self.from(list, Turn::first_of(Rank::default())).next()
    }

    /// The first operation behind `after` whose turn has come.
    pub fn next(&mut self, after: Option<Turn>) -> Option<&mut Waiter> {
        let start: Bound<Turn> = after.map_or(Bound::Unbounded, Bound::Excluded);
        loop {
            let turn: Turn = *self.candidates.range((start, Bound::Unbounded)).next()?;
            let waiter: &Waiter = &self.waiters[&turn.place];
            let is_first = |list: List| self.first(list).is_none_or(|first| first >= turn);
            if waiter.own_lists().chain(waiter.general_lists().1).all(is_first) {
                return self.waiters.get_mut(&turn.place);
            }
            self.candidates.remove(&turn);
        }
    }

    /// The operation with this turn.
    pub fn get(&mut self, turn: Turn) -> Option<&mut Waiter> {
        self.waiters.get_mut(&turn.place)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn overlap(a: &Footprint, b: &Footprint) -> bool {
        let shares_keys = match (&a.keys, &b.keys) {
            (Some(a), Some(b)) => a.iter().any(|key| b.contains(key)),
            (Some(keys), None) | (None, Some(keys)) => !keys.is_empty(),
            (None, None) => true,
        };
        shares_keys || a.series.iter().any(|series| b.series.contains(series))
    }

    fn footprints() -> impl Strategy<Value = Footprint> {
        let keys = prop::option::weighted(0.9, prop::collection::vec(0..6_u64, 0..3));
        (keys, prop::option::of(10..13_u64), prop::option::of(0..8_u64)).prop_map(|(keys, series, ms)| {
            Footprint {
                keys: keys.map(Into::into),
                series: series.into_iter().collect(),
                rank: ms.map(|began_ms| Rank { began_ms, lot: 0 }),
                writes: true,
            }
        })
    }

    proptest! {
        #[test]
        fn a_turn_has_come_exactly_if_no_earlier_turn_overlaps(
            steps in prop::collection::vec((footprints(), prop::option::of(0..8_usize)), 1..60),
        ) {
            let mut turns = Turns::default();
            for (place, (footprint, removed)) in (1..).zip(steps) {
                turns.insert(Place(place), footprint, Rank::default());
                if let Some(&place) = removed.and_then(|at| turns.waiters.keys().nth(at)) {
                    turns.remove(place);
                }
                let all = || turns.waiters.values();
                let is_free = |it: &&Waiter| !all().any(|other| other.turn < it.turn && overlap(&other.footprint, &it.footprint));
                let expected: BTreeSet<Turn> = all().filter(is_free).map(|it| it.turn).collect();
                let ordinary: Vec<Turn> = all().map(|it| it.turn).filter(|turn| turn.follows).collect();
                prop_assert!(ordinary.is_sorted());
                let mut found = BTreeSet::new();
                while let Some(waiter) = turns.next(found.last().copied()) {
                    found.insert(waiter.turn);
                }
                prop_assert_eq!(found, expected);
            }
        }
    }
}
