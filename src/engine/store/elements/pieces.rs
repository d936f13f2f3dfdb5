//! A large collection: pieces of packed elements, in the [`Order`] of the collection.
//!
//! A *piece* has the elements whose places lie between its own lower bound and that of the next piece. Up to
//! [`GROUP_LEN_MAX`] pieces form a *group*. So a change moves bytes within one piece, and at times the bounds of
//! others; every element has a fixed place in the order, which scans and snapshots use.
//!
//! Pieces are shared between copies of a collection until one of them changes.

use super::packed::{self, Change, Element};
use super::{Changed, Order, PIECE_BYTES_MAX, Place};
use crate::engine::store::ScanLimit;
use crate::engine::store::due::NEVER_S;
use bound::{Bound, Sought};
use buffer::OVERHEAD_BYTES;
use expiry::Expiries;
use piece::Piece;
use smallvec::SmallVec;
use std::cell::Cell;
use std::sync::Arc;

mod bound;
mod buffer;
mod building;
mod expiry;
mod iter;
mod piece;
mod prefetching;
mod search;
#[cfg(test)]
mod tests;

pub use building::BUILT_BYTES_MIN;
pub use iter::Iter;
pub use prefetching::Hint;

/// Pieces of lists are larger: the names of items add ten bytes to each, which leaves less for everything else.
const LIST_PIECE_BYTES_MAX: usize = 2 * PIECE_BYTES_MAX;
/// A piece that gets smaller than this is merged with a neighbour.
const PIECE_BYTES_MIN: usize = PIECE_BYTES_MAX / 4;
/// Items of lists that are removed together: they are next to each other. Others have to be sorted first.
const ITEMS_MAX: usize = 4_096;
const GROUP_LEN_MAX: usize = 128;
/// Looking at this many pieces takes as long as freeing one.
const PIECES_PASSED: usize = 16;
const GROUP_LEN_MIN: usize = GROUP_LEN_MAX / 8;

#[derive(Clone, Debug)]
struct Group {
    /// The lower bound of its first piece.
    from: Bound,
    count: usize,
    expiries: Expiries,
    /// At least one.
    pieces: Arc<Vec<Piece>>,
}

/// A large collection. Cloning it costs little, whatever its size.
#[derive(Clone, Debug)]
pub struct Elements {
    order: Order,
    /// The largest piece with several elements.
    piece_bytes_max: usize,
    groups: Vec<Group>,
    count: usize,
    /// The sum of the elements' hashes.
    digest: u64,
    /// Bytes of memory that the pieces take.
    bytes: u64,
    /// The same elements by value: their names are those of [`ranked`].
    ranking: Option<Box<Elements>>,
    /// From when on the first element that expires has expired. Too early only within [`Elements::change`].
    due_s: u32,
    is_due_too_early: bool,
    /// The name and value of no element, present or past, have as many as 2 to this power of bytes.
    longest_bits: u8,
    /// The indexes of the group and the piece that the next lookup tries first: those of the last one, or prefetched ones.
    expected: Cell<(usize, usize)>,
}

impl Default for Elements {
    fn default() -> Elements {
        Elements {
            order: Order::default(),
            piece_bytes_max: PIECE_BYTES_MAX - OVERHEAD_BYTES,
            groups: Vec::new(),
            count: 0,
            digest: 0,
            bytes: 0,
            ranking: None,
            due_s: NEVER_S,
            is_due_too_early: false,
            longest_bits: 0,
            expected: Cell::default(),
        }
    }
}

/// The name of an element in the index by value.
fn ranked(element: &Element<'_>) -> SmallVec<[u8; 48]> {
    let mut name = SmallVec::from_slice(element.value);
    name.extend_from_slice(element.name);
    name
}

impl PartialEq for Elements {
    fn eq(&self, other: &Elements) -> bool {
        (self.count, self.digest) == (other.count, other.digest)
    }
}

impl Eq for Elements {}

/// The place of an element in the orders by hash, as a number.
fn hashed(name: &[u8]) -> u64 {
    u64::from_be_bytes(packed::hashed_place(name))
}

