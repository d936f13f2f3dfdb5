//! The elements of a collection, one after the other.

use super::{Group, Piece};
use crate::engine::store::elements::packed::{self, Element};
use std::slice;

/// The length of the values that order a collection.
const VALUE_BYTES: usize = 8;

/// The elements of a small or a large collection, from a position on.
#[derive(Default)]
pub struct Iter<'a> {
    rest: &'a [u8],
    pieces: slice::Iter<'a, Piece>,
    groups: slice::Iter<'a, Group>,
    /// Whether they are of the index by value, in which each name begins with the value.
    is_ranking: bool,
}

impl<'a> Iter<'a> {
    /// The elements in one piece of bytes.
    pub fn packed(rest: &'a [u8]) -> Iter<'a> {
        Iter { rest, ..Iter::default() }
    }

    /// The elements in `rest`, then those of the pieces, and of the groups.
    pub(super) fn new(rest: &'a [u8], pieces: &'a [Piece], groups: &'a [Group]) -> Iter<'a> {
        Iter { rest, pieces: pieces.iter(), groups: groups.iter(), is_ranking: false }
    }

    /// The elements that these entries of an index by value stand for.
    pub(super) fn of_ranking(self) -> Iter<'a> {
        Iter { is_ranking: true, ..self }
    }

    #[cold]
    fn next_piece(&mut self) -> Option<&'a [u8]> {
        loop {
            match self.pieces.next() {
                Some(piece) if piece.bytes.is_empty() => {}
                Some(piece) => return Some(&piece.bytes),
                None => self.pieces = self.groups.next()?.pieces.iter(),
            }
        }
    }
}

impl<'a> Iterator for Iter<'a> {
    type Item = Element<'a>;

    #[inline(always)]
    fn next(&mut self) -> Option<Element<'a>> {
        if self.rest.is_empty() {
            self.rest = self.next_piece()?;
        }
        let element = packed::take_element(&mut self.rest)?;
        if !self.is_ranking {
            return Some(element);
        }
        // Only a faulty node sends a member with a shorter value.
        let (value, name) = element.name.split_at(VALUE_BYTES.min(element.name.len()));
        Some(Element::new(name, value))
    }
}
