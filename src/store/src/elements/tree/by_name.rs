//! Iteration from a name on, in either direction, in a collection that is ordered by name.

use super::{Elements, Iter};
use crate::elements::Order;

impl Elements {
    /// The elements whose names are at least `name`.
    pub(crate) fn iter_from_name(&self, name: &[u8]) -> Iter<'_> {
        let Some((group_at, at)) = self.locate(name) else { return Iter::default() };
        let leaves = &self.groups[group_at].leaves;
        let start = leaves[at].seek(Order::Name, name).0.start;
        Iter::new(&leaves[at].bytes[start..], &leaves[at + 1..], &self.groups[group_at + 1..], self.index)
    }

    /// The packed elements whose names are below `name`, leaf by leaf, starting with the last leaf.
    pub(crate) fn leaves_before<'a>(&'a self, name: &[u8]) -> impl Iterator<Item = &'a [u8]> + use<'a> {
        let leaves = self.locate(name).map(|(group_at, at)| {
            let leaves = &self.groups[group_at].leaves;
            let last = &leaves[at].bytes[..leaves[at].seek(Order::Name, name).0.start];
            let earlier = self.groups[..group_at].iter().flat_map(|group| group.leaves.iter());
            earlier.chain(&leaves[..at]).map(|leaf| &leaf.bytes[..]).chain([last]).rev()
        });
        leaves.into_iter().flatten()
    }
}