/// The index of the item with the element at a position among `len`, and the position in that item. `count` tells how many
/// elements an item has. Lists are used at both ends, so the items are counted from the nearer one.
#[inline(always)]
fn holding<T>(items: &[T], len: usize, position: usize, count: impl Fn(&T) -> usize) -> (usize, usize) {
    /// Items that are passed at a time, until the position is near.
    const STEP: usize = 8;
    const NEAR: usize = 128;
    let sum = |items: &[T; STEP]| items.iter().map(&count).sum::<usize>();
    if position < len / 2 {
        let (mut before, mut rest) = (0, items);
        while position >= before + NEAR
            && let Some((passed, later)) = rest.split_first_chunk()
            && position >= before + sum(passed)
        {
            (before, rest) = (before + sum(passed), later);
        }
        for (at, item) in (items.len() - rest.len()..).zip(rest) {
            if position < before + count(item) {
                return (at, position - before);
            }
            before += count(item);
        }
    }
    let (mut before, mut rest) = (len, items);
    while position < before.saturating_sub(NEAR)
        && let Some((earlier, passed)) = rest.split_last_chunk()
        && position < before - sum(passed)
    {
        (before, rest) = (before - sum(passed), earlier);
    }
    for (at, item) in rest.iter().enumerate().rev() {
        before -= count(item);
        if position >= before {
            return (at, position - before);
        }
    }
    (0, position)
}

impl Elements {
    /// A collection of the elements in one piece.
    pub fn of(order: Order, bytes: &[u8]) -> Elements {
        let ranking =
            (order == Order::Value).then(|| Box::new(Elements { order: Order::Name, ..Elements::default() }));
        let mut elements = Elements { order, ranking, ..Elements::default() };
        if order == Order::Name {
            elements.piece_bytes_max = LIST_PIECE_BYTES_MAX - OVERHEAD_BYTES;
        }
        let is_put = |change| matches!(change, Change::Put(_));
        if bytes.len() >= BUILT_BYTES_MIN && packed::changes(bytes).all(is_put) {
            elements.build(packed::elements(bytes).collect());
        } else {
            elements.change(packed::changes(bytes));
        }
        elements
    }

    /// How many there are.
    pub fn len(&self) -> usize {
        self.count
    }

    /// Whether there is none.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }

    /// Bytes of memory that they take.
    #[inline]
    pub fn bytes(&self) -> u64 {
        let own = |it: &Elements| {
            it.bytes + (it.groups.capacity() * size_of::<Group>() + size_of::<Elements>()) as u64
        };
        own(self) + self.ranking.as_deref().map_or(0, own)
    }

    /// A bound for the bytes of an element's name and value.
    pub fn element_bytes_max(&self) -> usize {
        1 << self.longest_bits
    }

    fn note_len(&mut self, element: &Element<'_>) {
        let bits = usize::BITS - (element.name.len() + element.value.len()).leading_zeros();
        self.longest_bits = self.longest_bits.max(bits as u8);
    }

    /// Equal collections have equal digests, whatever their history.
    pub fn digest(&self) -> u64 {
        self.digest
    }

