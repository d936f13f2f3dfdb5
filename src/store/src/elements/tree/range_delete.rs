//! Cuts (range deletes): removing a range of a list or a sorted set in a time that hardly depends on its length.
//!
//! The groups in the range are detached intact, and are freed later, piece by piece. Until then, the removed members of
//! a sorted set remain in its index by name, where they are called *stale*. A member exists only if the index by value
//! has it, too.

use super::{Bound, Elements, GROUP_LEN_MAX, HINTS_MAX, Piece, member_of, ranked};
use crate::due::NEVER_S;
use crate::elements::packed::{self, Change, Element};
use crate::elements::{Changed, Order, Place};
use std::ops::Range;
use std::sync::Arc;

/// Freeing this many pieces of a list takes about as long as removing the stale members of one piece.
const LIST_PIECES_PER_STEP: usize = 64;
/// A range of a list counts as short up to this many pieces. Detaching groups may have to hash as many pieces.
const SHORT_PIECES_MAX: usize = GROUP_LEN_MAX / 2;

impl Order {
    /// The sort key by which cuts select an element; `None` for unordered collections.
    pub fn cut_place(self, element: &Element<'_>) -> Option<Place> {
        match self {
            Order::Hash => None,
            Order::Name => Some(Place::from_slice(element.name)),
            Order::Value => Some(Place::from_slice(&ranked(element))),
        }
    }
}

impl Elements {
    /// Removes the elements whose [places](Order::cut_place) are in a range. Call [`Elements::free_cut`] later to free
    /// the remaining memory.
    pub fn cut(&mut self, places: Range<&[u8]>) -> Changed {
        let before = self.len();
        match &mut self.ranking {
            Some(ranking) => ranking.cut_groups(places),
            None if self.order == Order::Name => self.cut_items(places),
            None => {}
        }
        Changed { removed: before - self.len(), count: self.len(), ..Changed::default() }
    }

    /// Removes a range of a list. A short range is removed in place and freed at once, because splitting off a new
    /// group would shift all other groups.
    fn cut_items(&mut self, places: Range<&[u8]>) {
        let (Some((group_at, first)), Some(last)) = (self.locate(places.start), self.locate(places.end))
        else {
            return;
        };
        if group_at != last.0 || !(first..first + SHORT_PIECES_MAX).contains(&last.1) || self.expires() {
            return self.cut_groups(places);
        }
        if first < last.1 {
            self.remove_pieces(group_at, first + 1..last.1);
            self.cut_piece((group_at, first + 1), &places);
        }
        // The pieces may have been merged.
        self.locate(places.start).into_iter().for_each(|first| self.cut_piece(first, &places));
    }

    /// Removes whole pieces. The range must not include the first piece of the group.
    fn remove_pieces(&mut self, group_at: usize, range: Range<usize>) {
        let group = &mut self.groups[group_at];
        let lost = self.index.digest_of(&group.pieces[range.clone()]);
        (group.digest, self.digest) = (group.digest.wrapping_sub(lost), self.digest.wrapping_sub(lost));
        for piece in Arc::make_mut(&mut group.pieces).drain(range) {
            (group.count, self.count) =
                (group.count - piece.count as usize, self.count - piece.count as usize);
            self.bytes -= piece.size();
        }
    }

    fn cut_piece(&mut self, (group_at, at): (usize, usize), places: &Range<&[u8]>) {
        let removed =
            self.remove_neighbours((group_at, at), places.start, |name| packed::is_before(name, places.end));
        self.restore_sizes(group_at, at, removed > 0);
    }

    fn cut_groups(&mut self, places: Range<&[u8]>) {
        let first = self.split_at(places.start);
        let end = if places.start < places.end { self.split_at(places.end).max(first) } else { first };
        for group in self.groups.drain(first..end) {
            (self.count, self.cut_count) = (self.count - group.count, self.cut_count + group.count);
            self.digest = self.digest.wrapping_sub(group.digest);
            self.cut.push(group);
        }
        self.lower_first_bound();
        self.merge_group(first.saturating_sub(1));
        self.is_due_too_early = self.due_s != NEVER_S;
        self.correct_due();
    }

    /// Splits the piece and the group that cover a place. Returns the number of groups before it.
    fn split_at(&mut self, place: &[u8]) -> usize {
        let Some((group_at, at)) = self.locate(place) else { return 0 };
        let pieces = Arc::make_mut(&mut self.groups[group_at].pieces);
        let piece = &pieces[at];
        let (lower, upper) = piece.bytes.split_at(piece.seek(Order::Name, place).0.start);
        let before = at + usize::from(!lower.is_empty());
        let neighbours = packed::elements(lower).last().zip(packed::elements(upper).next());
        if let Some((last, next)) = neighbours {
            let from = Bound::between(last.name, next.name);
            let halves = [Piece::new(piece.from.clone(), &[lower]), Piece::new(from, &[upper])];
            self.bytes = self.bytes + halves[0].size() + halves[1].size() - piece.size();
            pieces.splice(at..=at, halves);
        }
        if (1..pieces.len()).contains(&before) {
            self.split_group(group_at, before);
        }
        group_at + usize::from(before > 0)
    }

    /// Whether memory of a cut is still to be freed.
    #[inline]
    pub fn has_cut(&self) -> bool {
        !self.ordered().cut.is_empty()
    }

    /// An estimate of the [bytes](Elements::bytes) that are still to be freed, assuming that all elements have equal
    /// size.
    #[inline]
    pub fn cut_bytes(&self) -> u64 {
        match self.ordered().cut_count as u128 {
            0 => 0,
            count => (u128::from(self.bytes()) * count / (count + self.len() as u128)) as u64,
        }
    }

    /// Whether an element of the index by name was removed by a cut.
    #[inline]
    pub fn is_stale(&self, element: &Element<'_>) -> bool {
        self.ranking.as_deref().is_some_and(|ranking| !ranking.cut.is_empty() && ranking.lacks(element))
    }

    /// Whether this index by value has no entry for a member.
    #[cold]
    fn lacks(&self, member: &Element<'_>) -> bool {
        self.stored(&ranked(member)).is_none()
    }

    /// Frees some memory of a cut, in a few microseconds. The collection's elements stay the same.
    pub fn free_cut(&mut self) {
        let Some(mut ranking) = self.ranking.take() else {
            return std::iter::from_fn(|| self.pop_cut()).take(LIST_PIECES_PER_STEP).for_each(drop);
        };
        if let Some(piece) = ranking.pop_cut() {
            let members = packed::elements(&piece.bytes).map(|entry| member_of(&entry));
            // Some may have been added again since.
            let gone: Vec<_> = members.filter(|member| ranking.lacks(member)).collect();
            for gone in gone.chunks(HINTS_MAX) {
                let hints = self.hints(gone.iter().map(|member| member.name));
                for (at, member) in gone.iter().enumerate() {
                    self.follow(&hints, at);
                    if self.stored(member.name).is_some_and(|stored| stored.value == member.value) {
                        self.change_one(&Change::Remove(member.name));
                    }
                }
            }
        }
        self.ranking = Some(ranking);
    }

    /// Removes one piece from the detached groups, so that the caller can free it.
    pub(super) fn pop_cut(&mut self) -> Option<Piece> {
        let pieces = Arc::make_mut(&mut self.cut.last_mut()?.pieces);
        let piece = pieces.pop();
        if pieces.is_empty() {
            self.cut.pop();
        }
        if self.cut.is_empty() {
            self.cut = Vec::new();
        }
        piece.inspect(|piece| {
            self.bytes -= piece.size();
            self.cut_count -= piece.count as usize;
        })
    }
}
