//! Finds the differences between a standby and its source: in the keys, the users, the stored settings and the time.
//!
//! A partition has no digest while a transaction or a script is in progress there, so a busy source may never have one as a whole.
//! The digests are therefore compared by *ranges*: the partitions of the cluster that has fewer. A round ends when each range has
//! been equal at some cut. Clusters with different key groups have only one range.

use ringdove_core::observer::{Cut, Definitions};

/// The time between the end of a round and the next one.
const PAUSE_MS: u64 = 5_000;
/// A standby's time may be this far ahead of its source's. Times to live are only exact to the second.
const LEAD_MS_MAX: u64 = 1_000;
/// The most names that a warning lists, and the most characters of each.
const NAMES_MAX: usize = 32;
const NAME_LEN_MAX: usize = 64;

/// The rounds in which an import compares digests. The first is due at once. All times are the standby's.
#[derive(Default)]
pub(crate) struct Comparison {
    due_ms: u64,
    began_ms: u64,
    /// Whether each range has been equal in this round. Empty between two rounds.
    equal: Vec<bool>,
}

/// The result of comparing one cut.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    Differs,
    /// Some ranges have had no digest yet.
    Open,
    /// All ranges have been equal since this time.
    EqualSince(u64),
}

/// The digest of one of so many ranges.
fn digest(cut: &Cut, range: usize, ranges: usize) -> Option<u64> {
    let len: usize = cut.positions.len() / ranges;
    match ranges {
        1 => cut.totals.digest,
        _ => (range * len..(range + 1) * len)
            .try_fold(0u64, |sum, index| Some(sum.wrapping_add(cut.digest_of(index)?))),
    }
}

impl Comparison {
    /// Whether the standby should be compared with this cut.
    pub fn is_due(&self, source: &Cut, now_ms: u64) -> bool {
        let can_tell = |(range, &is_equal): (usize, &bool)| {
            !is_equal && digest(source, range, self.equal.len()).is_some()
        };
        now_ms >= self.due_ms || self.equal.iter().enumerate().any(can_tell)
    }

    /// Compares a cut of the source with the standby that should hold it.
    pub fn compare(&mut self, source: &Cut, standby: &Cut, now_ms: u64) -> Verdict {
        let ranges: usize = if source.key_groups() == standby.key_groups() {
            source.positions.len().min(standby.positions.len()).max(1)
        } else {
            1
        };
        if self.equal.len() != ranges {
            (self.equal, self.began_ms) = (vec![false; ranges], now_ms);
        }
        self.due_ms = now_ms + PAUSE_MS;
        for (range, is_equal) in self.equal.iter_mut().enumerate() {
            match digest(source, range, ranges).zip(digest(standby, range, ranges)) {
                Some((one, other)) if one != other => return Verdict::Differs,
                both => *is_equal |= both.is_some(),
            }
        }
        if self.equal.contains(&false) {
            return Verdict::Open;
        }
        self.equal.clear();
        Verdict::EqualSince(self.began_ms)
    }
}

/// The first names as a list; `None` if there are none.
fn listed<'a>(mut names: impl Iterator<Item = &'a String>) -> Option<String> {
    let mut list: Vec<String> =
        names.by_ref().take(NAMES_MAX).map(|name| format!("{name:.NAME_LEN_MAX$}")).collect();
    list.extend(Some(names.count()).filter(|&more| more > 0).map(|more| format!("and {more} more")));
    (!list.is_empty()).then(|| list.join(", "))
}

/// Names the users and the stored settings that clients would miss after a switch.
pub(crate) fn missing_definitions(source: &Definitions, standby: &Definitions) -> Vec<String> {
    let users = source.users.iter().filter(|user| !standby.users.contains(user)).map(|user| &user.name);
    let parameters =
        source.parameters.iter().filter(|&(name, value)| standby.parameters.get(name) != Some(value));
    let users = listed(users).map(|names| {
        format!("these users of the source are missing or different: {names}. `ringdove import --users` copies them before a switch")
    });
    let parameters = listed(parameters.map(|(name, _)| name)).map(|names| {
        format!(
            "these stored settings of the source are missing or different: {names}. CONFIG SET changes them"
        )
    });
    users.into_iter().chain(parameters).collect()
}

/// Says so if keys and locks would end early in a standby whose time is `lead_ms` ahead.
pub(crate) fn early_expiry(lead_ms: u64) -> Option<String> {
    (lead_ms > LEAD_MS_MAX).then(|| {
        "this cluster's time is more than a second ahead of the source's, so keys and locks would end early. Compare the replies to \
         TIME; a cluster takes its time from the wall clocks when it forms"
            .to_owned()
    })
}
