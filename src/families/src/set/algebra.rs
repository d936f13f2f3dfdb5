//! Iterates over the members of unions, intersections and differences of sets. No operation costs more than reading all
//! of its sets once, and an intersection iterates over only the smallest set.

use ringdove_commands::command::{Budget, LOOKUP_STEPS};
use ringdove_store::elements::Element;
use ringdove_store::value::collection::Collection;
use std::collections::HashSet;

/// With up to this many sets, each member is looked up in the other sets. With more sets, unions and differences
/// collect members in a temporary hash set instead.
const FEW_SETS: usize = 4;

/// How sets are combined.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Combination {
    /// Members of all sets.
    Inter,
    /// Members of any set.
    Union,
    /// Members of the first set only.
    Diff,
}

/// A set or a sorted set; `None` if the key is absent.
pub(crate) type Source<'k> = Option<Collection<'k>>;

/// The number of members.
pub(crate) fn len_of(set: &Source<'_>) -> usize {
    set.as_ref().map_or(0, Collection::len)
}

/// Iterates over the members of a set. An absent set is empty.
pub(crate) fn members<'k>(set: &Source<'k>) -> impl Iterator<Item = Element<'k>> + use<'k> {
    (*set).into_iter().flat_map(|set| set.iter())
}

fn has(set: &Source<'_>, member: &Element<'_>) -> bool {
    set.is_some_and(|set| set.get(member.name).is_some())
}

/// The steps for looking up one member of this set in any set.
fn member_steps(set: &Source<'_>) -> u64 {
    let large = set.and_then(|set| set.large());
    LOOKUP_STEPS + large.map_or(0, |large| large.bytes() / large.len().max(1) as u64)
}

/// Counts the members that are in all sets, up to `limit` unless that is 0. The sets must be distinct, so that this
/// takes at most one pass over each.
pub(crate) fn count_common(sets: &[Source<'_>], limit: usize, budget: &Budget<'_>) -> usize {
    let Some(smallest) = (0..sets.len()).min_by_key(|&at| len_of(&sets[at])) else { return 0 };
    let (steps, others) =
        (member_steps(&sets[smallest]), sets[..smallest].iter().chain(&sets[smallest + 1..]));
    let common = members(&sets[smallest]).filter(|member| {
        budget.add(steps * sets.len() as u64 / 2);
        others.clone().all(|set| has(set, member))
    });
    common.take(if limit == 0 { usize::MAX } else { limit }).count()
}

impl Combination {
    /// An estimate of the steps for combining these sets, which may include the same set many times.
    pub(crate) fn steps(self, sets: &[Source<'_>]) -> u64 {
        let pass = |set: &Source<'_>| len_of(set) as u64 * member_steps(set);
        let passes = sets.iter().map(pass);
        // No set is searched for more members than the set that the iteration follows has.
        let followed = match self {
            Combination::Inter => passes.clone().min(),
            Combination::Diff => passes.clone().next(),
            Combination::Union => None,
        };
        passes.map(|pass| pass.min(followed.unwrap_or(u64::MAX))).fold(0, u64::saturating_add)
    }

    /// Iterates over the distinct members of the combined sets. For a difference, the elements come from the first set.
    pub(crate) fn of<'s, 'k>(self, sets: &'s [Source<'k>]) -> Box<dyn Iterator<Item = Element<'k>> + 's> {
        let Some((first, others)) = sets.split_first() else { return Box::new(std::iter::empty()) };
        let are_few = sets.len() <= FEW_SETS;
        match self {
            Combination::Inter => {
                let smallest = (0..sets.len()).min_by_key(|&at| len_of(&sets[at])).unwrap_or(0);
                let others = move || sets[..smallest].iter().chain(&sets[smallest + 1..]);
                Box::new(members(&sets[smallest]).filter(move |member| others().all(|set| has(set, member))))
            }
            Combination::Union if are_few => Box::new((0..sets.len()).flat_map(move |at| {
                members(&sets[at]).filter(move |member| !sets[..at].iter().any(|set| has(set, member)))
            })),
            Combination::Union => {
                let mut seen = HashSet::new();
                Box::new(sets.iter().flat_map(members).filter(move |member| seen.insert(member.name)))
            }
            Combination::Diff => {
                let len = len_of(first);
                let (small, large): (Vec<_>, Vec<_>) =
                    others.iter().partition(|set| !are_few && len_of(set) <= len);
                let gathered: HashSet<&[u8]> =
                    small.into_iter().flat_map(members).map(|member| member.name).collect();
                Box::new(members(first).filter(move |member| {
                    !gathered.contains(member.name) && !large.iter().any(|set| has(set, member))
                }))
            }
        }
    }
}
