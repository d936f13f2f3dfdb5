//! Iteration over the elements of a collection.

use super::{Group, Index, Leaf};
use crate::elements::packed::{self, Element};
use std::slice;

/// The elements of a small or a large collection, from a position on.
#[derive(Default)]
pub struct Iter<'a> {
    rest: &'a [u8],
    leaves: slice::Iter<'a, Leaf>,
    groups: slice::Iter<'a, Group>,
    index: Index,
}

impl<'a> Iter<'a> {
    /// Iterates over a slice of packed elements.
    pub fn packed(rest: &'a [u8]) -> Iter<'a> {
        Iter { rest, ..Iter::default() }
    }

    /// Iterates over the elements in `rest`, then over those in `leaves`, and then over those in `groups`.
    pub(super) fn new(rest: &'a [u8], leaves: &'a [Leaf], groups: &'a [Group], index: Index) -> Iter<'a> {
        Iter { rest, leaves: leaves.iter(), groups: groups.iter(), index }
    }

    #[cold]
    fn next_leaf(&mut self) -> Option<&'a [u8]> {
        loop {
            match self.leaves.next() {
                Some(leaf) if leaf.bytes.is_empty() => {}
                Some(leaf) => return Some(&leaf.bytes),
                None => self.leaves = self.groups.next()?.leaves.iter(),
            }
        }
    }
}

impl<'a> Iterator for Iter<'a> {
    type Item = Element<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<Element<'a>> {
        if self.rest.is_empty() {
            self.rest = self.next_leaf()?;
        }
        packed::take_element(&mut self.rest).map(|entry| self.index.element_of(entry))
    }
}