    /// The element of this name.
    #[inline(always)]
    pub fn get(&self, name: &[u8]) -> Option<Element<'_>> {
        let (group_at, at) = self.locate(packed::place_in(self.order, name, &mut [0; 8]))?;
        packed::find(&self.groups[group_at].pieces[at].bytes, name).map(|(_, element)| element)
    }

    /// The element at a position.
    #[inline(always)]
    pub fn at(&self, position: usize) -> Option<Element<'_>> {
        let (at, position) = holding(&self.groups, self.count, position, |group| group.count);
        let Group { pieces, count, .. } = self.groups.get(at)?;
        let (at, position) = holding(pieces, *count, position, |piece| piece.count as usize);
        pieces[at].at(position)
    }

    /// The elements from a position on.
    #[inline(always)]
    pub fn iter_from(&self, position: usize) -> Iter<'_> {
        let (at, position) = holding(&self.groups, self.count, position, |group| group.count);
        let [group, groups @ ..] = &self.groups[at..] else { return Iter::default() };
        let (at, position) = holding(&group.pieces, group.count, position, |piece| piece.count as usize);
        Iter::new(group.pieces[at].after(position), &group.pieces[at + 1..], groups)
    }

    /// The elements by value, from a position in that order on.
    #[inline(always)]
    pub fn ranked_from(&self, position: usize) -> Iter<'_> {
        let Some(ranking) = &self.ranking else { return Iter::default() };
        ranking.iter_from(position).of_ranking()
    }

    /// How many elements come before this value and name in the order by value.
    pub fn rank_of(&self, value: &[u8], name: &[u8]) -> usize {
        let Some(ranking) = &self.ranking else { return 0 };
        let place = ranked(&Element::new(name, value));
        let Some((group_at, piece_at)) = ranking.locate(&place) else { return 0 };
        let group = &ranking.groups[group_at];
        let before: usize = ranking.groups[..group_at].iter().map(|group| group.count).sum();
        let pieces = group.pieces.iter().take(piece_at).map(|piece| piece.count as usize).sum::<usize>();
        let piece = group.pieces.get(piece_at).map_or(&[][..], |piece| &piece.bytes[..]);
        before + pieces + packed::elements(piece).take_while(|entry| *entry.name < *place).count()
    }

    /// All elements.
    pub fn iter(&self) -> Iter<'_> {
        Iter::new(&[], &[], &self.groups)
    }

    /// Visits the elements from a place in the order on, piece by piece, until `visit` returns false after a piece.
    /// Returns the place to continue from; `None` at the end.
    ///
    /// An element that exists all the time is visited exactly once, whatever else changes between two calls.
    pub fn walk<'a>(
        &'a self,
        from: &Place,
        mut visit: impl FnMut(Element<'a>),
        mut goes_on: impl FnMut() -> bool,
    ) -> Option<Place> {
        let (group_at, at) = self.locate(from)?;
        let mut pieces =
            self.groups[group_at..].iter().flat_map(|group| group.pieces.iter()).skip(at).peekable();
        // The piece that contains `from` may begin before it.
        if let Some(piece) = pieces.next_if(|piece| *piece.from < **from) {
            let later = packed::elements(&piece.bytes);
            later.filter(|element| packed::place_of(self.order, element.name) >= *from).for_each(&mut visit);
            if !goes_on() {
                return pieces.peek().map(|piece| Place::from_slice(&piece.from));
            }
        }
        for piece in pieces.by_ref() {
            packed::elements(&piece.bytes).for_each(&mut visit);
            if !goes_on() {
                break;
            }
        }
        pieces.peek().map(|piece| Place::from_slice(&piece.from))
    }

    /// Appends the elements from a place in the order on, up to the end of the piece that reaches a limit. Returns the place
    /// to continue from, `None` at the end, and their number.
    pub fn read(&self, from: &Place, limit: ScanLimit, out: &mut Vec<u8>) -> (Option<Place>, usize) {
        let (count, bytes) = (Cell::new(0), Cell::new(0));
        let visit = |element| {
            packed::push(&Change::Put(element), out);
            count.set(count.get() + 1);
            bytes.set(out.len());
        };
        let next = self.walk(from, visit, || count.get() < limit.count && bytes.get() < limit.bytes);
        (next, count.get())
    }

    /// Makes changes, in their order.
    pub fn change<'a>(&mut self, changes: impl Iterator<Item = Change<'a>>) -> Changed {
        let (mut changed, mut changes) = (Changed::default(), changes.peekable());
        while let Some(change) = changes.next() {
            if let Change::Remove(first) = change
                && let Some(Change::Remove(_)) = changes.peek()
            {
                let names_max = if self.order == Order::Name { ITEMS_MAX } else { usize::MAX };
                let mut names = vec![first];
                while names.len() < names_max
                    && let Some(change) = changes.next_if(|change| matches!(change, Change::Remove(_)))
                {
                    names.push(change.name());
                }
                changed.removed += self.remove(names);
                continue;
            }
            match self.change_one(&change) {
                1 => changed.added += 1,
                -1 => changed.removed += 1,
                _ => {}
            }
        }
        changed.count = self.count;
        self.correct_due();
        changed
    }

    /// Removes elements. Those that are next to each other are removed together. Returns how many were there.
    fn remove(&mut self, mut names: Vec<&[u8]>) -> usize {
        let ranking = self.ranking.take().map(|mut ranking| {
            // Neighbours in one order are scattered over the pieces of the other.
            let there = names.iter().filter_map(|name| self.get(name));
            let mut entries: Vec<_> = there.map(|element| ranked(&element)).collect();
            entries.sort_unstable();
            ranking.remove(entries.iter().map(SmallVec::as_slice).collect());
            ranking
        });
        if self.order != Order::Name {
            names.sort_by_cached_key(|name| hashed(name));
        }
        let (mut removed, mut rest) = (0, &names[..]);
        while let Some(first) = rest.first() {
            let (count, of_piece) = self.remove_first(first, rest);
            removed += count;
            rest = &rest[of_piece..];
        }
        self.ranking = ranking;
        removed
    }

    /// Removes the first of these elements, and those after it that are in the same piece. Returns how many were there, and
    /// how many names belong to the piece.
    fn remove_first(&mut self, first: &[u8], names: &[&[u8]]) -> (usize, usize) {
        let located = self.locate(packed::place_in(self.order, first, &mut [0; 8]));
        let Some((group_at, at)) = located else { return (0, names.len()) };
        let is_here = |name: &&&[u8]| {
            self.covers((group_at, at), Sought::new(packed::place_in(self.order, name, &mut [0; 8])))
        };
        let of_piece = names.iter().take_while(is_here).count().max(1);
        if of_piece == 1 {
            return (usize::from(self.change_at(group_at, at, &Change::Remove(first)) < 0), 1);
        }
        let removed = self.remove_from(group_at, at, &names[..of_piece]);
        self.restore_sizes(group_at, at, removed > 0);
        (removed, of_piece)
    }

    /// Makes one change. Returns by how much the number of elements has grown.
    #[inline]
    fn change_one(&mut self, change: &Change<'_>) -> i32 {
        if let Change::Put(element) = change {
            self.note_len(element);
        }
        let located = self.locate(packed::place_in(self.order, change.name(), &mut [0; 8]));
        let (group_at, at) = located.unwrap_or_else(|| self.add_first_piece());
        self.change_at(group_at, at, change)
    }

    #[cold]
    fn add_first_piece(&mut self) -> (usize, usize) {
        let (piece, expiries) = (Piece::new(Bound::default(), &[]), Expiries::default());
        self.bytes += piece.size();
        // Most collections never have a second group.
        self.groups =
            vec![Group { from: Bound::default(), count: 0, expiries, pieces: Arc::new(vec![piece]) }];
        (0, 0)
    }

    /// As [`Elements::change_one`], in the piece that covers the element.
    fn change_at(&mut self, group_at: usize, at: usize, change: &Change<'_>) -> i32 {
        let is_last_group = group_at + 1 == self.groups.len();
        let group = &mut self.groups[group_at];
        let pieces = Arc::make_mut(&mut group.pieces);
        let is_last = is_last_group && at + 1 == pieces.len();
        let piece = &mut pieces[at];
        let (place, found) = piece.seek(self.order, change.name());
        let name_hash = packed::name_hash(change.name());
        // Most changes of fields: nothing moves.
        if let (Change::Put(new), Some(old), None) = (change, &found, &self.ranking)
            && (new.value.len(), new.expire_at_ms) == (old.value.len(), old.expire_at_ms)
        {
            self.digest =
                self.digest.wrapping_add(new.hash_with(name_hash)).wrapping_sub(old.hash_with(name_hash));
            piece.bytes.overwrite(place.end - new.value.len(), new.value);
            return 0;
        }
        if self.order == Order::Name
            && let (Change::Put(_), None) = (change, &found)
            && piece.count > 0
            && piece.bytes.len() + packed::len_of(change) > self.piece_bytes_max
        {
            let is_first = group_at + at + place.start == 0;
            if is_first || (is_last && place.end == piece.bytes.len()) {
                self.add_piece(is_first, change.name());
                return self.change_one(change);
            }
        }
        let grown = match change {
            Change::Put(element) => {
                self.digest = self.digest.wrapping_add(element.hash_with(name_hash));
                i32::from(found.is_none())
            }
            Change::Remove(_) if found.is_none() => return 0,
            Change::Remove(_) => -1,
        };
        if let Some(ranking) = &mut self.ranking {
            if let Some(element) = &found {
                ranking.change_one(&Change::Remove(&ranked(element)));
            }
            if let Change::Put(element) = change {
                ranking.change_one(&Change::Put(Element::new(&ranked(element), b"")));
            }
        }
        let old_ms = found.map_or(0, |element| element.expire_at_ms);
        let new_ms = if let Change::Put(element) = change { element.expire_at_ms } else { 0 };
        self.digest = self.digest.wrapping_sub(found.map_or(0, |element| element.hash_with(name_hash)));
        self.bytes -= piece.size();
        piece.change(place, change);
        let len = piece.bytes.len();
        self.bytes += piece.size();
        group.count = group.count.wrapping_add_signed(grown as isize);
        self.count = self.count.wrapping_add_signed(grown as isize);
        if old_ms | new_ms != 0 {
            self.note_expiry(group_at, at, old_ms, new_ms);
        }
        if len > self.piece_bytes_max || (grown < 0 && len < PIECE_BYTES_MIN) {
            self.restore_sizes(group_at, at, grown < 0);
        }
        grown
    }

    /// Adds an empty piece at one end, for an element of this name. So the other pieces stay full while a list grows.
    fn add_piece(&mut self, is_first: bool, name: &[u8]) {
        let group_at = if is_first { 0 } else { self.groups.len() - 1 };
        let pieces = Arc::make_mut(&mut self.groups[group_at].pieces);
        let mut piece = Piece::new(Bound::default(), &[]);
        self.bytes += piece.size();
        let at = if is_first { 0 } else { pieces.len() - 1 };
        let neighbour = if is_first { 0 } else { pieces[at].count as usize - 1 };
        let neighbour = pieces[at].at(neighbour).map_or(&[][..], |element| element.name);
        if is_first {
            // The first piece has the lowest bound, whatever it contains.
            let from = Bound::between(name, neighbour);
            piece.from = std::mem::replace(&mut pieces[0].from, from);
            pieces.insert(0, piece);
        } else {
            piece.from = Bound::between(neighbour, name);
            pieces.push(piece);
        }
        if pieces.len() > GROUP_LEN_MAX {
            self.split_group(group_at);
        }
    }

    /// Splits or merges the piece at a position, if a change has made it too large or too small.
    fn restore_sizes(&mut self, group_at: usize, at: usize, has_shrunk: bool) {
        let pieces = Arc::make_mut(&mut self.groups[group_at].pieces);
        let piece = &mut pieces[at];
        if piece.bytes.len() > self.piece_bytes_max && piece.count > 1 {
            self.bytes -= piece.size();
            let upper = piece.split(self.order);
            self.bytes += piece.size() + upper.as_ref().map_or(0, Piece::size);
            upper.into_iter().for_each(|upper| pieces.insert(at + 1, upper));
            if pieces.len() > GROUP_LEN_MAX {
                self.split_group(group_at);
            }
        } else if has_shrunk && piece.bytes.len() < PIECE_BYTES_MIN {
            let is_empty = piece.bytes.is_empty();
            let merged = if at + 1 < pieces.len() { at } else { at.saturating_sub(1) };
            if is_empty && pieces.len() > 1 {
                let empty = pieces.remove(at);
                self.bytes -= empty.size();
                if at == 0 {
                    pieces[0].from = empty.from;
                }
            } else if let [lower, upper, ..] = &pieces[merged..]
                && lower.bytes.len() + upper.bytes.len() <= PIECE_BYTES_MAX - PIECE_BYTES_MIN
            {
                let whole = Piece::new(lower.from.clone(), &[&lower.bytes, &upper.bytes]);
                self.bytes = self.bytes + whole.size() - lower.size() - upper.size();
                pieces[merged] = whole;
                pieces.remove(merged + 1);
            }
            if pieces.len() < GROUP_LEN_MIN {
                self.merge_group(group_at);
            }
        }
    }

    fn split_group(&mut self, at: usize) {
        let lower = &mut self.groups[at];
        let pieces = Arc::make_mut(&mut lower.pieces);
        let upper = pieces.split_off(GROUP_LEN_MAX / 2);
        // A list that grows at its end doesn't come back to them.
        pieces.shrink_to_fit();
        let count = upper.iter().map(|piece| piece.count as usize).sum();
        lower.count -= count;
        let expires = lower.expiries != Expiries::default();
        let expiries = if expires { Expiries::of(&upper) } else { Expiries::default() };
        lower.expiries = if expires { Expiries::of(&lower.pieces) } else { Expiries::default() };
        let group = Group { from: upper[0].from.clone(), count, expiries, pieces: Arc::new(upper) };
        self.groups.insert(at + 1, group);
    }

    /// Merges a small group with a neighbour, if both fit into one.
    fn merge_group(&mut self, at: usize) {
        let at = if at + 1 < self.groups.len() { at } else { at.saturating_sub(1) };
        if let [lower, upper, ..] = &mut self.groups[at..]
            && lower.pieces.len() + upper.pieces.len() <= GROUP_LEN_MAX / 2
        {
            Arc::make_mut(&mut lower.pieces).extend(upper.pieces.iter().cloned());
            lower.count += upper.count;
            lower.expiries = lower.expiries.and(upper.expiries);
            self.groups.remove(at + 1);
        }
    }

    /// Frees up to `budget` pieces. Returns whether none are left.
    pub fn free_some(&mut self, mut budget: usize) -> bool {
        if let Some(ranking) = &mut self.ranking {
            if !ranking.free_some(budget) {
                return false;
            }
            self.ranking = None;
        }
        while budget > 0
            && let Some(group) = self.groups.last_mut()
        {
            let piece = Arc::get_mut(&mut group.pieces).and_then(Vec::pop);
            if let Some(piece) = piece {
                self.bytes -= piece.size();
                budget -= 1;
            } else {
                // It is empty, or another copy of the collection shares it.
                self.bytes -= group.pieces.iter().map(Piece::size).sum::<u64>();
                budget = budget.saturating_sub(1 + group.pieces.len() / PIECES_PASSED);
                self.groups.pop();
            }
        }
        self.groups.is_empty()
    }
}
